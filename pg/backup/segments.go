package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/objstore"
)

// SegmentDirectory lists the complete WAL segments in one directory of the archive, whose names share the first 16
// digits. It takes 16 bytes for each segment, and must not be modified.
type SegmentDirectory struct {
	Timeline pg.Timeline
	High     uint32    // the second 8 digits of the names
	Segments []Segment // sorted by Low; never empty
}

// Segment is an archived WAL segment.
type Segment struct {
	Low  uint32 // the last 8 digits of its name
	Size uint32 // bytes as stored
	At   int64  // last modification time by the store's clock, in Unix microseconds
}

// Compare orders directories by name.
func (d SegmentDirectory) Compare(other SegmentDirectory) int {
	return cmp.Or(cmp.Compare(d.Timeline, other.Timeline), cmp.Compare(d.High, other.High))
}

// File returns the file name of one of the directory's segments.
func (d SegmentDirectory) File(s Segment) string {
	return fmt.Sprintf("%08X%08X%08X", uint32(d.Timeline), d.High, s.Low)
}

// SegmentList collects segments from listings. The zero value is empty. It is safe for concurrent use.
type SegmentList struct {
	mu          sync.Mutex
	directories map[[2]uint32][]Segment // by timeline and SegmentDirectory.High
}

// Add adds an object, if it is a complete segment under the name that WALName gives it. That is wal/, the timeline's 8
// digits, the first 16 digits and all 24, separated by slashes. Timeline 0 does not exist.
func (l *SegmentList) Add(o objstore.Object) {
	name := plainName(o.Key)
	file := name[max(len(name)-24, 0):]
	if len(file) < 24 || strings.Trim(file, "0123456789ABCDEF") != "" {
		return
	}
	timeline := file[:8]
	if name != walPrefix+timeline+"/"+file[:16]+"/"+file || timeline == "00000000" {
		return
	}
	digits := func(at int) uint32 {
		n, _ := strconv.ParseUint(file[at:at+8], 16, 32)
		return uint32(n)
	}
	key := [2]uint32{digits(0), digits(8)}
	segment := Segment{digits(16), uint32(o.Size), o.At.UnixMicro()}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.directories == nil {
		l.directories = map[[2]uint32][]Segment{}
	}
	l.directories[key] = append(l.directories[key], segment)
}

// Directories returns the segments in the order of their names. Of several encodings of a segment, the newest counts.
func (l *SegmentList) Directories() (all []SegmentDirectory) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, segments := range l.directories {
		slices.SortFunc(segments, func(a, b Segment) int { return cmp.Or(cmp.Compare(a.Low, b.Low), cmp.Compare(b.At, a.At)) })
		segments = slices.Clone(slices.CompactFunc(segments, func(a, b Segment) bool { return a.Low == b.Low }))
		l.directories[key], all = segments, append(all, SegmentDirectory{pg.Timeline(key[0]), key[1], segments})
	}
	slices.SortFunc(all, SegmentDirectory.Compare)
	return all
}

// SegmentCache holds the listings of the archive's directories, for the stores that show whether a directory has
// changed. The zero value is empty. It is safe for concurrent use, also by different repositories.
type SegmentCache struct {
	listings sync.Map // of map[string]listedDirectory, which is never modified, by Repository.location
}

type listedDirectory struct {
	version directoryVersion
	found   []SegmentDirectory // empty if it has no segments
}

// directoryVersion changes whenever an object in a directory is created, replaced or deleted. The zero value means that
// the version is unknown.
type directoryVersion struct {
	inode   uint64
	changed time.Time
}

// Segments returns the complete segments in the archive, in the order of their names. If from is not empty, it is the
// name of a segment, and directories that sort before that segment's may be omitted.
func (r *Repository) Segments(ctx context.Context, from string) ([]SegmentDirectory, error) {
	// A file system has a version for each directory, which permits caching. An object store returns nil.
	versions, err := r.store.versions(ctx, walPrefix)
	if err != nil {
		return nil, err
	}
	if versions != nil {
		return r.changedSegments(ctx, versions, from)
	}
	prefixes := []string{walPrefix}
	if from != "" {
		prefixes = WALPrefixesFrom(from)
	}
	var list SegmentList
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(r.SmallReads())
	for _, prefix := range prefixes {
		group.Go(func() error { return r.store.walk(ctx, prefix, list.Add) })
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return list.Directories(), nil
}

// changedSegments is Segments for a store with directories. It lists only those that are not in the cache with the same
// version.
func (r *Repository) changedSegments(
	ctx context.Context, versions map[string]directoryVersion, from string,
) (all []SegmentDirectory, err error) {
	stored, _ := r.segments.listings.Load(r.location)
	earlier, _ := stored.(map[string]listedDirectory)
	if from != "" {
		// The first prefix is the segment's own directory.
		from = WALPrefixesFrom(from)[0]
	}
	names := slices.Sorted(maps.Keys(versions))
	listed := make([]listedDirectory, len(names))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(r.SmallReads())
	for i, name := range names {
		if version := versions[name]; version != (directoryVersion{}) && earlier[name].version == version {
			listed[i] = earlier[name]
		} else if name >= from {
			group.Go(func() error {
				var list SegmentList
				if err := r.store.walk(ctx, name, list.Add); err != nil {
					return err
				}
				listed[i] = listedDirectory{version, list.Directories()}
				return nil
			})
		}
	}
	err = group.Wait()
	known := make(map[string]listedDirectory, len(names))
	for i, name := range names {
		if known[name] = listed[i]; name >= from {
			all = append(all, listed[i].found...)
		}
	}
	r.segments.listings.Store(r.location, known) // also after a timeout, so that the next call continues
	if err != nil {
		return nil, err
	}
	return all, nil
}
