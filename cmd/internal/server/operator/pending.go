package operator

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

const uncheckedPlan = "This plan was made without checking the hosts, which requires the role admin. " +
	"An admin may see other effects, because the checks show which clients and objects are affected."

// Pending implements api.PageService.
func (s *PageService) Pending(ctx context.Context) (api.PendingChange, error) {
	rec, obs := s.store.Record(), s.leader.Observed()
	change, desired := s.findPending(rec, currentPlan(rec, obs))
	change.Reasons = approval.Reasons(change.Reasons)
	if desired == nil {
		return change, nil
	}
	isAdmin := api.HolderIn(ctx).Role.Includes(access.Admin)
	effects := rec.Source.Unapproved
	awaitsApproval := change.Kind == api.PendingCommit && len(effects) > 0
	switch {
	case awaitsApproval && !isAdmin:
		change.Caveat = uncheckedPlan
	case awaitsApproval:
		// An approver must see the SQL and the objects that it affects, which only the hosts can determine.
		obs.HostChecks = s.hosts.checkUnapproved(ctx, desired)
		// The commit, its spec and its effects are all from rec, whatever the leader has fetched in the meantime.
		change.Approval = &api.ApproveCommitRequest{Commit: change.Commit.ID, Effects: effects}
	}
	plan := planner.Diff(desired, rec, obs)
	plan.Spec = desired.PublicDigest()
	change.Plan, change.Summary = &plan, render.PlanTotals(plan)
	return change, nil
}

// findPending returns the next change without its plan, and its spec. current is the plan for the current revision. The
// spec is nil if nothing is pending, or if the leader does not have the spec of the pending commit.
func (s *PageService) findPending(rec *state.Record, current planner.Plan) (api.PendingChange, *spec.Cluster) {
	if source := sourceStatus(s.gitSource, rec, current); source != nil && source.Head != "" {
		head := s.gitSource.Head()
		if head != nil && head.Digest() != rec.Source.HeadDigest {
			// A fetch has found a commit that rec does not have yet. Its spec must not appear under the previous commit.
			head = nil
		}
		// An override leaves the head applied, but replaces its spec.
		if source.Head != source.Commit || rec.Spec == nil || rec.Spec.Digest() != rec.Source.HeadDigest {
			return render.PendingCommit(*source), head
		}
	}
	switch {
	case rec.PendingSpec != nil:
		return render.PendingFile(*rec.PendingSpec), rec.PendingSpec.Spec
	case rec.Spec == nil && s.startSpec != nil:
		return render.PendingSteps(rec, current), s.startSpec
	case rec.Run == nil && rec.Failover == nil && len(current.Steps) > 0:
		return render.PendingSteps(rec, current), rec.Spec
	}
	return api.PendingChange{Reasons: []string{}}, nil
}

// pendingKey returns api.Overview.Pending.
func (s *PageService) pendingKey(rec *state.Record, current planner.Plan) string {
	change, desired := s.findPending(rec, current)
	if change.Kind == "" {
		return ""
	}
	digest := ""
	if desired != nil {
		digest = desired.PublicDigest()
	}
	// The base of the current plan stands for the state of the nodes, on which the steps of the pending plan depend.
	sum := sha256.Sum256(fmt.Append(nil, change, digest, current.Base))
	return fmt.Sprintf("%x", sum[:8])
}

// latestRollout returns the run in progress, or else the last one. It returns nil if there has been none.
func (s *PageService) latestRollout(rec *state.Record, current planner.Plan) *api.Rollout {
	if rec.Run != nil {
		return render.Rollout(progressOf(s.leader, rec, *rec.Run, time.Now()))
	}
	if len(rec.Runs) == 0 {
		return nil
	}
	last := rec.Runs[len(rec.Runs)-1]
	return render.Rollout(api.RunResponse{
		Run: last, Elapsed: last.Finished.Sub(last.Started), StepElapsed: stepTimes(last, last.Finished),
		Blocked: current.Blocked,
	})
}
