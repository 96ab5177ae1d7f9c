package blocks

import (
	"cmp"
	"slices"
	"sync"
)

// Each incremental backup scatters the changed blocks over another pack, and leaves dead blocks in the older ones.
// Compaction stores some unchanged blocks again, so that neither the time of a restore nor the size of the repository
// grows with the number of backups. DESIGN.md derives the constants.
const (
	// The allowance is the number of stored bytes that a backup may rewrite. As a share of all stored bytes, it is
	// rewritesPerChange times the share of blocks that changed, in whichever of the last two backups changed fewer. It
	// is never less than allowanceShare of the stored bytes, nor less than minAllowance bytes.
	allowanceShare    = 0.03
	rewritesPerChange = 3
	minAllowance      = 16 << 10

	// A region is regionBlocks consecutive blocks of a file. It is fragmented if at least fragmentedShare of its blocks
	// begin an extent, which happens once a tenth of them have changed at random. A region of fewer than minRegion
	// blocks counts as minRegion blocks, because a few extents in a small file cost little.
	regionBlocks, minRegion = 1024, 64
	fragmentedShare         = 0.17

	// A pack is retired, that is, its live blocks are moved to new packs, if fewer than 1/deadRatio of its blocks are
	// live. A pack is small if it has fewer than smallPack live blocks. If there are more than maxSmallPacks small
	// packs, the smallest are retired too.
	deadRatio     = 8
	maxSmallPacks = 64
	smallPack     = 1024
)

// span is a range of blocks of a file.
type span struct {
	path       string
	first, end uint32
	position   int64 // the number of blocks that precede the span, counting all files in the order of the map
	cost       int64 // stored bytes
}

// spans is a list of spans with their total cost.
type spans struct {
	list []span
	cost int64
}

// add appends a span, shortened as necessary to keep the total cost within limit, but to no less than one block. It
// does nothing if the limit is already reached.
func (s *spans) add(next span, limit int64) {
	if s.cost >= limit {
		return
	}
	if rest := limit - s.cost; next.cost > rest {
		next.end, next.cost = next.first+uint32(max(int64(next.end-next.first)*rest/next.cost, 1)), rest
	}
	s.list, s.cost = append(s.list, next), s.cost+next.cost
}

// survey collects statistics about the parent backup, in order to plan compaction.
type survey struct {
	parent   *parent
	position int64 // blocks in the files so far
	packs    []usage
	total    int64 // stored bytes of all live blocks
	// ahead and behind hold the first fragmented regions after and before the cursor, the position at which the
	// parent's compaction stopped.
	ahead, behind spans
}

// usage is the live part of a pack.
type usage struct{ blocks, cost int64 }

func newSurvey(p *parent) *survey { return &survey{parent: p, packs: make([]usage, len(p.packs))} }

// allowance returns the stored bytes that may be rewritten if the backup has total bytes.
func (s *survey) allowance(total int64) int64 {
	state := s.parent.list.Compaction
	changed := float64(slices.Min(state.Changed[:])) / float64(max(state.Blocks, 1))
	return max(int64(float64(total)*max(allowanceShare, rewritesPerChange*changed)), minAllowance)
}

// add adds the next file of the parent's map. It charges the file's blocks to their packs and regions, and collects the
// fragmented regions. A break is an extent that directly follows another one.
func (s *survey) add(f File) {
	cursor := s.parent.list.Compaction.Cursor - s.position
	regions := make([]struct{ breaks, cost int64 }, (f.Blocks()+regionBlocks-1)/regionBlocks)
	for i, e := range f.Extents {
		// Blocks of zeros cost nothing to read, and rewriting would not remove them.
		if i > 0 && f.Extents[i-1].Block+f.Extents[i-1].Count == e.Block {
			regions[e.Block/regionBlocks].breaks++
		}
		for n := uint32(0); n < e.Count; {
			cost, alike := s.parent.cost(e.Pack, e.Slot+n)
			// Take the blocks of equal cost together, up to the end of the extent or the region.
			alike = min(alike, e.Count-n, regionBlocks-(e.Block+n)%regionBlocks)
			cost *= int64(alike)
			regions[(e.Block+n)/regionBlocks].cost += cost
			s.packs[e.Pack].cost += cost
			s.total += cost
			n += alike
		}
		s.packs[e.Pack].blocks += int64(e.Count)
	}
	for i, region := range regions {
		first := uint32(i) * regionBlocks
		end := min(first+regionBlocks, f.Blocks())
		list := &s.behind
		if cursor < int64(end) {
			// The previous backup may have stopped in the middle of the region.
			start := uint32(max(cursor, int64(first)))
			region.cost = region.cost * int64(end-start) / int64(end-first)
			first = start
			list = &s.ahead
		}
		if float64(region.breaks) >= fragmentedShare*float64(max(end-first, minRegion)) {
			// The total is not known yet, but the size of the packs is an upper bound.
			list.add(span{f.Path, first, end, s.position + int64(first), region.cost}, s.allowance(s.parent.entry.Stored))
		}
	}
	s.position += int64(f.Blocks())
}

// plan marks the packs to retire, and assigns the rest of the allowance to the fragmented regions that follow the
// cursor.
func (s *survey) plan() *compaction {
	c := &compaction{parent: s.parent, spans: map[string][]span{}, cursor: s.parent.list.Compaction.Cursor}
	allowance := s.allowance(s.total)
	// Retiring packs gets half of the allowance, or more if the fragmented regions do not need the other half.
	c.forPacks = s.retire(max(allowance/2, allowance-s.ahead.cost-s.behind.cost))
	var chosen spans
	for _, next := range slices.Concat(s.ahead.list, s.behind.list) {
		chosen.add(next, allowance-c.forPacks)
	}
	for _, next := range chosen.list {
		c.spans[next.path], c.cursor = append(c.spans[next.path], next), next.position+int64(next.end-next.first)
	}
	return c
}

// retire marks packs as retired, beginning with those that have the fewest live blocks. It returns the stored bytes to
// move out of them, at most limit.
func (s *survey) retire(limit int64) (cost int64) {
	var order []int
	small := 0
	for i, pack := range s.parent.refs {
		if pack == nil {
			continue
		}
		order = append(order, i)
		if s.packs[i].blocks < smallPack {
			small++
		}
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(s.packs[a].blocks, s.packs[b].blocks) })
	for rank, i := range order {
		pack, live := s.parent.refs[i], s.packs[i]
		mostlyDead := live.blocks*deadRatio < int64(pack.Blocks)
		tooManySmall := rank < small-maxSmallPacks
		if cost < limit && (mostlyDead || tooManySmall) {
			pack.retired = true
			cost = min(cost+live.cost, limit)
		}
	}
	return cost
}

// cost estimates the stored bytes of a block, with its entry in the index. It is zero if the pack is lost. alike is the
// number of slots from this one on that have the same cost.
func (p *parent) cost(pack, slot uint32) (cost int64, alike uint32) {
	whole, index := p.packs[pack], &p.indexes[pack]
	switch {
	case p.refs[pack] == nil:
		return 0, whole.Blocks - slot
	case !p.preloaded:
		// The index may not be in memory, so use the pack's average instead of the size of the block's frame.
		return (whole.Data.Size + whole.Index.Size) / int64(whole.Blocks), whole.Blocks - slot
	}
	frame := slot / index.frameBlocks
	blocks := min(index.frameBlocks, whole.Blocks-frame*index.frameBlocks)
	return int64(index.frames[frame]/blocks) + whole.Index.Size/int64(whole.Blocks), blocks - slot%index.frameBlocks
}

// compaction holds the unchanged blocks that a backup stores again.
type compaction struct {
	parent *parent
	spans  map[string][]span // by path
	cursor int64             // where the next backup continues, as a span.position

	mu       sync.Mutex
	forPacks int64 // stored bytes that may still be moved out of retired packs
}

// mark sets the rewrite flag of the blocks that were chosen for compaction. blocks are consecutive blocks of a file, from
// the block first on. Those of a retired pack are charged to the allowance. mark is safe for concurrent use.
func (c *compaction) mark(path string, first uint32, blocks []candidate) {
	for _, s := range c.spans[path] {
		for block := max(s.first, first); block < min(s.end, first+uint32(len(blocks))); block++ {
			blocks[block-first].rewrite = true
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := 0; i < len(blocks) && c.forPacks > 0; i++ {
		block := &blocks[i]
		if block.rewrite || block.pack == nil || !block.pack.retired {
			continue
		}
		// inherited is the pack's position in the parent's list, counting from 1.
		cost, _ := c.parent.cost(block.pack.inherited-1, block.slot)
		c.forPacks -= cost
		block.rewrite = true
	}
}
