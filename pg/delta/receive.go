package delta

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Options are the options of Receive.
type Options struct {
	// Dir is the existing directory that receives the files. Its content, such as the files of an interrupted
	// transfer, is reused or removed. If its pg_wal is a link to a directory, that receives the WAL.
	Dir string
	// Basis is an older data directory whose content is reused too. It is only read, and may be damaged or absent.
	// Empty means none.
	Basis string
	// User is the user with whose privileges all files are accessed.
	User sysuser.User
	// Prepare is called before any file is received. It must create a symbolic link in Dir for each tablespace. It may
	// be nil.
	Prepare func(Header) error
	// Flush is called after the last change to Dir, and reports whether it has made everything durable. If not, or if
	// Flush is nil, Receive flushes each file.
	Flush func() (bool, error)
	// Progress is called about every second with the written bytes and the estimated total, without WAL. It may be nil.
	Progress func(done, total pg.Bytes)
}

// Stats are the sizes of a transfer.
type Stats struct {
	// Size is the size of the files, without WAL.
	Size pg.Bytes
	// Transferred is the number of bytes on the stream, in both directions.
	Transferred pg.Bytes
}

// Receive makes o.Dir a durable copy of the files that Send sends, and closes the stream. It returns an error if the
// sender or the stream fails, or a file cannot be written. The directory is then incomplete, and a later call reuses
// its content.
func Receive(ctx context.Context, stream io.ReadWriteCloser, o Options) (Stats, error) {
	r := &receiver{Options: o, link: newLink(ctx, stream), free: make(chan []byte, window)}
	err := r.receive()
	r.link.close()
	if err == nil {
		err = r.finish(ctx)
	}
	return Stats{Size: r.done, Transferred: pg.Bytes(r.link.bytes.Load())}, err
}

// finish completes the directory after the last file has arrived.
func (r *receiver) finish(ctx context.Context) error {
	// Remove the files that the sender does not have, such as those of an interrupted transfer.
	if err := r.User.Do(r.tree.pruneAll); err != nil {
		return err
	}
	if r.Flush != nil {
		if flushed, err := r.Flush(); err != nil || flushed {
			return err
		}
	}
	return r.User.Do(func() error { return r.tree.flush(ctx) })
}

// receiver is the receiving side of a transfer. One goroutine replies to offers, and another applies patches.
type receiver struct {
	Options
	link *link
	key  []byte
	tree *tree
	free chan []byte // unused buffers for the content of a batch

	done, total pg.Bytes
	reportedAt  time.Time
}

// incoming is a batch on the receiving side.
type incoming struct {
	batch
	inPlace []bool // for each extent, whether the destination file already covered all of it
	patch   *patch
}

// receive waits for the header, and then writes the files until the sender ends the transfer. An error of either
// goroutine cancels the link, which stops the other.
func (r *receiver) receive() error {
	var first message
	for first.Header == nil {
		var err error
		if first, err = r.link.receive(); err != nil {
			return err
		}
	}
	r.key = first.Key
	r.total = first.Header.Size
	r.tree = newTree(r.Dir, r.Basis, *first.Header)
	if r.Prepare != nil {
		if err := r.Prepare(*first.Header); err != nil {
			return err
		}
	}
	patched := make(chan *incoming, 1)
	var group errgroup.Group
	run := func(f func(chan *incoming) error) {
		group.Go(func() error {
			err := r.User.Do(func() error { return f(patched) })
			if err != nil {
				r.link.cancel(err)
			}
			return err
		})
	}
	run(r.handleOffers)
	run(r.applyPatches)
	return group.Wait()
}

// handleOffers reads the messages up to the end of the transfer. It replies to each offer, and sends each batch with
// its patch on patched.
func (r *receiver) handleOffers(patched chan *incoming) error {
	d, err := newDiffer(r.key)
	if err != nil {
		return err
	}
	var pending []*incoming
	for {
		m, err := r.link.receive()
		switch {
		case err != nil:
			return err
		case m.Offer != nil && len(pending) < window:
			b, err := r.sendDigests(m.Offer, d)
			if err != nil {
				return err
			}
			pending = append(pending, b)
		case m.Patch != nil && len(pending) > 0:
			pending[0].patch = m.Patch
			select {
			case patched <- pending[0]:
			case <-r.link.ctx.Done():
				return context.Cause(r.link.ctx)
			}
			pending[0], pending = nil, pending[1:]
		case m.End && len(pending) == 0:
			close(patched)
			return nil
		case m.Offer != nil || m.Patch != nil || m.End:
			return errors.New("the other node sent a message out of order")
		}
	}
}

// sendDigests reads the local content of the offered extents, and sends its digests.
func (r *receiver) sendDigests(offer []extent, d *differ) (*incoming, error) {
	size := int64(0)
	for _, e := range offer {
		validPath := filepath.IsLocal(e.Path) && e.Path == filepath.Clean(e.Path)
		fitsBatch := e.Length >= 0 && e.Length <= batchSize-size
		if !validPath || !fitsBatch {
			return nil, fmt.Errorf("the other node offered an invalid part of %q", e.Path)
		}
		size += e.Length
	}
	b := &incoming{batch: batch{extents: offer}, inPlace: make([]bool, len(offer))}
	select {
	case b.content = <-r.free:
	default:
		b.content = make([]byte, batchSize)
	}
	b.content = b.content[:size]
	digests := make([][]byte, len(offer))
	_ = b.contents(func(i int, e extent, content []byte) error {
		if len(content) > 0 && !isWAL(e) {
			var n int
			// The content comes from Dir or Basis. Blocks after the first n bytes get no digest, and so are sent whole.
			n, b.inPlace[i] = r.tree.read(e, content)
			digests[i] = d.digests(content[:n])
		}
		return nil
	})
	return b, r.link.send(message{Digests: digests})
}

func isWAL(e extent) bool { return strings.HasPrefix(e.Path, "pg_wal/") }

// applyPatches patches and writes batches until the channel is closed.
func (r *receiver) applyPatches(patched chan *incoming) error {
	d, err := newDiffer(r.key)
	if err != nil {
		return err
	}
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxPatchSize))
	if err != nil {
		return err
	}
	defer decoder.Close()
	for {
		b, err := await(r.link.ctx, patched)
		// The channel is closed, in which case err is nil, or the link has failed.
		if b == nil {
			return err
		}
		changed, err := d.apply(&b.batch, b.patch, decoder)
		if err != nil {
			return err
		}
		err = b.contents(func(i int, e extent, content []byte) error {
			if !isWAL(e) {
				r.done += pg.Bytes(e.Length)
			}
			if b.inPlace[i] && !changed[i] {
				// The file has these bytes already. write must still record its path, so that it is not pruned.
				content = nil
			}
			return r.tree.write(e, content)
		})
		if err != nil {
			return err
		}
		select {
		case r.free <- b.content:
		default:
		}
		if r.Progress != nil && r.done > 0 && time.Since(r.reportedAt) >= time.Second {
			r.Progress(r.done, max(r.done, r.total))
			r.reportedAt = time.Now()
		}
	}
}
