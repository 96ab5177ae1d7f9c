package take

import (
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
)

// progressInterval is the minimum interval between progress reports.
const progressInterval = 200 * time.Millisecond

// progress counts the bytes that are done, and reports them. It is safe for concurrent use.
type progress struct {
	report func(done, total pg.Bytes) // may be nil
	now    func() time.Time
	total  pg.Bytes

	mu       sync.Mutex
	done     pg.Bytes
	reported time.Time
}

func (p *progress) add(bytes int64) {
	if p.report == nil || bytes == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done += pg.Bytes(bytes)
	if now := p.now(); p.reported.IsZero() || now.Sub(p.reported) >= progressInterval {
		p.reported = now
		p.report(p.done, max(p.done, p.total)) // files may have grown
	}
}
