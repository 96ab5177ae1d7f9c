// Package hotset finds the blocks that a server has in memory, and loads them on a standby in two stages.
//
// Dir.Load reads the relation files into the kernel's page cache. That is the slow stage, and takes no lock for which
// replay could wait. Server.Fill then copies the blocks into shared buffers, in statements of about a millisecond.
package hotset

import (
	"iter"
	"math/bits"

	"github.com/ramhq/ram/pg"
)

// Set is a set of blocks of a data directory. The zero value is empty. It lists them by file, the most important file
// first.
type Set struct {
	BlockSize pg.Bytes `json:"block_size"`
	// Files is sorted by importance, in descending order.
	Files []File `json:"files"`
}

// File holds the hot blocks of one segment of a relation.
type File struct {
	// Path is relative to the data directory.
	Path string `json:"path"`
	// Buffered are the blocks in shared buffers. Cached are further blocks, which are only in the page cache.
	Buffered Bitmap `json:"buffered,omitempty"`
	Cached   Bitmap `json:"cached,omitempty"`
}

// Size returns the total size of the blocks.
func (s Set) Size() pg.Bytes {
	blocks := 0
	for _, f := range s.Files {
		blocks += f.Buffered.count() + f.Cached.count()
	}
	return pg.Bytes(blocks) * s.BlockSize
}

// Span returns the total size of the files up to their last hot blocks. The time that it takes to compare the set with
// the page cache is proportional to it.
func (s Set) Span() pg.Bytes {
	blocks := 0
	for _, f := range s.Files {
		blocks += 8 * max(len(f.Buffered), len(f.Cached))
	}
	return pg.Bytes(blocks) * s.BlockSize
}

// AddedSince returns the total size of the blocks that are not in an earlier set.
func (s Set) AddedSince(earlier Set) pg.Bytes {
	byPath := map[string]File{}
	for _, f := range earlier.Files {
		byPath[f.Path] = f
	}
	blocks := 0
	for _, f := range s.Files {
		old := byPath[f.Path]
		blocks += f.Buffered.without(old.Buffered).without(old.Cached).count()
		blocks += f.Cached.without(old.Buffered).without(old.Cached).count()
	}
	return pg.Bytes(blocks) * s.BlockSize
}

// Bitmap is a set of block numbers within a file. Block n is bit n%8 of byte n/8. Nil is empty.
type Bitmap []byte

func (b *Bitmap) add(block int) {
	if missing := block/8 + 1 - len(*b); missing > 0 {
		*b = append(*b, make([]byte, missing)...)
	}
	(*b)[block/8] |= 1 << (block % 8)
}

func (b Bitmap) has(block int) bool {
	return block/8 < len(b) && b[block/8]&(1<<(block%8)) != 0
}

func (b Bitmap) count() int {
	n := 0
	for _, octet := range b {
		n += bits.OnesCount8(octet)
	}
	return n
}

func (b Bitmap) without(other Bitmap) Bitmap {
	result := append(Bitmap(nil), b...)
	for i := range min(len(b), len(other)) {
		result[i] &^= other[i]
	}
	return result
}

// all yields the blocks in ascending order.
func (b Bitmap) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, octet := range b {
			for ; octet != 0; octet &= octet - 1 {
				if !yield(8*i + bits.TrailingZeros8(octet)) {
					return
				}
			}
		}
	}
}
