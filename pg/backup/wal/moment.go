package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// beganSuffix ends the name of the object that has the time at which a timeline became the cluster's current one. The
// WAL does not have that time: a restore promotes its copy while the cluster still writes on its previous timeline.
const beganSuffix = ".began"

func beganName(t pg.Timeline) string {
	return fmt.Sprintf("%s%08X%s", historyPrefix, uint32(t), beganSuffix)
}

// storeBegan stores the modification time of a history file as the time at which its timeline began, unless the
// repository already has that file. It must precede the upload of the file.
func storeBegan(ctx context.Context, r *cachedRepository, t pg.Timeline, history *os.File) error {
	stored, err := r.List(ctx, historyPrefix)
	isHistory := func(o backup.Object) bool { return path.Base(o.Name) == t.HistoryFileName() }
	if err != nil || slices.ContainsFunc(stored, isHistory) {
		return err
	}
	info, err := history.Stat()
	if err = cmp.Or(err, r.checkOwner(ctx)); err != nil {
		return err
	}
	text := info.ModTime().UTC().Format(time.RFC3339Nano) + "\n"
	_, err = r.Write(ctx, beganName(t), []byte(text), backup.CreateOptions{})
	return err
}

// readBegan returns the zero time if the repository has no authentic time for a timeline.
func readBegan(ctx context.Context, r *backup.Repository, t pg.Timeline) (time.Time, error) {
	text, err := readHistory(ctx, r, beganName(t))
	if errors.Is(err, backup.ErrNotFound) || errors.Is(err, backup.ErrUnauthenticated) {
		return time.Time{}, nil
	}
	if err != nil {
		return time.Time{}, err
	}
	began, err := time.Parse(time.RFC3339Nano, strings.TrimSpace(text))
	if err != nil {
		return began, fmt.Errorf("%s is damaged: %w; delete it", beganName(t), err)
	}
	return began, nil
}

// Moment is a point in the life of a cluster: a position on a timeline if Timeline is set, and otherwise a time.
type Moment struct {
	Time     time.Time
	Timeline pg.Timeline
	LSN      pg.LSN
}

// TimelineAt returns the timeline along which a recovery reaches the data that the cluster had at a moment. abandoned
// is set unless that is the newest timeline. backups are those of the repository. TimelineAt returns an error if the
// repository is unavailable, or an object that the result depends on is unreadable.
//
// A time belongs to the highest timeline that had begun by then, because a cluster never returns to a lower one, and a
// takeover skips the numbers that the old site may still use. The result is the last timeline that continues all
// archived WAL of that one: its last segment, and the commit at which recovery stops, may be only on a successor.
func TimelineAt(
	ctx context.Context, r *backup.Repository, backups []backup.Entry, at Moment,
) (t pg.Timeline, abandoned bool, err error) {
	known, err := readHistories(ctx, r)
	if err != nil {
		return 0, false, fmt.Errorf("find the timeline of the recovery target: %w", err)
	}
	began := func(t pg.Timeline) (time.Time, error) { return readBegan(ctx, r, t) }
	list := func() ([]backup.SegmentDirectory, error) { return r.Segments(ctx, "") }
	t, err = newSearch(known, backups).timelineAt(at, began, list)
	if err != nil {
		return 0, false, fmt.Errorf("find the timeline of the recovery target: %w", err)
	}
	return t, t < known.latest(), nil
}

// timelineAt implements TimelineAt. It calls list only if the moment is not on the newest timeline.
func (s search) timelineAt(at Moment, began beganFunc, list func() ([]backup.SegmentDirectory, error)) (pg.Timeline, error) {
	t := at.Timeline
	if t == 0 {
		var err error
		if t, err = s.currentAt(at.Time, began); err != nil {
			return 0, err
		}
	}
	// The history files of t and of all later timelines, which may continue it, must be readable.
	if err := s.check(t, true); err != nil {
		return 0, err
	}
	if t >= s.latest() {
		return t, nil
	}
	directories, err := list()
	if err != nil {
		return 0, err
	}
	s.addSegments(directories)
	return s.follow(t, at.LSN), nil
}

// search finds a moment in a tree of timelines. It performs no I/O.
type search struct {
	histories
	backups []backup.Entry // only usable and authentic ones
	// ends has the end of each timeline's last backup or complete segment.
	ends map[pg.Timeline]pg.LSN
}

func newSearch(known histories, backups []backup.Entry) search {
	s := search{histories: known, ends: map[pg.Timeline]pg.LSN{}}
	for _, e := range backups {
		if !e.Unauthenticated && e.CheckUsable() == nil && pg.ValidSegmentSize(e.SegmentSize) {
			s.backups, s.ends[e.Timeline] = append(s.backups, e), max(s.ends[e.Timeline], e.StopLSN)
		}
	}
	return s
}

// addSegments extends s.ends to the last segment of each directory whose name is valid for the backups' segment size.
func (s search) addSegments(directories []backup.SegmentDirectory) {
	if len(s.backups) == 0 {
		return // nothing can be recovered
	}
	size := s.backups[0].SegmentSize
	for _, d := range directories {
		for _, segment := range slices.Backward(d.Segments) {
			if f, err := pg.ParseWALFile(d.File(segment)); err == nil && f.Fits(size) {
				s.ends[f.Timeline] = max(s.ends[f.Timeline], f.StartLSN(size)+pg.LSN(size))
				break
			}
		}
	}
}

// beganFunc returns the stored beginning of a timeline, or the zero time.
type beganFunc func(pg.Timeline) (time.Time, error)

// currentAt returns the highest timeline that had begun at a time. The errors are those of began.
func (s search) currentAt(at time.Time, began beganFunc) (pg.Timeline, error) {
	first := pg.Timeline(1)
	// first is the result if no timeline with a known parent had begun.
	if len(s.origins) == 0 { // an adopted cluster may never have archived its history files
		for _, e := range s.backups {
			first = max(first, e.Timeline)
		}
	}
	for _, t := range slices.Backward(slices.Sorted(maps.Keys(s.origins))) {
		if begun, err := s.hadBegun(t, at, began); begun || err != nil {
			return t, err
		}
	}
	return first, nil
}

// hadBegun reports whether a timeline had begun at a time. A timeline without a stored time counts as having begun with
// its parent. A stored time is too late if it is that of a clone's history file, so an earlier backup overrides it.
func (s search) hadBegun(t pg.Timeline, at time.Time, began beganFunc) (bool, error) {
	origin, hasParent := s.origins[t]
	proves := func(e backup.Entry) bool { return e.Timeline == t && !e.Finished.After(at) }
	if !hasParent || slices.ContainsFunc(s.backups, proves) {
		return true, nil
	}
	since, err := began(t)
	if err == nil && since.IsZero() {
		return s.hadBegun(origin.Timeline, at, began)
	}
	return !since.After(at), err
}

// follow returns the timeline with which the most WAL of timeline t can be replayed. A promotion before the position
// least, which may be zero, does not continue t. A promotion that has led to no archived WAL counts as if it had not
// happened, because not even the segment of its switchpoint could be read.
func (s search) follow(t pg.Timeline, least pg.LSN) pg.Timeline {
	for {
		last, hasWAL := s.continuation(t, least)
		// Without WAL of t, the search continues with its parent, unless the caller has named a position on t, or t was
		// not created by a promotion.
		origin := s.origins[t]
		if hasWAL || least != 0 || origin.Reason != pg.ReasonPromotion {
			return last
		}
		t = origin.Timeline
	}
}

// continuation is follow without the return to a parent. hasWAL is false if the archive has no WAL of t or its
// successors, and none of them is the newest timeline.
func (s search) continuation(t pg.Timeline, least pg.LSN) (last pg.Timeline, hasWAL bool) {
	var successors []pg.Timeline
	for child, o := range s.origins {
		// A restore does not continue t, nor does a promotion that has abandoned archived WAL of t.
		if o.Timeline == t && o.Reason == pg.ReasonPromotion && o.LSN >= max(least, s.ends[t]) {
			successors = append(successors, child)
		}
	}
	// Try the latest switchpoint first, because it continues the most WAL of t, and then the higher timeline.
	slices.SortFunc(successors, func(a, b pg.Timeline) int {
		return cmp.Or(cmp.Compare(s.origins[b].LSN, s.origins[a].LSN), cmp.Compare(b, a))
	})
	for _, next := range successors {
		if last, hasWAL := s.continuation(next, least); hasWAL {
			return last, true
		}
	}
	return t, s.ends[t] != 0 || t == s.latest()
}
