package take

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg/backup/blocks"
)

func TestOnlyStalePagesOfWALAreReplaced(t *testing.T) {
	const segment, start = "pg_wal/000000010000000000000005", 5 * 4 * blocks.Size
	page := func(address uint64, size uint32) []byte {
		b := bytes.Repeat([]byte{7}, blocks.Size)
		binary.NativeEndian.PutUint64(b[pageAddressOffset:], address)
		binary.NativeEndian.PutUint32(b[pageSizeOffset:], size)
		return b
	}
	for _, c := range []struct {
		rule, name string
		first      []byte
		replaced   bool
	}{
		{"a recycled segment", segment, page(start, blocks.Size), true},
		{"a different page size", segment, page(start, 2*blocks.Size), false},
		{"a first page with another address", segment, page(0, blocks.Size), false},
		{"not a segment", "base/000000010000000000000005", page(start, blocks.Size), false},
	} {
		content := slices.Concat(c.first, page(start+blocks.Size, 1), page(2*blocks.Size, 1), page(3*blocks.Size, 1))
		want := bytes.Clone(content)
		if c.replaced {
			clear(want[2*blocks.Size:])
		}
		got, err := io.ReadAll(withoutStaleWAL(c.name, int64(len(content)), bytes.NewReader(content)))
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: wrong content (error: %v)", c.rule, err)
		}
	}
}
