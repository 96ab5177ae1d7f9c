package hotset

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
)

// maxRead is the size of the largest read. Cloud disks count a larger one as several requests.
const maxRead = 256 << 10

// Comparison is the part of a Set that is in the page cache of a host.
type Comparison struct {
	// Hot is the size of the blocks that exist in the directory, and Cached the size of those in the page cache.
	Hot, Cached pg.Bytes
	// Missing are the blocks to load.
	Missing Set
	// Ready are the buffered blocks that are in the page cache, from which they enter shared buffers quickly.
	Ready Set
}

// Compare finds the blocks of a set that are not in the page cache. Only the most important capacity bytes of the set
// can be Missing, because the others would evict those. It returns an error if the set is invalid or a file cannot be
// examined.
func (d Dir) Compare(ctx context.Context, set Set, capacity pg.Bytes) (Comparison, error) {
	if set.BlockSize <= 0 || set.BlockSize > maxRead {
		return Comparison{}, fmt.Errorf("invalid block size %d", set.BlockSize)
	}
	// All buffered blocks are more important than any others.
	bufferedRoom, cachedRoom := capacity, capacity
	for _, f := range set.Files {
		cachedRoom -= pg.Bytes(f.Buffered.count()) * set.BlockSize
	}
	c := Comparison{Missing: Set{BlockSize: set.BlockSize}, Ready: Set{BlockSize: set.BlockSize}}
	for _, f := range set.Files {
		cached, length, err := d.resident(f.Path, set.BlockSize)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return Comparison{}, err
		}
		compare := func(hot Bitmap, room *pg.Bytes) (missing Bitmap) {
			for block := range hot.all() {
				// The file is shorter on this host.
				if block >= length {
					break
				}
				c.Hot += set.BlockSize
				*room -= set.BlockSize
				if cached.has(block) {
					c.Cached += set.BlockSize
				} else if *room >= 0 {
					missing.add(block)
				}
			}
			return missing
		}
		c.Ready.Files = append(c.Ready.Files, File{Path: f.Path, Buffered: f.Buffered.without(f.Buffered.without(cached))})
		f.Buffered = compare(f.Buffered, &bufferedRoom)
		f.Cached = compare(f.Cached, &cachedRoom)
		if f.Buffered != nil || f.Cached != nil {
			c.Missing.Files = append(c.Missing.Files, f)
		}
	}
	return c, nil
}

// Read describes one read of Dir.Load.
type Read struct {
	// Size is the size of the read, and Hot the size of its blocks that are in the set.
	Size, Hot pg.Bytes
	Took      time.Duration
}

// Load reads Comparison.Missing into the page cache, one request at a time. It calls pace after each read, and returns
// the first error of a read or of pace.
func (d Dir) Load(missing Set, pace func(Read) error) error {
	buffer := make([]byte, maxRead)
	for _, f := range missing.Files {
		blocks := append(Bitmap(nil), f.Cached...)
		for block := range f.Buffered.all() {
			blocks.add(block)
		}
		err := d.withFile(f.Path, func(file *os.File) error {
			// The kernel's readahead would load cold blocks, at an unlimited rate.
			if err := unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_RANDOM); err != nil {
				return fmt.Errorf("disable readahead for %s: %w", f.Path, err)
			}
			for e := range extents(blocks, int(maxRead/missing.BlockSize)) {
				read := Read{Size: pg.Bytes(e.length) * missing.BlockSize, Hot: pg.Bytes(e.hot) * missing.BlockSize}
				began := time.Now()
				_, err := file.ReadAt(buffer[:read.Size], int64(e.first)*int64(missing.BlockSize))
				if errors.Is(err, io.EOF) {
					return nil // replay has truncated the relation
				}
				if err != nil {
					return err
				}
				read.Took = time.Since(began)
				if err := pace(read); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// extent is a range of blocks, of which hot are needed.
type extent struct{ first, length, hot int }

// extents covers blocks with ranges of at most limit blocks. A range includes gaps to save requests, as long as three
// quarters of it are needed.
func extents(blocks Bitmap, limit int) iter.Seq[extent] {
	return func(yield func(extent) bool) {
		var e extent
		for block := range blocks.all() {
			longer := extent{first: e.first, length: block - e.first + 1, hot: e.hot + 1}
			if e.hot > 0 && longer.length <= limit && 4*longer.hot >= 3*longer.length {
				e = longer
				continue
			}
			if e.hot > 0 && !yield(e) {
				return
			}
			e = extent{first: block, length: 1, hot: 1}
		}
		if e.hot > 0 {
			yield(e)
		}
	}
}
