package blocks

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/pg/backup"
)

// Each incremental backup scatters the changed blocks over another pack, and leaves dead blocks in the older ones.
// Compaction stores some unchanged blocks again, so that neither the time of a restore nor the size of the repository
// grows with the number of backups. DESIGN.md derives the constants.
const (
	// A backup rewrites at most the larger of allowanceShare of all blocks, and rewritesPerChange times the blocks that
	// changed in each of the last two backups, but may always rewrite minAllowance blocks.
	allowanceShare    = 0.025
	rewritesPerChange = 2.5
	minAllowance      = 64

	// A region of a file is fragmented if the share of its blocks that begin an extent is at least fragmentedShare, as
	// it is when a tenth of them have changed at random. A short region counts as one of minRegion blocks, because a few
	// extents in a small file cost little.
	regionBlocks, minRegion = 1024, 64
	fragmentedShare         = 0.17

	// A pack is retired if less than 1/deadRatio of its blocks are live, or if it is among the smallest of more than
	// maxSmallPacks packs with fewer than smallPack live blocks.
	deadRatio     = 8
	maxSmallPacks = 64
	smallPack     = 1024
)

// span is a range of blocks of a file.
type span struct {
	path       string
	first, end uint32
	position   int64 // of the first block, counting the blocks of all files in the order of the map
}

// survey collects the statistics of a parent from which compaction is planned.
type survey struct {
	state     backup.Compaction // the parent's
	allowance int64             // blocks
	position  int64             // blocks in the files so far
	live      []int64           // blocks by pack
	// ahead and behind are the first fragmented regions after and before the cursor, up to the allowance each.
	ahead, behind spans
}

type spans struct {
	list   []span
	blocks int64
}

// add adds as much of a span as keeps the total within limit.
func (s *spans) add(next span, limit int64) {
	if n := min(int64(next.end)-int64(next.first), limit-s.blocks); n > 0 {
		next.end = next.first + uint32(n)
		s.list, s.blocks = append(s.list, next), s.blocks+n
	}
}

// newSurvey returns an empty survey of a backup.
func newSurvey(list backup.PackList) *survey {
	state := list.Compaction
	allowance := max(allowanceShare*float64(state.Blocks), rewritesPerChange*float64(slices.Min(state.Changed[:])))
	return &survey{state: state, allowance: max(int64(allowance), minAllowance), live: make([]int64, len(list.Packs))}
}

func (s *survey) add(f File) {
	breaks := make([]int, (f.Blocks()+regionBlocks-1)/regionBlocks)
	for i, e := range f.Extents {
		s.live[e.Pack] += int64(e.Count)
		// Blocks of zeros cost nothing to read, and rewriting would not remove them.
		if i > 0 && f.Extents[i-1].Block+f.Extents[i-1].Count == e.Block {
			breaks[e.Block/regionBlocks]++
		}
	}
	for i, n := range breaks {
		first := uint32(i) * regionBlocks
		end := min(first+regionBlocks, f.Blocks())
		list := &s.behind
		if cursor := s.state.Cursor - s.position; cursor < int64(end) {
			// The previous backup may have stopped in the middle of the region.
			list, first = &s.ahead, uint32(max(cursor, int64(first)))
		}
		if float64(n) >= fragmentedShare*float64(max(end-first, minRegion)) {
			list.add(span{f.Path, first, end, s.position + int64(first)}, s.allowance)
		}
	}
	s.position += int64(f.Blocks())
}

// plan marks the packs to retire, and assigns the rest of the allowance to the fragmented regions that follow the
// cursor. packs has nil for a pack that is lost.
func (s *survey) plan(packs []*packRef) *compaction {
	// Retiring takes at most half of the allowance, unless the regions need less.
	c := &compaction{spans: map[string][]span{}, cursor: s.state.Cursor}
	c.forPacks = s.retire(packs, max(s.allowance/2, s.allowance-s.ahead.blocks-s.behind.blocks))
	var chosen spans
	for _, next := range slices.Concat(s.ahead.list, s.behind.list) {
		chosen.add(next, s.allowance-c.forPacks)
	}
	for _, next := range chosen.list {
		c.spans[next.path], c.cursor = append(c.spans[next.path], next), next.position+int64(next.end-next.first)
	}
	return c
}

// retire marks packs, those with the fewest live blocks first, and returns how many blocks are to be moved out of them.
func (s *survey) retire(packs []*packRef, limit int64) (blocks int64) {
	var order []int
	small := 0
	for i, pack := range packs {
		if pack != nil {
			if order = append(order, i); s.live[i] < smallPack {
				small++
			}
		}
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(s.live[a], s.live[b]) })
	for rank, i := range order {
		if blocks < limit && (s.live[i]*deadRatio < int64(packs[i].Blocks) || rank < small-maxSmallPacks) {
			packs[i].retired = true
			blocks = min(blocks+s.live[i], limit)
		}
	}
	return blocks
}

// compaction holds the unchanged blocks that a backup stores again.
type compaction struct {
	spans    map[string][]span // by path
	forPacks int64             // blocks that may still be moved out of retired packs
	cursor   int64             // for the next backup
}

// mark sets the flag rewrite in the blocks of a file.
func (c *compaction) mark(path string, blocks []candidate) {
	for _, s := range c.spans[path] {
		for block := s.first; block < min(s.end, uint32(len(blocks))); block++ {
			blocks[block].rewrite = true
		}
	}
}

// takes reports whether to store an unchanged block again.
func (c *compaction) takes(block candidate) bool {
	if block.rewrite || !block.pack.retired {
		return block.rewrite
	}
	c.forPacks--
	return c.forPacks >= 0
}
