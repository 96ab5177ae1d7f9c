package gitsync

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// Suspended reports whether the source is suspended at the given time.
func Suspended(rec *state.Record, now time.Time) bool {
	s := rec.Source.Suspension
	return s != nil && (s.Until.IsZero() || now.Before(s.Until))
}

// Suspend returns the update that suspends the source, or replaces its suspension. A rollout in progress continues.
func Suspend(rec *state.Record, s state.Suspension) *state.UpdateSource {
	u := newUpdate(rec)
	u.Source.Suspension = &s
	message := "the Git source was suspended by " + s.By
	if !s.Until.IsZero() {
		message += " until " + s.Until.UTC().Format(time.RFC3339)
	}
	u.event(state.Warning, message, s.Reason)
	return u.command()
}

// Resume returns the update that ends a suspension and an override, or nil if there is neither. The spec of the source is
// then applied under the usual rules, so undoing an override may need approval.
func Resume(rec *state.Record, by string) *state.UpdateSource {
	u := newUpdate(rec)
	u.Source.Suspension, u.Source.Override = nil, nil
	u.event(state.Info, "the Git source was resumed by "+by, "")
	return u.command()
}

// Retry returns the update that permits a failed commit to be tried again, or nil if there is none.
func Retry(rec *state.Record, by string) *state.UpdateSource {
	u := newUpdate(rec)
	if failed := u.Source.Failed; failed != nil {
		u.Source.Failed, u.Source.Rejection = nil, ""
		u.event(state.Info, "commit "+state.ShortID(failed.Commit)+" is tried again", "requested by "+by)
	}
	return u.command()
}

// Track returns the update for an expired suspension or for the progress of a rollout, or nil if there is none. It
// needs no fetch, so it works while the remote is unreachable. Call it only after every member has had time to report.
//
// A rollout fails when PostgreSQL does not start with the new settings on a node. That node's agent has then reverted
// to the last working settings, and the planner blocks all later restarts. It also fails when the primary cannot apply a
// declared object, and retrying cannot change that. The revision is not rolled back, because undoing its other changes
// could destroy data. A newer commit clears the failure, as does convergence after a repair.
func Track(rec *state.Record, obs state.Observed, now time.Time) *state.UpdateSource {
	u := newUpdate(rec)
	s := &u.Source
	if s.Suspension != nil && !Suspended(rec, now) {
		s.Suspension = nil
		u.event(state.Info, "the suspension of the Git source has expired", "")
	}
	// There is no rollout to track, or an operator has replaced the commit's spec.
	if !s.RollingOut || rec.Spec.Digest() != s.Digest {
		return u.command()
	}
	plan := planner.Diff(rec.Spec, rec, obs)
	failure := slices.IndexFunc(plan.Blocked, func(o planner.Blocker) bool {
		// Neither ends without an operator: the change is impossible, or concerns a database that was in use.
		if o.Code == state.CodeUnsupportedChange || o.Code == state.CodeChangeHeld {
			return true
		}
		// An older report concerns the settings of the previous commit.
		return o.StartFails && obs.Nodes[o.Node].Report.HasWritten(rec.Assignments[o.Node])
	})
	idle := rec.Run == nil && rec.Failover == nil
	converged := len(plan.Steps) == 0 && len(plan.Blocked) == 0
	switch {
	case failure >= 0 && s.Failed == nil:
		s.Failed = &state.FailedCommit{Commit: s.Applied.ID, Digest: s.Digest, Reason: plan.Blocked[failure].Reason}
		u.commitEvent(s.Applied, state.CommitFailure, state.Failure, "has failed; its rollout has stopped", s.Failed.Reason)
	case idle && converged:
		s.RollingOut = false
		if s.Failed != nil && s.Failed.Digest == s.Digest {
			s.Failed = nil
		}
		u.commitEvent(s.Applied, state.CommitSuccess, state.Info, "is applied on all nodes", "")
	}
	return u.command()
}
