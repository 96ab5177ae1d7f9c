package wal

import (
	"cmp"
	"context"
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// maxHistorySize limits the size of a timeline history file in bytes. PostgreSQL adds about a hundred bytes per
// promotion.
const maxHistorySize = 1 << 20

// ClusterHistory is a cluster's timeline history. It distinguishes the WAL that belongs to the cluster from WAL
// abandoned by a promotion or a restore. The zero value is an unknown history.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html#BACKUP-TIMELINES.
type ClusterHistory struct {
	history pg.TimelineHistory
	// superseded is set if the cluster has also left the history's last timeline, so that later timelines are not part of
	// this history.
	superseded bool
}

// ParseClusterHistory parses the history file of timeline t, and returns an error if it is malformed. The known result
// is false if the file has no entries; such a file only reserves the timeline ID.
func ParseClusterHistory(t pg.Timeline, text string) (c ClusterHistory, known bool, err error) {
	h, err := pg.ParseTimelineHistory(t, text)
	return ClusterHistory{history: h}, err == nil && len(h.Ancestors) > 0, err
}

// IsAbandoned reports whether a WAL segment contains WAL that the cluster has abandoned. The size argument is the
// segment size in bytes. A standby that replays such a segment before it discovers the later timeline can no longer
// follow that timeline. IsAbandoned reports false for other kinds of files and for timelines beyond the history.
func (c ClusterHistory) IsAbandoned(file string, size int64) bool {
	f, err := pg.ParseWALFile(file)
	ofEarlierTimeline := err == nil && f.Kind == pg.WALSegment && f.Timeline < c.history.Timeline
	if !ofEarlierTimeline || !pg.ValidSegmentSize(size) {
		return false
	}
	return !c.history.Contains(f.Timeline, f.StartLSN(size)+pg.LSN(size))
}

// ReadClusterHistory reads the cluster's timeline history from a repository. If t is zero, it returns the history of
// the latest timeline that has a history file, or the zero value if there is none. Otherwise it returns the history of
// timeline t, and assumes that the cluster has since switched away from t. It returns an error if the repository is
// unavailable or a relevant history file is unreadable.
func ReadClusterHistory(ctx context.Context, r *backup.Repository, t pg.Timeline) (ClusterHistory, error) {
	known, err := readHistories(ctx, r)
	if err != nil {
		return ClusterHistory{}, fmt.Errorf("timelines of the repository: %w", err)
	}
	history, err := known.clusterHistory(t)
	if err != nil {
		return ClusterHistory{}, fmt.Errorf("timelines of the repository: %w", err)
	}
	return history, nil
}

// clusterHistory implements ReadClusterHistory.
func (h histories) clusterHistory(t pg.Timeline) (ClusterHistory, error) {
	latest := cmp.Or(t, h.latest())
	// If t is zero, an unreadable file of a later timeline is an error too, because that may be the real latest one.
	if err := h.check(latest, t == 0); err != nil {
		return ClusterHistory{}, err
	}
	return ClusterHistory{history: h.of(latest), superseded: t != 0}, nil
}

// Timeline returns the last timeline of the history, or zero if the history is unknown.
func (c ClusterHistory) Timeline() pg.Timeline { return c.history.Timeline }

// ReachableFrom reports whether a server at the given position on timeline t can recover to the end of the history. If
// t is later than the history's last timeline, ReachableFrom reports true unless the history is superseded, that is,
// unless the cluster has switched away from that last timeline.
func (c ClusterHistory) ReachableFrom(t pg.Timeline, at pg.LSN) bool {
	if t > c.history.Timeline {
		return !c.superseded
	}
	return c.history.Contains(t, at)
}
