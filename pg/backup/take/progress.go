package take

import (
	"io"
	"time"

	"github.com/ramhq/ram/pg"
)

// progressInterval is the minimum interval between progress reports.
const progressInterval = 200 * time.Millisecond

// progressReader counts the bytes that are read through it and reports them.
type progressReader struct {
	from     io.Reader
	report   func(done, total pg.Bytes) // may be nil
	now      func() time.Time
	done     pg.Bytes
	total    pg.Bytes
	reported time.Time
}

// Read implements io.Reader.
func (p *progressReader) Read(b []byte) (int, error) {
	n, err := p.from.Read(b)
	p.done += pg.Bytes(n)
	if p.report != nil {
		if now := p.now(); p.reported.IsZero() || now.Sub(p.reported) >= progressInterval {
			p.reported = now
			// The server's estimate includes neither WAL nor the growth of files.
			p.report(p.done, max(p.done, p.total))
		}
	}
	return n, err
}
