// Package gitsync decides how a cluster follows its Git source: whether the fetched commit is applied, rejected or held
// for approval, and when its rollout has completed or failed. All functions are pure. They return a state.UpdateSource
// for the leader to propose, which is rejected if the source's state or the spec has changed since.
//
// The rules, in the order in which Decide applies them:
//
//  1. Nothing is applied while the source is suspended or the cluster is paused.
//  2. A commit with a bad signature or an invalid spec is rejected.
//  3. An override lasts until a commit changes the spec.
//  4. A spec with which PostgreSQL did not start is not tried again.
//  5. A commit whose spec cannot be accepted is rejected, and checked again after the next fetch.
//  6. Rewritten history, and the effects that approval.Review finds, need an approval of that commit. A commit that
//     waits only because of circumstances is applied when they have ended.
//
// Only the head of the branch is considered, so a newer commit supersedes one that waits or has failed. All rules come
// from the current revision, never from the commit.
//
// The rules are the source block of the current revision (Rules), which determines what is fetched and how it is
// verified. A candidate is a fetched commit with the result of its inspection. The head is the last commit that was
// fetched, and the applied commit is the last one that was accepted. Source.HeadDigest and Source.Digest identify their
// specs. A rollout lasts from the acceptance until the cluster has converged. An override is a spec that an operator
// has applied in place of the source's.
package gitsync

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Rules returns the source block that applies to the next commit, or nil if the cluster follows no source. Before the
// first revision it returns bootstrap, which comes from the flags of ramd start and may be nil.
func Rules(rec *state.Record, bootstrap *spec.Source) *spec.Source {
	switch {
	case rec.Spec == nil:
		return bootstrap
	case rec.Releasing():
		// The servers are leaving ram's management.
		return nil
	}
	return rec.Spec.Source
}

// Candidate is a fetched commit with the result of its inspection.
type Candidate struct {
	Commit state.Commit
	// Base is the ID of the applied commit against which ancestry and signatures were checked; empty if there was none.
	Base string
	// Rewritten is set if Commit is not a descendant of Base.
	Rewritten bool
	// Invalid is the reason why the commit cannot be used, such as a bad signature. The fields below are zero then.
	Invalid string

	Spec   *spec.Cluster
	Text   string // the files of the spec, as kept with a revision
	Inputs state.Inputs
	// Positions has the file and line of the blocks; see planner.Plan.Locate.
	Positions map[string]string
	// Signers is the content of the commit's allowed_signers file.
	Signers string
}

// Current reports whether the candidate was inspected against the applied commit, so that the result is still valid.
func (c Candidate) Current(rec *state.Record) bool {
	return c.Base == rec.Source.Applied.ID || c.Commit.ID == rec.Source.Applied.ID
}

// Applied reports whether the candidate is the applied commit, and its spec is still current.
func (c Candidate) Applied(rec *state.Record) bool {
	return c.Commit.ID == rec.Source.Applied.ID && rec.Spec != nil && rec.Spec.Digest() == rec.Source.Digest
}

// CheckSpec returns an error if the named cluster cannot follow a commit with a spec, regardless of its plan.
func CheckSpec(cluster string, c *spec.Cluster) error {
	switch {
	case c.Name != cluster:
		return fmt.Errorf("the spec is for cluster %q, but this cluster is %q; correct the name or the path", c.Name, cluster)
	case c.Source == nil:
		return errors.New("the spec has no source block; add it, or remove it with ramctrl apply to stop following the repository")
	}
	return nil
}

// Decide returns the update that follows from a successful fetch, or nil if nothing changes. The candidate must have
// been inspected under the current Rules.
func Decide(rec *state.Record, c Candidate, plan approval.Planner, now time.Time) *state.UpdateSource {
	if !c.Current(rec) {
		return nil
	}
	u := newUpdate(rec)
	if u.Source.FetchError != nil {
		u.Source.FetchError = nil
		u.event(state.Info, "the Git source can be fetched again", "")
	}
	u.setHead(c)
	switch {
	case Suspended(rec, now), !rec.Admits(state.ToChange):
		// The source is suspended, or the cluster is paused. Only the head is recorded.
	case c.Applied(rec):
		u.Source.Rejection = "" // the commit is already applied, even if this leader finds it invalid
	case c.Invalid != "":
		u.reject(c.Invalid)
	default:
		u.consider(c, plan)
	}
	if u.Accept != nil {
		// Test whether the cluster state accepts the spec. If not, decide again with the commit marked as invalid,
		// which rejects it without a plan. A stale update is no fault of the commit.
		_, err := state.Transition(rec, state.Command{At: now, UpdateSource: &u.UpdateSource})
		if err != nil && !errors.Is(err, state.ErrStale) {
			c.Invalid = err.Error()
			return Decide(rec, c, nil, now)
		}
	}
	return u.command()
}

// FetchFailed returns the update that follows from a failed fetch, or nil if that failure is already recorded.
func FetchFailed(rec *state.Record, message string, unreachable bool, now time.Time) *state.UpdateSource {
	u, before := newUpdate(rec), rec.Source.FetchError
	u.Source.FetchError = &state.FetchError{Message: message, Unreachable: unreachable, Since: now}
	if before != nil && before.Unreachable == unreachable {
		u.Source.FetchError.Since = before.Since
	} else {
		u.event(state.Warning, "the Git source cannot be fetched; the cluster keeps its spec", message)
	}
	return u.command()
}

// update is a state.UpdateSource under construction.
type update struct {
	state.UpdateSource
	rec *state.Record
}

func newUpdate(rec *state.Record) *update {
	return &update{UpdateSource: state.UpdateSource{Source: rec.Source}, rec: rec}
}

// command returns the update, or nil if it changes nothing.
func (u *update) command() *state.UpdateSource {
	if u.Accept == nil && reflect.DeepEqual(u.Source, u.rec.Source) {
		return nil
	}
	return &u.UpdateSource
}

func (u *update) event(severity state.Severity, message, reason string) {
	u.Events = append(u.Events, state.Event{Kind: state.EventSource, Severity: severity, Message: message, Reason: reason})
}

// commitEvent adds an event that is also the status of a commit. The predicate completes "commit ID ...".
func (u *update) commitEvent(c state.Commit, outcome state.CommitState, severity state.Severity, predicate, detail string) {
	reason := c.Describe()
	if detail != "" {
		reason = detail + " (" + reason + ")"
	}
	u.Events = append(u.Events, state.Event{
		Kind: state.EventSource, Severity: severity, Message: fmt.Sprintf("commit %s %s", c.Short(), predicate), Reason: reason,
		Commit: c.ID, CommitState: outcome,
	})
}

// setHead records the fetched commit. Decisions about the previous head do not apply to a new one.
func (u *update) setHead(c Candidate) {
	s := &u.Source
	if c.Commit.ID != s.Head.ID {
		s.Rejection = ""
		s.SetUnapproved(nil)
		s.Approval = nil
	}
	s.Head = c.Commit
	// Keep the record of the applied commit as it was accepted. An invalid commit has no spec, so HeadDigest remains
	// that of the last valid one.
	if c.Commit.ID == s.Applied.ID {
		s.Head, s.HeadDigest = s.Applied, s.Digest
	} else if c.Spec != nil {
		s.HeadDigest = c.Spec.Digest()
	}
}

func (u *update) reject(reason string) {
	if u.Source.Rejection == "" {
		u.commitEvent(u.Source.Head, state.CommitFailure, state.Failure, "is rejected; nothing was changed", reason)
	}
	u.Source.Rejection = reason
	u.Source.SetUnapproved(nil)
}

// consider applies or rejects a commit that has a valid spec, or marks it as awaiting approval.
func (u *update) consider(c Candidate, plan approval.Planner) {
	s, digest := &u.Source, c.Spec.Digest()
	unchanged := u.rec.Spec != nil && u.rec.Spec.Digest() == digest
	// An operator's override lasts until a commit brings another spec than the source had at that time.
	wasHead := s.Override != nil && digest == s.Override.HeadDigest
	wasApplied := s.Override != nil && c.Commit.ID == s.Applied.ID && digest == s.Digest
	overridden := !unchanged && (wasHead || wasApplied)
	if err := CheckSpec(u.rec.Cluster, c.Spec); err != nil {
		u.reject(err.Error())
		return
	}
	switch {
	case overridden && digest != s.Digest:
		s.Rejection = "" // the commit was known when the operator overrode it
	case unchanged, overridden:
		// No new revision is needed, so only a force-push needs approval.
		if u.approved(c, u.rewriteEffects(c)) {
			u.advance(c, unchanged)
		}
	case s.Failed != nil && s.Failed.Digest == digest:
		// A spec that has failed is not tried again. The commit that failed has been reported already.
		if s.Failed.Commit != c.Commit.ID {
			u.reject(fmt.Sprintf("it has the same spec as commit %s, which failed: %s", state.ShortID(s.Failed.Commit), s.Failed.Reason))
		}
	case u.awaitsApproval() && !approval.MayEnd(s.UnapprovedKinds):
		// Planning again would check the hosts after every fetch.
	default:
		u.apply(c, plan)
	}
}

// advance accepts a commit that needs no new revision. current is set if the commit's spec is the one that the cluster
// has, which ends an override. Otherwise the override stays in effect.
func (u *update) advance(c Candidate, current bool) {
	s := &u.Source
	isNew := c.Commit.ID != s.Applied.ID
	endsOverride := current && s.Override != nil
	s.Rejection = ""
	if !isNew && !endsOverride {
		return
	}
	changesCluster := endsOverride || s.Digest != c.Spec.Digest()
	// The cluster got this spec from an operator, and may not have converged to it yet.
	if current && changesCluster {
		s.RollingOut = true
	}
	u.setApplied(c)
	if current {
		s.Override = nil
	}
	// The commit shares the outcome of its spec. setApplied has cleared the failure of any other spec.
	outcome := state.CommitSuccess
	switch {
	case s.Failed != nil:
		outcome = state.CommitFailure
	case s.RollingOut || s.Override != nil:
		outcome = state.CommitPending
	}
	u.commitEvent(c.Commit, outcome, state.Info, "needs no new revision", "")
}

func (u *update) setApplied(c Candidate) {
	s := &u.Source
	if c.Commit.ID != s.Applied.ID {
		s.Applied = c.Commit
	}
	s.Digest = c.Spec.Digest()
	s.Signers = c.Signers
	s.HeadDigest = s.Digest
	s.Rejection = ""
	s.SetUnapproved(nil)
	s.Approval = nil
	if s.Failed != nil && s.Failed.Digest != s.Digest {
		s.Failed = nil
	}
}

// apply accepts the spec of a commit as a new revision, if its plan permits that.
func (u *update) apply(c Candidate, planFor approval.Planner) {
	s := &u.Source
	rewrite := u.rewriteEffects(c)
	permits := func(effects state.Effects) bool { return u.permits(c, slices.Concat(rewrite, effects)) }
	plan, effects := approval.Review(u.rec, c.Spec, planFor, permits)
	reasonsMayRemain := len(effects) > 0 || plan.Rejected() || plan.SkipsHosts()
	if u.awaitsApproval() && reasonsMayRemain {
		// The reasons have not certainly ended. Keep the recorded ones, which an operator may be reviewing.
		return
	}
	plan.Locate(c.Positions)
	if rejection, found := approval.Rejection(plan); found {
		u.reject(rejection.Reason)
		// PostgreSQL rejects the settings, so this spec is not planned again.
		if rejection.StartFails {
			s.Failed = &state.FailedCommit{Commit: c.Commit.ID, Digest: c.Spec.Digest(), Reason: rejection.Reason}
		}
		return
	}
	if !u.approved(c, slices.Concat(rewrite, effects)) {
		return
	}
	if i := slices.IndexFunc(plan.Blocked, func(o planner.Blocker) bool { return o.Rejected }); i >= 0 {
		// Only occupied data directories are left. Even with an approval, the files must be removed first.
		u.reject(plan.Blocked[i].Reason)
		return
	}
	origin := &state.SourceCommit{Commit: s.Head}
	if s.Approval != nil {
		origin.ApprovedBy = s.Approval.By
	}
	u.Accept = &state.AcceptSpec{
		Spec: c.Spec, Source: c.Text, Inputs: c.Inputs, Origin: origin, Message: c.Commit.Subject,
		Base: plan.Base.Revision, Trigger: state.TriggerSource, Steps: planner.StepsOfRun(plan),
	}
	u.setApplied(c)
	s.RollingOut, s.Override = true, nil
	u.commitEvent(s.Applied, state.CommitPending, state.Info, fmt.Sprintf("is being rolled out as revision %d", plan.Revision), "")
}
