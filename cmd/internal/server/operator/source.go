package operator

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

// SourceService controls synchronization with the Git source.
type SourceService struct {
	store     statestore.Store
	leader    Observer
	gitSource GitSource
	hosts     *hostChecker
}

// GitSource is the loop that follows the spec's Git source on the leader.
type GitSource interface {
	// Status returns the status of the source, or nil if the cluster follows none. plan is the plan for the current
	// revision.
	Status(rec *state.Record, plan planner.Plan) *gitsync.Status
	// Head returns the spec of the head commit; nil if there is no valid one.
	Head() *spec.Cluster
	// Sync requests a fetch and returns immediately.
	Sync()
	Ancestry(ctx context.Context, s state.Source, commit string) gitsync.Ancestry
	// TryFetch returns an error for an operator if a source cannot be fetched.
	TryFetch(ctx context.Context, s spec.Source) error
}

var errNoSource = api.Errorf(http.StatusConflict,
	`the cluster follows no Git source: add a source "git" block to its spec and apply it`)

// sourceStatus describes the source; nil if the cluster follows none.
func sourceStatus(source GitSource, rec *state.Record, plan planner.Plan) *gitsync.Status {
	if source == nil {
		return nil
	}
	return source.Status(rec, plan)
}

// currentPlan returns the plan for the current revision; an empty one if there is none.
func currentPlan(rec *state.Record, obs state.Observed) planner.Plan {
	if rec.Spec == nil {
		return planner.Plan{}
	}
	return planner.Diff(rec.Spec, rec, obs)
}

// Source implements api.SourceService.
func (s *SourceService) Source(ctx context.Context) (api.SourceResponse, error) {
	rec, obs := s.store.Record(), s.leader.Observed()
	source := sourceStatus(s.gitSource, rec, currentPlan(rec, obs))
	if source == nil {
		return api.SourceResponse{}, errNoSource
	}
	head := s.gitSource.Head()
	// An approver must see the SQL and the objects that it affects, which only the hosts can determine.
	awaitsApproval := head != nil && len(source.Effects) > 0 && head.Digest() == rec.Source.HeadDigest
	if awaitsApproval && api.HolderIn(ctx).Role.Includes(access.Admin) {
		obs.HostChecks = s.hosts.checkUnapproved(ctx, head)
	}
	return api.SourceResponse{Source: *source, Pending: pendingPlan(head, rec, obs)}, nil
}

// pendingPlan returns the plan that leads to the spec of the head commit, or nil if head is nil or the current spec.
func pendingPlan(head *spec.Cluster, rec *state.Record, obs state.Observed) *planner.Plan {
	if head == nil {
		return nil
	}
	if rec.Spec != nil && rec.Spec.Digest() == head.Digest() {
		return nil
	}
	plan := planner.Diff(head, rec, obs)
	plan.Spec = head.PublicDigest()
	return &plan
}

// CommitStatus implements api.SourceService.
func (s *SourceService) CommitStatus(ctx context.Context, commit string) (gitsync.CommitStatus, error) {
	if !gitsync.ValidID(commit) {
		return gitsync.CommitStatus{}, api.Errorf(http.StatusBadRequest,
			"%q is not a commit ID: use at least seven hexadecimal digits", commit)
	}
	rec := s.store.Record()
	plan := currentPlan(rec, s.leader.Observed())
	if sourceStatus(s.gitSource, rec, plan) == nil {
		return gitsync.CommitStatus{}, errNoSource
	}
	return gitsync.CommitStatusOf(rec, commit, s.gitSource.Ancestry(ctx, rec.Source, commit), plan, time.Now()), nil
}

// updateSource proposes the update that decide returns, if any, and then requests a fetch. It calls decide again if the
// state of the source has changed in between.
func (s *SourceService) updateSource(
	ctx context.Context, by string, decide func(*state.Record) (*state.UpdateSource, error),
) error {
	for {
		rec := s.store.Record()
		// Only the existence of a source matters here, so no plan is needed.
		if sourceStatus(s.gitSource, rec, planner.Plan{}) == nil {
			return errNoSource
		}
		update, err := decide(rec)
		if update != nil {
			err = s.store.Propose(ctx, state.Command{At: time.Now().UTC(), By: by, UpdateSource: update})
		}
		if errors.Is(err, state.ErrStale) {
			continue
		}
		if err != nil {
			return err
		}
		s.gitSource.Sync()
		return nil
	}
}

// SyncSource implements api.SourceService.
func (s *SourceService) SyncSource(ctx context.Context, r api.SyncSourceRequest) error {
	return s.updateSource(ctx, r.By, func(rec *state.Record) (*state.UpdateSource, error) {
		if !r.Retry {
			return nil, nil
		}
		return gitsync.Retry(rec, r.By), nil
	})
}

// SuspendSource implements api.SourceService.
func (s *SourceService) SuspendSource(ctx context.Context, r api.SuspendSourceRequest) error {
	if r.For < 0 {
		return api.Errorf(http.StatusBadRequest, "for: the duration must not be negative")
	}
	suspension := state.Suspension{By: r.By, At: time.Now().UTC(), Reason: r.Reason}
	if r.For > 0 {
		suspension.Until = suspension.At.Add(r.For.Std())
	}
	return s.updateSource(ctx, r.By, func(rec *state.Record) (*state.UpdateSource, error) { return gitsync.Suspend(rec, suspension), nil })
}

// ResumeSource implements api.SourceService.
func (s *SourceService) ResumeSource(ctx context.Context, r api.ResumeSourceRequest) error {
	return s.updateSource(ctx, r.By, func(rec *state.Record) (*state.UpdateSource, error) {
		if o := rec.Source.Override; o != nil && !api.HolderIn(ctx).Role.Includes(access.Admin) {
			return nil, api.Errorf(http.StatusForbidden, "this would undo revision %d of %s, which needs a token with the role %s",
				o.Revision, o.By, access.Admin)
		}
		return gitsync.Resume(rec, r.By), nil
	})
}

// ApproveCommit implements api.SourceService.
func (s *SourceService) ApproveCommit(ctx context.Context, r api.ApproveCommitRequest) error {
	return s.updateSource(ctx, r.By, func(rec *state.Record) (*state.UpdateSource, error) {
		update, err := gitsync.Approve(rec, r.Commit, r.Effects, r.By)
		if err != nil {
			return nil, conflict(err)
		}
		return update, nil
	})
}

// overrideWarning returns the warning for applying a spec that overrides the Git source. It returns "" if the cluster
// follows no Git source, or if desired equals the current spec or the spec of the head commit.
func overrideWarning(rec *state.Record, desired *spec.Cluster) string {
	if rec.Spec == nil || rec.Spec.Source == nil {
		return ""
	}
	switch digest := desired.Digest(); {
	case digest == rec.Spec.Digest(), digest == rec.Source.HeadDigest:
		return ""
	case desired.Source == nil:
		return fmt.Sprintf("this spec has no source block, so the cluster stops following %s", rec.Spec.Source.URL)
	}
	return fmt.Sprintf("the cluster follows %s, and this change overrides it until ramctrl source resume or the next commit "+
		"that changes the spec; to keep it, run ramctrl spec pull %s at the root of a checkout and commit the result",
		rec.Spec.Source.URL, rec.Spec.Source.Path)
}
