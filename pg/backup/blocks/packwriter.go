package blocks

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup"
)

// frameBlocks is the number of blocks in a frame, which is the smallest unit that can be downloaded.
const frameBlocks = 16

// bufferBlocks is the number of blocks that are read from a source at a time. They fit in the processor's cache.
const bufferBlocks = 32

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
	// lost is set once the index of an inherited pack has turned out to be unusable.
	lost atomic.Bool
}

// location is the position of a block in the repository. The zero value stands for a block of zeros.
type location struct {
	pack *packRef
	slot uint32
}

// packWriter stores blocks in new packs. Each goroutine that writes acquires a lane of its own, so comparison,
// compression, encryption and upload all run in parallel. acquire and release are safe for concurrent use.
type packWriter struct {
	repository *backup.Repository
	id         string
	limit      int          // blocks in each of the first packs
	inherited  int          // the packs of other backups that may be reused
	count      atomic.Int64 // the packs that have been begun

	ctx    context.Context // canceled by abort
	cancel context.CancelFunc

	mu   sync.Mutex
	idle []*lane
}

// lane writes one pack at a time, and holds the buffers of the goroutine that has acquired it.
type lane struct {
	*packWriter
	current    *openPack
	buffer     [bufferBlocks * Size]byte
	candidates [partBlocks]candidate
}

// openPack is a pack that is being written.
type openPack struct {
	name   string
	number int
	ref    *packRef
	object *backup.Writer
	index  index
}

// newPackWriter returns an empty packWriter. The caller must call abort.
func newPackWriter(ctx context.Context, r *backup.Repository, o Options) *packWriter {
	ctx, cancel := context.WithCancel(ctx)
	return &packWriter{repository: r, id: o.ID, limit: max(int(o.PackSize/Size), 1), ctx: ctx, cancel: cancel}
}

// acquire returns the lane that was released last, or a new one. Consecutive small files thus stay in one pack.
func (p *packWriter) acquire() *lane {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return &lane{packWriter: p}
	}
	l := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	return l
}

func (p *packWriter) release(l *lane) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, l)
}

// packBlocks returns the number of blocks in the n-th pack of a backup. It doubles three times, after 2, 6 and 14 TB
// with DefaultPackSize, because the list of packs is held in memory and has a limit.
func packBlocks(initial, n int) int { return initial << min(n/16384, 3) }

// add stores a block of a file. The content must have Size bytes. s is the block's entry in the pack's index: its
// digest and its number in the file. add commits the pack once it is full.
func (l *lane) add(path string, s slot, content []byte) (location, error) {
	if l.current == nil {
		if err := l.begin(); err != nil {
			return location{}, err
		}
	}
	c := l.current
	if _, err := c.object.Write(content); err != nil {
		return location{}, err
	}
	if n := len(c.index.Files); n == 0 || c.index.Files[n-1].Path != path {
		c.index.Files = append(c.index.Files, indexFile{Path: path})
	}
	c.index.Files[len(c.index.Files)-1].Blocks++
	at := location{c.ref, uint32(len(c.index.slots))}
	c.index.slots = append(c.index.slots, s)
	if len(c.index.slots) == packBlocks(l.limit, l.inherited+c.number) {
		return at, l.flush()
	}
	return at, nil
}

// begin starts a pack.
func (l *lane) begin() error {
	number := int(l.count.Add(1))
	name := backup.NewPackName(l.id, number)
	object, err := l.repository.Create(l.ctx, name+backup.PackSuffix, backup.CreateOptions{FrameSize: frameBlocks * Size})
	if err != nil {
		return fmt.Errorf("begin pack %d: %w", number, err)
	}
	l.current = &openPack{name: name, number: number, ref: &packRef{}, object: object}
	return nil
}

// flush commits the current pack, if there is one.
func (l *lane) flush() error {
	c := l.current
	if c == nil {
		return nil
	}
	l.current = nil
	if err := l.commit(c); err != nil {
		return fmt.Errorf("write pack %d: %w", c.number, err)
	}
	return nil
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

// wait commits the last pack of every lane, and returns the first error. No lane may be in use.
func (p *packWriter) wait() error {
	var commits errgroup.Group
	for _, l := range p.idle {
		commits.Go(l.flush)
	}
	return commits.Wait()
}

// abort cancels all uploads and waits for them to stop. No lane may be in use.
func (p *packWriter) abort() {
	p.cancel()
	for _, l := range p.idle {
		if l.current != nil {
			l.current.object.Abort()
		}
	}
	p.idle = nil
}
