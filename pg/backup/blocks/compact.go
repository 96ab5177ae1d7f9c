package blocks

import (
	"cmp"
	"slices"
)

// Each incremental backup scatters the changed blocks over another pack, and leaves dead blocks in the older ones.
// Compaction stores some unchanged blocks again, so that neither the time of a restore nor the size of the repository
// grows with the number of backups. DESIGN.md derives the constants.
const (
	// allowanceShare is the share of all blocks that any backup may rewrite. A backup in which many blocks have changed
	// may instead rewrite rewritesPerChange times their number.
	allowanceShare    = 0.025
	rewritesPerChange = 2.5

	// A file is divided into regions, whose size in blocks grows with the database.
	minRegion, maxRegion = 64, 1024
	// maxScore is the score of a region in which every block begins an extent. A region is fragmented from minScore on,
	// which is reached when a tenth of its blocks have changed at random.
	maxScore, minScore = 256, 44

	// A pack is retired if less than 1/deadRatio of its blocks are live, or if it is among the smallest of more than
	// maxSmallPacks packs with fewer than smallPack live blocks.
	deadRatio     = 4
	maxSmallPacks = 64
	smallPack     = 1024
)

// survey collects the statistics of a parent from which compaction is planned. Its size does not depend on the number
// of blocks.
type survey struct {
	region    uint32
	total     int64               // stored blocks
	live      []int64             // blocks by pack
	histogram [maxScore + 1]int64 // blocks by the score of their region
}

// newSurvey returns an empty survey of a backup with the given number of bytes and packs.
func newSurvey(size int64, packs int) *survey {
	region := uint32(minRegion)
	for region < maxRegion && float64(size/Size)*allowanceShare >= float64(32*region) {
		region *= 2
	}
	return &survey{region: region, live: make([]int64, packs)}
}

func (s *survey) add(f File) {
	for _, e := range f.Extents {
		s.live[e.Pack] += int64(e.Count)
		s.total += int64(e.Count)
	}
	for i, score := range regionScores(f, s.region) {
		s.histogram[score] += int64(min(s.region, f.Blocks()-uint32(i)*s.region))
	}
}

// regionScores returns the fragmentation of each region of a file: the share of its blocks that directly follow another
// extent. Blocks of zeros cost nothing to read, and rewriting would not remove them.
func regionScores(f File, region uint32) []uint32 {
	scores := make([]uint32, (f.Blocks()+region-1)/region)
	for i := 1; i < len(f.Extents); i++ {
		if e, previous := f.Extents[i], f.Extents[i-1]; previous.Block+previous.Count == e.Block {
			scores[e.Block/region]++
		}
	}
	for i := range scores {
		// A short region counts as one of minRegion blocks, because a few extents in a small file cost little.
		scores[i] = scores[i] * maxScore / max(min(region, f.Blocks()-uint32(i)*region), minRegion)
	}
	return scores
}

// plan marks the packs to retire, and assigns the rest of the allowance to the most fragmented regions. packs has nil
// for a pack that is lost.
func (s *survey) plan(packs []*packRef) *compaction {
	c := &compaction{region: s.region, allowance: max(int64(float64(s.total)*allowanceShare), minRegion)}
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
	// Retiring takes at most half of the allowance if there are fragmented regions as well.
	limit := c.allowance
	if slices.Max(s.histogram[minScore:]) > 0 {
		limit /= 2
	}
	for rank, i := range order {
		if c.forPacks < limit && (s.live[i]*deadRatio < int64(packs[i].Blocks) || rank < small-maxSmallPacks) {
			packs[i].retired = true
			c.forPacks = min(c.forPacks+s.live[i], limit)
		}
	}
	c.forRegions = c.allowance - c.forPacks
	// All regions above the cutoff fit into the allowance. Those at the cutoff share the remainder.
	for c.cutoff = maxScore; c.cutoff > minScore && s.histogram[c.cutoff] < c.forRegions; c.cutoff-- {
		c.forRegions -= s.histogram[c.cutoff]
	}
	return c
}

// compaction decides which unchanged blocks a backup stores again.
type compaction struct {
	region    uint32 // blocks
	allowance int64  // blocks
	cutoff    uint32 // regions with a higher score are rewritten

	forPacks   int64 // blocks that may still be moved out of retired packs
	forRegions int64 // blocks that may still be rewritten in regions whose score equals the cutoff
	changed    int64 // blocks of the parent that this backup has replaced so far
	extra      int64 // blocks rewritten beyond the allowance
}

// takeRegion reports whether to rewrite a region with a score and a number of blocks.
func (c *compaction) takeRegion(score, blocks uint32) bool {
	switch {
	case score < minScore:
		return false
	case score > c.cutoff:
	case score == c.cutoff && c.forRegions > 0:
		c.forRegions -= int64(blocks)
	default:
		return c.takeExtra(int64(blocks))
	}
	return true
}

// takeBlock reports whether to move a block out of its pack.
func (c *compaction) takeBlock(pack *packRef) bool {
	if !pack.retired {
		return false
	}
	c.forPacks--
	return c.forPacks >= 0 || c.takeExtra(1)
}

func (c *compaction) takeExtra(blocks int64) bool {
	if float64(c.allowance+c.extra+blocks) > rewritesPerChange*float64(c.changed) {
		return false
	}
	c.extra += blocks
	return true
}
