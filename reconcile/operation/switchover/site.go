package switchover

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
)

// Takeover is an operator's decision that a site continues without the others.
type Takeover struct {
	// Site and Target are Site and To of the result of dryrun.PreviewTakeover.
	Site, Target string
	// Timeline is the highest timeline in the site, which may have followed the archive beyond its cluster state.
	Timeline pg.Timeline
	// ClusterID is the random ID of the new Raft group, and Founder its only voter.
	ClusterID string
	Founder   state.Member
	At        time.Time
	By        string
}

// Record returns the cluster state from which the new Raft group starts, with a failover in progress. Its last
// operation reports the outcome. It returns an error if old permits no failover for a reason other than a pause or a
// restore.
func (t Takeover) Record(old *state.Record) (*state.Record, error) {
	old, _ = old.WithoutRestore(t.At)
	next := WithoutScheduled(old).ForNewGroup(t.ClusterID, t.Founder)
	// The lost sites may have used timelines and terms that this one never saw, so a range of each is skipped.
	next.Timeline = max(next.Timeline, t.Timeline+state.TimelineGap)
	// Each site has its own range, in case two of them take over from the same state.
	next.Timeline += state.TimelineGap * pg.Timeline(slices.Index(old.Spec.Sites(), t.Site))
	next.Superseded = old.SupersededBy(t.Site, t.At, next.Timeline)
	next.Term += state.TermGap
	next.Pause = nil
	next.Sync = state.SyncState{} // the writes that only the old sync sets have are abandoned
	consent := failover.Consent{Loss: true, OldPrimaryStopped: true, Site: t.Site}
	// Only a switchover needs observations to start.
	change := Start(next, state.Observed{}, state.KindFailover, t.Target, consent)
	f := &change.BeginFailover.Failover
	f.Site = t.Site
	f.Reason = fmt.Sprintf("site %s takes over, and an operator has confirmed that the old site is stopped", t.Site)
	p := operation.Params[Params](state.Operation{Params: change.Operation.Params})
	p.To = "" // another node may turn out to have more WAL
	change.Operation.Params = operation.Encode(p)
	change.Operation.Summary = "take over in site " + t.Site
	return state.Transition(next, state.Command{At: t.At, By: t.By, Operate: &change})
}

// WithoutScheduled returns the cluster state without its scheduled switchover, which a new Raft group must not inherit.
func WithoutScheduled(rec *state.Record) *state.Record {
	next := *rec
	if s := Scheduled(rec); s != nil {
		next.Operations = slices.DeleteFunc(slices.Clone(rec.Operations), func(op state.Operation) bool { return op.ID == s.ID })
	}
	return &next
}

// siteIsIndependent reports whether the active site has all votes, and its reachable voters have theirs. Ordinary
// planning moves them.
func siteIsIndependent(in operation.Input) bool {
	missing := slices.DeleteFunc(in.Topology().Voters(), func(name string) bool { return !in.Observed.Nodes[name].Reachable })
	for _, m := range in.Observed.Raft {
		if m.Voter && in.Record.Passive(m.Name) {
			return false
		}
		missing = slices.DeleteFunc(missing, func(name string) bool { return m.Voter && name == m.Name })
	}
	return len(missing) == 0
}

// awaitVotes returns the update that ends the phase moveVotes, or nil. The old site of a failover may never return. A
// failover therefore ends here, and only a switchover waits for the old primary to rejoin.
func awaitVotes(in operation.Input, p Params) *state.OperationUpdate {
	switch {
	case in.Record.ActiveSite != p.Site:
		return in.Finish(state.OutcomeSuperseded, fmt.Sprintf("site %s is no longer active: see ramctrl events", p.Site))
	case !siteIsIndependent(in):
		return nil
	case in.Operation.Kind == FailoverName:
		return in.Finish(state.OutcomeDone, "")
	}
	return in.Enter(rejoin)
}
