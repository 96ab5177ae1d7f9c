package wal

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// minSkipped is the number of older segments from which it is faster to list all of backup.WALPrefixesFrom than the
// whole archive. Object stores return 1,000 names per request.
const minSkipped = 16_000

// listing is the complete segments of an archive, as seen along a timeline history. It is immutable.
type listing struct {
	directories []backup.SegmentDirectory
	history     pg.TimelineHistory
	size        int64 // of a segment, in bytes
}

// perDirectory returns the number of segments in a full directory.
func (l listing) perDirectory() uint64 { return 1 << 32 / uint64(l.size) }

// runs yields the numbers first to end-1 of consecutive segments that recovery along the history reads, in order. A
// run may continue the previous one.
func (l listing) runs() iter.Seq2[uint64, uint64] {
	return func(yield func(first, end uint64) bool) {
		for _, d := range l.directories {
			// A directory holds the segments of one timeline whose names share the middle 8 digits (High). Low is the
			// last 8.
			base := uint64(d.High) * l.perDirectory()
			reads := func(s backup.Segment) bool {
				return uint64(s.Low) < l.perDirectory() && l.history.SegmentTimeline(base+uint64(s.Low), l.size) == d.Timeline
			}
			first, last := d.Segments[0], d.Segments[len(d.Segments)-1]
			// A directory without gaps that the history reads at both ends is a single run.
			if int(last.Low-first.Low) == len(d.Segments)-1 && reads(first) && reads(last) {
				if !yield(base+uint64(first.Low), base+uint64(last.Low)+1) {
					return
				}
				continue
			}
			for _, s := range d.Segments {
				if reads(s) && !yield(base+uint64(s.Low), base+uint64(s.Low)+1) {
					return
				}
			}
		}
	}
}

// segment returns a segment that runs has yielded.
func (l listing) segment(number uint64) reachableSegment {
	key := backup.SegmentDirectory{Timeline: l.history.SegmentTimeline(number, l.size), High: uint32(number / l.perDirectory())}
	i, _ := slices.BinarySearchFunc(l.directories, key, backup.SegmentDirectory.Compare)
	j, _ := slices.BinarySearchFunc(l.directories[i].Segments, uint32(number%l.perDirectory()),
		func(s backup.Segment, low uint32) int { return cmp.Compare(s.Low, low) })
	s := l.directories[i].Segments[j]
	return reachableSegment{size: int64(s.Size), at: time.UnixMicro(s.At), end: pg.LSN((number + 1) * uint64(l.size))}
}

// file returns the name of a segment along the history.
func (l listing) file(number uint64) string { return segmentOf(l.history, number, l.size) }

// listEach lists prefixes concurrently, and calls visit with one listing at a time. It stops at the first error.
func listEach(ctx context.Context, r *backup.Repository, prefixes []string, visit func([]backup.Object) error) error {
	var mu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(r.SmallReads())
	for _, prefix := range prefixes {
		group.Go(func() error {
			objects, err := r.List(ctx, prefix)
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			return visit(objects)
		})
	}
	return group.Wait()
}
