package take

import (
	"archive/tar"
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// maxOpenParts limits the number of uncommitted parts: one is being written while the previous one finishes uploading.
const maxOpenParts = 2

// partWriter splits a backup's files into tar archives of similar size, called parts, and stores each in the
// repository. A single goroutine writes; finished parts are committed in the background.
type partWriter struct {
	repository *backup.Repository
	id         string
	size       int64 // content bytes after which a new part starts
	workers    int

	ctx     context.Context // canceled by the first failed commit, with its error as the cause
	cancel  context.CancelFunc
	commits *errgroup.Group
	slots   chan struct{} // one token per part that may be started

	current *openPart
	parts   []*backup.Part // complete once wait has returned
}

// openPart is the archive that is being written.
type openPart struct {
	*tar.Writer
	object  *backup.Writer
	part    *backup.Part
	content int64 // bytes of files and their headers
}

// newPartWriter returns an empty partWriter. The caller must call wait or abort.
func newPartWriter(ctx context.Context, o Options) *partWriter {
	ctx, cancel := context.WithCancel(ctx)
	commits, ctx := errgroup.WithContext(ctx)
	p := &partWriter{
		repository: o.Repository, id: o.ID, size: int64(o.PartSize), workers: o.Workers,
		ctx: ctx, cancel: cancel, commits: commits, slots: make(chan struct{}, maxOpenParts),
	}
	for range maxOpenParts {
		p.slots <- struct{}{}
	}
	return p
}

// WriteHeader starts a file, directory or link in a tablespace. It starts a new part if the current one is full or
// belongs to another tablespace. A file larger than the part size gets a part of its own.
func (p *partWriter) WriteHeader(tablespace uint32, h *tar.Header) error {
	const overhead = 512 // minimum size of a tar header in bytes
	if c := p.current; c != nil && (c.part.Tablespace != tablespace || c.content > 0 && c.content+overhead+h.Size > p.size) {
		if err := p.finishPart(); err != nil {
			return err
		}
	}
	if p.current == nil {
		if err := p.beginPart(tablespace); err != nil {
			return err
		}
	}
	p.current.content += overhead + h.Size
	if h.Typeflag == tar.TypeReg {
		p.current.part.Files++
	}
	return p.current.WriteHeader(h)
}

// Write writes content of the current file.
func (p *partWriter) Write(content []byte) (int, error) { return p.current.Write(content) }

// beginPart starts a part, waiting until fewer than maxOpenParts are open.
func (p *partWriter) beginPart(tablespace uint32) error {
	select {
	case <-p.slots:
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	}
	n := len(p.parts) + 1
	// Creating the first part conditionally claims the backup ID.
	object, err := p.repository.Create(p.ctx, backup.PartName(p.id, n), backup.CreateOptions{IfAbsent: n == 1, Workers: p.workers})
	if err != nil {
		return fmt.Errorf("begin part %d: %w", n, err)
	}
	part := &backup.Part{Tablespace: tablespace}
	p.parts = append(p.parts, part)
	p.current = &openPart{Writer: tar.NewWriter(object), object: object, part: part}
	return nil
}

// finishPart completes the current part, if there is one, and commits it in the background.
func (p *partWriter) finishPart() error {
	c, n := p.current, len(p.parts)
	if c == nil {
		return nil
	}
	if err := c.Close(); err != nil {
		return fmt.Errorf("write part %d: %w", n, err)
	}
	p.current = nil
	p.commits.Go(func() error {
		stored, err := c.object.Commit()
		if err != nil {
			return fmt.Errorf("write part %d: %w", n, err)
		}
		c.part.Stored = stored
		p.slots <- struct{}{}
		return nil
	})
	return nil
}

// wait waits until all parts are committed, and returns the error of the first commit that
// failed. finishPart must have been called for the last part.
func (p *partWriter) wait() error {
	defer p.cancel()
	return p.commits.Wait()
}

// abort cancels all uploads and waits for them to stop.
func (p *partWriter) abort() {
	p.cancel()
	if p.current != nil {
		p.current.object.Abort()
		p.current = nil
	}
	_ = p.commits.Wait() // the caller already has the error
}

// entries returns the parts for the catalog, and their total uncompressed and stored sizes.
func (p *partWriter) entries() (parts []backup.Part, plain, stored pg.Bytes) {
	for _, part := range p.parts {
		parts = append(parts, *part)
		plain += pg.Bytes(part.Plain)
		stored += pg.Bytes(part.Size)
	}
	return parts, plain, stored
}
