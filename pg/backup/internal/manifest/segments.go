package manifest

import (
	"path"

	"github.com/ramhq/ram/pg"
)

// segments maps the names of a backup's WAL segments to their sizes. The manifest does not list them, because the
// server may still be writing to the last one.
type segments map[string]int64

// segmentName returns the segment name if file is the path of a WAL segment in pg_wal.
func segmentName(file string) (name string, ok bool) {
	dir, base := path.Split(file)
	if dir != "pg_wal/" {
		return "", false
	}
	f, err := pg.ParseWALFile(base)
	return base, err == nil && f.Kind == pg.WALSegment
}

// firstIncomplete returns the name and size of the first segment in the range that is missing or has the wrong size.
// The name is empty if all segments are complete.
func (s segments) firstIncomplete(r WALRange, segmentSize int64) (name string, size int64) {
	// A range that ends on a segment boundary does not need the following segment.
	first, last := uint64(r.Start)/uint64(segmentSize), (uint64(r.End)-1)/uint64(segmentSize)
	for number := first; number <= last; number++ {
		name := pg.SegmentName(r.Timeline, number, segmentSize)
		if s[name] != segmentSize {
			return name, s[name]
		}
	}
	return "", 0
}
