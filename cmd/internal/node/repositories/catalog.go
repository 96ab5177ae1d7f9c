package repositories

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// CatalogOf lists the backups of a repository for the cluster state. It returns an error if they cannot be listed.
func CatalogOf(ctx context.Context, r *backup.Repository) (*state.Catalog, error) {
	entries, err := r.Backups(ctx)
	if err != nil {
		return nil, err
	}
	history := HistoryOf(ctx, r)
	c := &state.Catalog{At: time.Now().UTC(), Backups: []state.CatalogBackup{}}
	for _, e := range limitUnauthenticated(entries) {
		c.Backups = append(c.Backups, CatalogEntry(e, history))
	}
	return c, nil
}

// maxUnauthenticated limits the unauthenticated backups in the cluster state. An attacker could create any number.
const maxUnauthenticated = 100

// limitUnauthenticated drops all but the newest maxUnauthenticated unauthenticated backups.
func limitUnauthenticated(entries []backup.Entry) []backup.Entry {
	unauthenticated := 0
	for _, e := range entries {
		if e.Unauthenticated {
			unauthenticated++
		}
	}
	return slices.DeleteFunc(entries, func(e backup.Entry) bool {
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
		StartLSN: e.StartLSN, StopLSN: e.StopLSN, Size: pg.Bytes(e.Size), Stored: pg.Bytes(e.Stored), Invalid: e.Damaged,
		OnAbandonedTimeline: isAbandoned(e, history), Unauthenticated: e.Unauthenticated,
	}
	switch {
	case e.Verification == nil:
	case e.Verification.OK:
		c.VerifiedAt = e.Verification.At
	case c.Invalid == "":
		c.Invalid = e.Verification.Error
	}
	return c
}

// HistoryOf returns the timeline history of the cluster, as far as its repository has it. If the
// history cannot be read, it is empty: the backups can be used without it.
func HistoryOf(ctx context.Context, r *backup.Repository) wal.ClusterHistory {
	history, err := wal.ReadClusterHistory(ctx, r, 0)
	if err != nil {
		return wal.ClusterHistory{}
	}
	return history
}
