package repositories

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// inherit makes heir the owner of a repository that belongs to a Raft group which a takeover has superseded. That group
// can then neither write nor prune. Its WAL after the takeover remains, on timelines that the cluster has abandoned.
// inherit first publishes the takeover there, so that the group stops even if it cannot reach the new site. It
// returns an error that wraps wal.ErrDiverged if the group has used more timelines than were left to it.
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
	if err == nil && holder.ClusterID != heir.ClusterID {
		if err := s.publish(ctx, repository, heir); err != nil {
			return err
		}
	}
	if i < 0 {
		// The repository has no owner, or one that was not superseded. The caller's claim handles those cases.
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

// publish leaves the marks of this group's takeovers in a repository that has its data. The owner may be a superseded
// group or a rival.
func (s Set) publish(ctx context.Context, repository *backup.Repository, heir backup.Owner) error {
	if related, err := repository.HasSystem(ctx, heir.SystemID); !related {
		return err
	}
	return repository.PublishTakeover(ctx, heir.ClusterID, s.Record().SupersededMarks())
}

// TakeoverMarks returns the marks that takeovers have left in a repository; see state.Record.FencingMarkIn. After an
// error, it returns those that it could read.
func TakeoverMarks(ctx context.Context, block spec.Repository) ([]string, error) {
	repository, err := backup.Open(ctx, ConfigOf(block))
	if err != nil {
		return nil, err
	}
	defer repository.Close()
	return repository.TakeoverMarks(ctx)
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
