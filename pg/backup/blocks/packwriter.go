package blocks

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup"
)

const (
	// frameBlocks is the number of blocks in a frame, which is the smallest unit that can be downloaded.
	frameBlocks = 16
	// maxOpenPacks limits the number of uncommitted packs: one is written while the previous one finishes uploading.
	maxOpenPacks = 2
)

// packRef is a pack that a new backup may refer to.
type packRef struct {
	backup.Pack // for a new pack, valid only after packWriter.wait has returned
	// number is the pack's position in the new backup's list of packs, counting from 1. It is zero while no file refers
	// to the pack.
	number uint32
	// inherited is the position in the parent's list of packs, counting from 1, or zero.
	inherited uint32
	// retired is set if compaction is to move the blocks out of the pack.
	retired bool
}

// location is the position of a block in the repository. The zero value stands for a block of zeros.
type location struct {
	pack *packRef
	slot uint32
}

// packWriter stores blocks in new packs. A single goroutine writes; full packs are committed in the background.
type packWriter struct {
	repository *backup.Repository
	id         string
	limit      int // blocks in each of the first packs
	inherited  int // the packs of other backups that may be reused
	workers    int

	ctx     context.Context // canceled by the first failed commit, with its error as the cause
	cancel  context.CancelFunc
	commits *errgroup.Group
	open    chan struct{} // semaphore: one value per uncommitted pack

	current *openPack
	count   int
}

// openPack is the pack that is being written.
type openPack struct {
	name   string
	ref    *packRef
	object *backup.Writer
	index  index
}

// newPackWriter returns an empty packWriter. The caller must call abort.
func newPackWriter(ctx context.Context, r *backup.Repository, o Options) *packWriter {
	ctx, cancel := context.WithCancel(ctx)
	commits, ctx := errgroup.WithContext(ctx)
	return &packWriter{
		repository: r, id: o.ID, limit: max(int(o.PackSize/Size), 1), workers: o.Workers,
		ctx: ctx, cancel: cancel, commits: commits, open: make(chan struct{}, maxOpenPacks),
	}
}

// packBlocks returns the number of blocks in the n-th pack of a backup. It doubles three times, after 2, 6 and 14 TB
// with DefaultPackSize, because the list of packs is held in memory and has a limit.
func packBlocks(initial, n int) int { return initial << min(n/16384, 3) }

// add stores a block of a file. The content must have Size bytes. s is the block's entry in the pack's index: its
// digest and its number in the file. add commits the pack in the background once it is full.
func (p *packWriter) add(path string, s slot, content []byte) (location, error) {
	if p.current == nil {
		if err := p.begin(); err != nil {
			return location{}, err
		}
	}
	c := p.current
	if _, err := c.object.Write(content); err != nil {
		return location{}, err
	}
	if n := len(c.index.Files); n == 0 || c.index.Files[n-1].Path != path {
		c.index.Files = append(c.index.Files, indexFile{Path: path})
	}
	c.index.Files[len(c.index.Files)-1].Blocks++
	at := location{c.ref, uint32(len(c.index.slots))}
	c.index.slots = append(c.index.slots, s)
	if len(c.index.slots) == packBlocks(p.limit, p.inherited+p.count) {
		p.flush()
	}
	return at, nil
}

// begin starts a pack, waiting until fewer than maxOpenPacks are open.
func (p *packWriter) begin() error {
	select {
	case p.open <- struct{}{}:
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	}
	p.count++
	name := backup.NewPackName(p.id, p.count)
	options := backup.CreateOptions{Workers: p.workers, FrameSize: frameBlocks * Size}
	object, err := p.repository.Create(p.ctx, name+backup.PackSuffix, options)
	if err != nil {
		// The place in p.open is not released, because any error ends the backup.
		return fmt.Errorf("begin pack %d: %w", p.count, err)
	}
	p.current = &openPack{name: name, ref: &packRef{}, object: object}
	return nil
}

// flush commits the current pack, if there is one, in the background.
func (p *packWriter) flush() {
	c, n := p.current, p.count
	if c == nil {
		return
	}
	p.current = nil
	p.commits.Go(func() error {
		if err := p.commit(c); err != nil {
			return fmt.Errorf("write pack %d: %w", n, err)
		}
		<-p.open
		return nil
	})
}

// commit stores a pack and then its index, so a pack with an index is complete.
func (p *packWriter) commit(c *openPack) (err error) {
	c.index.Data, err = c.object.Commit()
	if err != nil {
		return err
	}
	c.index.Encoding = p.repository.Encoding()
	c.index.FrameBlocks = frameBlocks
	c.index.frames = c.object.FrameSizes()
	content, err := c.index.encode()
	if err != nil {
		return err
	}
	c.ref.Data, c.ref.Blocks = c.index.Data, uint32(len(c.index.slots))
	c.ref.Index, err = p.repository.Write(p.ctx, c.name+backup.IndexSuffix, content, backup.CreateOptions{})
	return err
}

// wait commits the last pack, waits for all commits, and returns the first error.
func (p *packWriter) wait() error {
	p.flush()
	return p.commits.Wait()
}

// abort cancels all uploads and waits for them to stop.
func (p *packWriter) abort() {
	p.cancel()
	if p.current != nil {
		p.current.object.Abort()
		p.current = nil
	}
	_ = p.commits.Wait() // the caller already has the error
}
