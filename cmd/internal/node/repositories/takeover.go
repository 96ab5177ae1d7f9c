package repositories

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// inherit makes heir the owner of a repository that belongs to a Raft group which a takeover has superseded. That group
// can then neither write nor prune. Its WAL after the takeover remains, on timelines that the cluster has abandoned.
// inherit returns an error that wraps wal.ErrDiverged if the group has used more timelines than were left to it.
func (s Set) inherit(ctx context.Context, repository *backup.Repository, heir backup.Owner) error {
	groups := s.Record().Superseded
	if len(groups) == 0 {
		return nil
	}
	holder, err := repository.Owner(ctx)
	if err != nil && !errors.Is(err, backup.ErrNotFound) {
		return err
	}
	i := slices.IndexFunc(groups, func(g state.SupersededGroup) bool { return g.ClusterID == holder.ClusterID })
	if i < 0 {
		return nil
	}
	next, err := wal.NextTimeline(ctx, repository)
	if err != nil {
		return err
	}
	if used := next - 1; used > groups[i].LastTimeline {
		return fmt.Errorf("%w: the old site has archived timeline %d, although the takeover left it only those up to %d: "+
			"configure another repository", wal.ErrDiverged, used, groups[i].LastTimeline)
	}
	if err := claimSuccession(ctx, repository, groups[i:], heir.ClusterID); err != nil {
		return err
	}
	return repository.TransferOwnership(ctx, heir)
}

// claimSuccession records that each of the groups was succeeded by the next, and the last one by heir. It returns
// backup.ErrForeign if another takeover came first. A transfer alone is not atomic, so both would write for a moment.
func claimSuccession(ctx context.Context, repository *backup.Repository, groups []state.SupersededGroup, heir string) error {
	for i, g := range groups {
		next := heir
		if i+1 < len(groups) {
			next = groups[i+1].ClusterID
		}
		successor, err := repository.ProposeSuccessor(ctx, g.ClusterID, next)
		if err != nil {
			return err
		}
		if successor != next {
			return fmt.Errorf("%w: another site has taken it over: run ramctrl backup claim once that site has stopped, "+
				"or configure another repository", backup.ErrForeign)
		}
	}
	return nil
}
