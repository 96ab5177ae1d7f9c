package restore

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/backup/blocks"
)

func TestARangeIsCompleteWithoutItsBlocksOfZeros(t *testing.T) {
	const perRange = writeBackInterval / blocks.Size
	// Block 1 has only zeros, and the last block is in no whole range.
	pending := pendingRangesOf(blocks.File{
		Size:    (2*perRange + 1) * blocks.Size,
		Extents: []blocks.Extent{{Block: 0, Count: 1}, {Block: 2, Count: 2*perRange - 1}},
	})
	for _, write := range []struct {
		block, count int64
		want         []int64
	}{
		{block: 2, count: perRange},
		{block: 0, count: 1, want: []int64{0}},
		{block: 1, count: 1},
		{block: perRange + 2, count: perRange - 1, want: []int64{writeBackInterval}},
	} {
		if diff := cmp.Diff(write.want, pending.written(write.block*blocks.Size, write.count*blocks.Size)); diff != "" {
			t.Errorf("the write at block %d completes other ranges (-want +got):\n%s", write.block, diff)
		}
	}
}
