package take

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg/backup/blocks"
)

func TestOnlyStalePagesOfWALAreReplaced(t *testing.T) {
	const start = 5 * 4 * blocks.Size
	page := func(address uint64, size uint32) []byte {
		b := bytes.Repeat([]byte{7}, blocks.Size)
		binary.NativeEndian.PutUint64(b[pageAddressOffset:], address)
		binary.NativeEndian.PutUint32(b[pageSizeOffset:], size)
		return b
	}
	for _, c := range []struct {
		rule     string
		first    []byte
		replaced bool
	}{
		{"a recycled segment", page(start, blocks.Size), true},
		{"a different page size", page(start, 2*blocks.Size), false},
	} {
		content := slices.Concat(c.first, page(start+blocks.Size, 1), page(2*blocks.Size, 1), page(3*blocks.Size, 1))
		want := bytes.Clone(content)
		if c.replaced {
			clear(want[2*blocks.Size:])
		}
		r, got := &segmentReader{from: bytes.NewReader(content), start: start}, make([]byte, len(content))
		if _, err := r.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: wrong content (error: %v)", c.rule, err)
		}
		if r.lacks(start+2*blocks.Size) || r.lacks(start+2*blocks.Size+1) != c.replaced {
			t.Errorf("%s: the WAL is valid up to %s", c.rule, r.validUpTo)
		}
	}
}
