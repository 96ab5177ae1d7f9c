package repositories

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// Listed is a backup with the timeline history of its system.
type Listed struct {
	backup.Entry
	History wal.ClusterHistory
}

// list returns the backups of all systems in a repository, oldest first.
func list(ctx context.Context, r *backup.Repository) ([]Listed, error) {
	if _, err := r.Owner(ctx); err != nil { // distinguishes an unmounted repository from an empty one
		return nil, err
	}
	systems, err := r.Systems(ctx)
	if err != nil {
		return nil, err
	}
	var all []Listed
	for _, s := range systems {
		entries, err := s.Backups(ctx)
		if err != nil {
			return nil, err
		}
		history := HistoryOf(ctx, s)
		for _, e := range entries {
			e.SystemID = s.SystemID() // a damaged entry has no system ID, and an unauthenticated entry could claim any
			all = append(all, Listed{e, history})
		}
	}
	slices.SortStableFunc(all, func(a, b Listed) int { return a.Started.Compare(b.Started) })
	return all, nil
}

// CatalogOf lists the backups of all systems in a repository for the cluster state. It returns an error if they cannot
// be listed.
func CatalogOf(ctx context.Context, r *backup.Repository) (*state.Catalog, error) {
	entries, err := list(ctx, r)
	if err != nil {
		return nil, err
	}
	c := &state.Catalog{At: time.Now().UTC(), Backups: []state.CatalogBackup{}}
	for _, e := range limitUnauthenticated(entries) {
		c.Backups = append(c.Backups, CatalogEntry(e.Entry, e.History))
	}
	return c, nil
}

// maxUnauthenticated limits the unauthenticated backups in the cluster state. An attacker could create any number.
const maxUnauthenticated = 100

// limitUnauthenticated drops all but the newest maxUnauthenticated unauthenticated backups.
func limitUnauthenticated(entries []Listed) []Listed {
	unauthenticated := 0
	for _, e := range entries {
		if e.Unauthenticated {
			unauthenticated++
		}
	}
	return slices.DeleteFunc(entries, func(e Listed) bool {
		if !e.Unauthenticated {
			return false
		}
		unauthenticated--
		return unauthenticated >= maxUnauthenticated
	})
}

// CatalogEntry converts a backup to its entry in the cluster state.
func CatalogEntry(e backup.Entry, history wal.ClusterHistory) state.CatalogBackup {
	c := state.CatalogBackup{
		ID: e.ID, Name: e.Name, Node: e.Node, Started: e.Started, Finished: e.Finished, Timeline: e.Timeline,
		StartLSN: e.StartLSN, StopLSN: e.StopLSN, Size: pg.Bytes(e.Size), Stored: pg.Bytes(e.Stored),
		Invalid: cmp.Or(e.Damaged, e.RestoreError()), DatabaseDamage: e.DatabaseError(),
		OnAbandonedTimeline: isAbandoned(e, history), Unauthenticated: e.Unauthenticated,
		SystemID: e.SystemID, Major: e.Version, KeepUntil: e.Retention.KeepUntil, Standalone: e.Retention.Standalone,
		Added: pg.Bytes(e.Added), Method: string(e.Method), UnsupportedFormat: e.UnsupportedFormat,
	}
	if v := e.Verification; v != nil && v.OK {
		c.VerifiedAt = v.At
		c.FetchRate = perSecond(c.Size, v.FetchTime)
		if v.RestoredLSN >= e.StartLSN+minMeasuredWAL {
			c.ReplayRate = perSecond(pg.Bytes(v.RestoredLSN-e.StartLSN), v.ReplayTime)
		}
	}
	return c
}

// minMeasuredWAL is the number of bytes below which the time of a recovery is mostly that of the server's start.
const minMeasuredWAL = 64 << 20

// perSecond returns zero if the time is unknown.
func perSecond(size pg.Bytes, took time.Duration) pg.Bytes {
	if took <= 0 {
		return 0
	}
	return pg.Bytes(float64(size) / took.Seconds())
}

// HistoryOf returns the cluster's timeline history as stored in a repository. If the history cannot be read, it returns
// an empty one, because the backups can be used without it.
func HistoryOf(ctx context.Context, r *backup.Repository) wal.ClusterHistory {
	// Zero selects the latest timeline in the repository.
	history, err := wal.ReadClusterHistory(ctx, r, 0)
	if err != nil {
		return wal.ClusterHistory{}
	}
	return history
}
