package gitsync

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// State is the relation between a cluster and its Git source.
type State string

const (
	Synced           State = "synced"            // the head is applied on all nodes
	OutOfSync        State = "out_of_sync"       // a rollout is in progress, or an override is in effect
	AwaitingApproval State = "awaiting_approval" // the head needs ramctrl source approve
	AwaitingWindow   State = "awaiting_window"   // the remaining steps wait for a maintenance window
	StateSuspended   State = "suspended"         // new commits are not applied
	Failed           State = "failed"            // the head cannot be applied, or its rollout has stopped
	Unreachable      State = "unreachable"       // the latest fetch has failed
)

// States returns all states.
func States() []State {
	return []State{Synced, OutOfSync, AwaitingApproval, AwaitingWindow, StateSuspended, Failed, Unreachable}
}

// Status describes the Git source of a cluster.
type Status struct {
	State State `json:"state"`
	// Reason explains every state but synced.
	Reason string `json:"reason,omitempty"`
	URL    string `json:"url"`
	// Ref is the branch or the range of tags, such as "branch main".
	Ref  string `json:"ref"`
	Path string `json:"path"`
	// Commit is the ID of the applied commit, and Head that of the last one that was fetched. Both are empty before the
	// first one.
	Commit string `json:"commit"`
	Head   string `json:"head"`
	// CommitInfo and HeadInfo have the author, subject and signer of these commits.
	CommitInfo state.Commit `json:"commit_info,omitzero"`
	HeadInfo   state.Commit `json:"head_info,omitzero"`
	// Effects are the effects for which the head awaits approval.
	Effects []string `json:"effects,omitempty"`
	// Override is the manual change that replaces the spec of the applied commit.
	Override   *state.Override   `json:"override,omitempty"`
	Suspension *state.Suspension `json:"suspension,omitempty"`
	// FetchedAt is the time of this leader's last successful fetch. Fetching is set from the request for a fetch until its
	// result has been processed.
	FetchedAt time.Time `json:"fetched_at,omitzero"`
	Fetching  bool      `json:"fetching,omitempty"`
}

// StatusOf returns the status of the source, or nil if rules is nil. The argument rules is the result of Rules, and
// plan is the plan for the current revision.
func StatusOf(rec *state.Record, rules *spec.Source, plan planner.Plan, now time.Time) *Status {
	if rules == nil {
		return nil
	}
	src := rec.Source
	s := &Status{
		URL: rules.URL, Ref: rules.Ref(), Path: rules.Path, Effects: src.Unapproved,
		Commit: src.Applied.ID, CommitInfo: src.Applied, Head: src.Head.ID, HeadInfo: src.Head,
	}
	if o := src.Override; o != nil {
		// The copy omits the digest, which is internal.
		s.Override = &state.Override{By: o.By, At: o.At, Revision: o.Revision}
	}
	if Suspended(rec, now) {
		s.Suspension = src.Suspension
	}
	s.State, s.Reason = headState(rec, now)
	if s.State == "" {
		s.State, s.Reason = rolloutState(rec, plan)
	}
	return s
}

// headState returns the state that prevents the head from being applied, and its reason. Both are empty if there is
// none.
func headState(rec *state.Record, now time.Time) (State, string) {
	s := rec.Source
	switch {
	case Suspended(rec, now):
		reason := fmt.Sprintf("suspended by %s at %s", s.Suspension.By, stamp(s.Suspension.At))
		if !s.Suspension.Until.IsZero() {
			reason += " until " + stamp(s.Suspension.Until)
		}
		if s.Suspension.Reason != "" {
			reason += " (" + s.Suspension.Reason + ")"
		}
		return StateSuspended, reason + "; ramctrl source resume ends it"
	case s.FetchError != nil && s.FetchError.Unreachable:
		return Unreachable, fmt.Sprintf("fetches have failed since %s: %s", stamp(s.FetchError.Since), s.FetchError.Message)
	case s.FetchError != nil:
		return Failed, s.FetchError.Message
	case s.Rejection != "":
		return Failed, fmt.Sprintf("commit %s is rejected: %s", s.Head.Short(), s.Rejection)
	case len(s.Unapproved) > 0:
		return AwaitingApproval, fmt.Sprintf("commit %s %s; to apply it: ramctrl source approve %[1]s",
			s.Head.Short(), approval.Join(s.Unapproved))
	}
	return "", ""
}

// rolloutState returns the state of the applied commit's rollout, and its reason.
func rolloutState(rec *state.Record, plan planner.Plan) (State, string) {
	s := rec.Source
	switch {
	case s.Override != nil:
		return OutOfSync, fmt.Sprintf("overridden by %s at %s with revision %d; commit that change (ramctrl spec pull SPEC), "+
			"or undo it with ramctrl source resume", s.Override.By, stamp(s.Override.At), s.Override.Revision)
	case s.Failed != nil && s.Failed.Digest == s.HeadDigest:
		// A failure is current only while the head has the spec that failed.
		return Failed, fmt.Sprintf("commit %s has failed: %s", state.ShortID(s.Failed.Commit), s.Failed.Reason)
	case s.Head.ID == "":
		return OutOfSync, "no commit has been fetched yet"
	case rec.Spec == nil || s.Head.ID != s.Applied.ID || rec.Spec.Digest() != s.Digest:
		if rec.Pause != nil {
			return OutOfSync, fmt.Sprintf("commit %s is applied after ramctrl resume", s.Head.Short())
		}
		return OutOfSync, fmt.Sprintf("commit %s is about to be applied", s.Head.Short())
	case !s.RollingOut:
		return Synced, ""
	case len(plan.Blocked) > 0:
		return OutOfSync, fmt.Sprintf("the rollout of commit %s is blocked: %s", s.Applied.Short(), plan.Blocked[0].Reason)
	case plan.AwaitsWindow():
		return AwaitingWindow, fmt.Sprintf("the remaining steps of commit %s wait for %s", s.Applied.Short(), plan.Window)
	}
	return OutOfSync, fmt.Sprintf("commit %s is being rolled out", s.Applied.Short())
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// CommitStatus is the outcome of one commit in a cluster.
type CommitStatus struct {
	Commit string `json:"commit"`
	// State is "success" once the commit or a descendant is applied on all nodes, "failure" if the commit or the head that
	// contains it is rejected or has failed, and "pending" otherwise, also for a commit that has not been fetched.
	State  state.CommitState `json:"state"`
	Reason string            `json:"reason,omitempty"`
	// Revision is the current revision of the cluster.
	Revision uint64 `json:"revision"`
}

// Ancestry locates a commit in the history of the source. A commit is its own ancestor.
type Ancestry struct{ OfApplied, OfHead bool }

// CommitStatusOf returns the outcome of a commit, given by its ID or a prefix. The argument plan is the plan for the
// current revision.
func CommitStatusOf(rec *state.Record, commit string, in Ancestry, plan planner.Plan, now time.Time) CommitStatus {
	source := rec.Source
	status := CommitStatus{Commit: commit, State: state.CommitPending, Revision: rec.Revision}
	head, headReason := headState(rec, now)
	rollout, rolloutReason := rolloutState(rec, plan)
	last := lastOutcome(rec, commit)

	specIsFromSource := rec.Spec != nil && rec.Spec.Digest() == source.Digest
	applied := in.OfApplied && specIsFromSource
	// A commit that has succeeded stays successful during the rollout of a later one.
	rolledOut := !source.RollingOut || last.CommitState == state.CommitSuccess
	rolloutFailed := source.Failed != nil && source.Failed.Digest == source.Digest
	unapplied := in.OfHead && !in.OfApplied
	switch {
	case last.CommitState == state.CommitFailure && !HasPrefix(source.Head.ID, commit):
		// The failure stands even if a commit that reverts this one is applied.
		status.State = state.CommitFailure
		status.Reason = last.Message + ": " + last.Reason
	case applied && rolledOut:
		status.State = state.CommitSuccess
	case applied && rolloutFailed:
		status.State = state.CommitFailure
		status.Reason = source.Failed.Reason
	case applied && rollout != Failed:
		status.Reason = rolloutReason
	case unapplied && source.Rejection != "":
		status.State = state.CommitFailure
		status.Reason = fmt.Sprintf("commit %s is rejected: %s", source.Head.Short(), source.Rejection)
	case head != "" && (in.OfHead || source.FetchError != nil):
		// The commit waits with the head, or may be among those that cannot be fetched.
		status.Reason = headReason
	case in.OfHead || in.OfApplied:
		status.Reason = rolloutReason
	default:
		status.Reason = "the commit has not been fetched"
	}
	return status
}

// lastOutcome returns the latest event that has a status for the commit, or the zero Event.
func lastOutcome(rec *state.Record, commit string) state.Event {
	for _, e := range slices.Backward(rec.Events) {
		if HasPrefix(e.Commit, commit) {
			return e
		}
	}
	return state.Event{}
}
