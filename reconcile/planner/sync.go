package planner

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

// syncPlanner plans the changes of the sync set.
type syncPlanner struct {
	*cluster
	out *builder
}

// planSync plans the sync set: the standbys for which commits wait (synchronous_standby_names). A standby enters the
// set when it streams, and leaves when it is lost and enough others remain.
//
// During a change both the old and the new set apply, as in Raft's joint consensus (section 6 of
// https://raft.github.io/raft.pdf): a failover needs standbys of each. Only the new set applies once
// promotion.Activation proves it.
func (d *syncPlanner) planSync() {
	full := d.fullSyncSet()
	sets := d.rec.Sync
	next, ready := d.nextSyncSet(full)
	hasFullSet := sets.Settled() && state.EqualSyncSets(sets.Current, full)
	mustLeaveFullSet := ready && !state.EqualSyncSets(next, full)
	if hasFullSet && !mustLeaveFullSet {
		return
	}
	primary := d.primary.Name
	current := d.rec.Assignments[primary]
	s := Step{
		ID: state.StepSync.ID(primary), Kind: state.StepSync, Node: primary,
		Summary: "make " + describeSyncSet(full),
		Reason:  fmt.Sprintf("replication mode %s", d.desired.Replication.Mode),
	}
	newest := sets.Target()
	laggard := d.laggardIn(next)
	if partial := d.withoutLaggards(next); laggard != "" && partial.K > newest.K {
		// Degraded replication regains the copies that it can have without waiting.
		next = partial
		laggard = ""
	}
	primaryWorks := d.primaryTakesWrites() && current.Role() == state.RolePrimary
	activation := d.activationOf(current, newest)
	switch {
	case !sets.Settled() && activation.Proves(promotion.SyncSet(newest)):
		// The earlier sets no longer constrain a failover.
		s.change = &state.StateChange{ActivateSync: &state.ActivateSync{Set: newest, Evidence: activation}}
	case ready && laggard != "":
		s.WaitingFor = state.StandbyToCatchUp(laggard)
	case ready && !state.EqualSyncSets(newest, next) && primaryWorks:
		// One entry records the set and assigns it, so the primary never uses a set that a failover would overlook.
		current.Serial++
		current.Settings = maps.Clone(current.Settings)
		pgconf.SetSyncSet(current.Settings, next)
		if current.Adoption() != nil {
			// The sync set replaces the adoption's wait for standbys of any name.
			adoption := *current.Adoption()
			adoption.SyncStandbys = 0
			current.Data.Origin = adoption.Origin()
		}
		s.Summary = "make " + describeSyncSet(next)
		s.change = &state.StateChange{Sync: &next, Assignments: []state.Assignment{current}}
	case !sets.Settled():
		// The newest set is assigned, and has yet to be proven effective.
	default:
		s.After = d.out.planned(d.standbyStepIDs()...)
		s.WaitingFor = d.syncWaitReason(full, next, s.After)
	}
	d.out.addStep(s)
}

// laggardIn returns a lagging standby for which commits would begin to wait under the next sync set, or an empty string.
// Such a change is postponed: the removal of a node, the end of a stand-in, or the end of degraded replication.
func (d *syncPlanner) laggardIn(next state.SyncSet) string {
	needsMoreCopies := next.K > d.rec.Sync.Target().K && d.desired.Replication.OnStandbyLoss != spec.OnStandbyLossDegrade
	if needsMoreCopies {
		return "" // the spec prefers waiting commits to too few copies
	}
	return d.obs.AwaitedLaggard(d.rec, next)
}

// withoutLaggards returns a sync set without its lagging members, in which commits wait for at most all others.
func (d *syncPlanner) withoutLaggards(set state.SyncSet) state.SyncSet {
	set.Members = slices.DeleteFunc(slices.Clone(set.Members), func(name string) bool { return d.obs.Lags(d.rec, name) })
	set.K = min(set.K, len(set.Members))
	return set
}

// syncWaitReason returns the condition that the new sync set waits for. It returns an empty string if the set waits for
// a step of the plan.
func (d *syncPlanner) syncWaitReason(full, next state.SyncSet, after []string) string {
	if len(after) > 0 {
		return ""
	}
	for _, name := range full.Members {
		if !slices.Contains(next.Members, name) {
			return fmt.Sprintf("node %s to stream", name)
		}
	}
	return fmt.Sprintf("PostgreSQL on node %s to run", d.primary.Name)
}

// nextSyncSet returns the part of the full set that can take effect now: the standbys that stream, and the members of
// the current set that are not lost.
//
// ready is false while it is better to wait: there are too few members, another standby has its data and is about to
// start, or a node has yet to report to a new leader. The change does not wait for standbys that are being cloned or
// that run without streaming, because some synchronous standbys are safer than none. Nor does it wait for a starting
// standby while too few members of the current set stream, because commits are blocked then.
//
// With fewer members than replication.sync_standbys, the set is unchanged and commits wait, unless the spec has
// on_standby_loss = "degrade" and no other standby is about to stream.
func (d *syncPlanner) nextSyncSet(full state.SyncSet) (next state.SyncSet, ready bool) {
	if full.K == 0 {
		return full, true
	}
	next.K = full.K
	members := d.rec.Sync.Current.Members
	var (
		remaining  []string // the current members that are also in the full set
		confirming int      // how many of those stream
		starting   bool     // a standby outside the set is about to start
		connecting bool     // a standby outside the set runs, and is about to stream
		unreported bool     // a node has yet to report to a new leader
	)
	for _, name := range full.Members {
		view := d.obs.Nodes[name]
		member := slices.Contains(members, name)
		if failover.AwaitingFirstReport(d.rec, d.obs, name) {
			unreported = true
		}
		streams := d.canJoinSyncSet(name)
		if member && streams {
			confirming++
		}
		usable := view.Reachable && view.Report.Problem == nil && view.Report.Data.State == pg.DirCluster
		mayStillConnect := view.Report.NotStreamingFor <= state.StreamLossLimit || d.obs.Nodes[d.primary.Name].NewlyWritable
		switch {
		case streams, member && !d.standbyLost(name):
			next.Members = append(next.Members, name)
		case d.rec.Assignments[name].Data.Spooled(): // it connects only after its replay
		case member, !usable, !mayStillConnect: // it is not worth waiting for
		case !view.Running():
			starting = true
		case view.Report.Server.Recovery && !d.diverged(name):
			connecting = true
		}
		if member {
			remaining = append(remaining, name)
		}
	}
	if standIns, needed := d.syncSetWithStandIns(); needed {
		// K is not raised by means of stand-ins while a usual member is about to stream.
		waits := standIns.K > d.rec.Sync.Target().K && (starting || connecting)
		return standIns, !waits && !unreported
	}
	if len(next.Members) < next.K {
		next, ready = d.syncSetOnStandbyLoss(next, remaining, connecting)
		return next, ready && !unreported
	}
	// The removal of a member from the full set does not wait for a starting standby either.
	memberRemoved := len(remaining) < len(members)
	commitsWait := confirming < d.rec.Sync.Current.K
	awaitsStart := starting && !memberRemoved && !commitsWait
	return next, !awaitsStart && !unreported
}

// syncSetWithStandIns returns the sync set to use while too few sync candidates confirm commits. needed is false if
// there are enough, or if no stand-in can or may replace them. A candidate takes over again once it has caught up.
func (d *syncPlanner) syncSetWithStandIns() (set state.SyncSet, needed bool) {
	if !d.primaryTakesWrites() || d.rec.Spec == nil {
		return set, false
	}
	topology := d.topology()
	primary := d.primary.Name
	set, enough := failover.SyncSetAmong(topology, primary, d.confirmsNow)
	if !failover.UsesStandIns(topology, primary, set) {
		return set, false
	}
	if !enough {
		set.K = len(set.Members)
		return set, d.desired.Replication.OnStandbyLoss == spec.OnStandbyLossDegrade
	}
	if !set.ConfinedToZone(topology, primary) {
		return set, true
	}
	// Commits under this set would be lost with the primary's zone, so a stalled link does not justify it.
	return set, failover.MayStayInZone(d.rec) || failover.OtherZonesLost(d.rec, d.obs)
}

// confirmsNow reports whether commits that depend on a standby would wait at most briefly.
func (d *syncPlanner) confirmsNow(name string) bool {
	switch {
	case d.rec.ReplicationSuspended(name), failover.StandbyGone(d.rec, d.obs, name):
		return false
	case slices.Contains(d.rec.Sync.Current.Members, name) && !d.standbyLost(name):
		return true
	}
	caughtUp := func(s pg.WALSender) bool { return s.Application == pg.ApplicationName(name) && s.State == "streaming" }
	return d.canJoinSyncSet(name) && slices.ContainsFunc(d.obs.Nodes[d.primary.Name].Report.Server.Senders, caughtUp)
}

// syncSetOnStandbyLoss returns the results of nextSyncSet while there are fewer standbys than commits must wait for.
// connecting is set if another standby is running and may stream soon. next has the usable standbys, and remaining the
// current members that are still in the full set.
func (d *syncPlanner) syncSetOnStandbyLoss(next state.SyncSet, remaining []string, connecting bool) (state.SyncSet, bool) {
	if d.desired.Replication.OnStandbyLoss == spec.OnStandbyLossDegrade {
		next.K = len(next.Members)
		return next, !connecting
	}
	if d.dependsOnRemoved() {
		return d.rec.Sync.Current, true
	}
	// The lost members stay, so that commits wait for them and continue as soon as they return.
	for _, name := range remaining {
		if !slices.Contains(next.Members, name) {
			next.Members = append(next.Members, name)
		}
	}
	slices.Sort(next.Members)
	return next, len(next.Members) >= next.K
}

// dependsOnRemoved reports whether the current sync set works, and has a working member that is no longer in the spec.
// That member stays until enough others confirm commits.
func (d *syncPlanner) dependsOnRemoved() bool {
	set := d.rec.Sync.Current
	working := slices.DeleteFunc(slices.Clone(set.Members), d.standbyLost)
	works := func(name string) bool { return slices.Contains(working, name) }
	return len(working) >= set.K && slices.ContainsFunc(d.removedNodes(), works)
}

// standbyStepIDs returns the IDs of all steps that could bring a further standby into the sync set.
func (d *syncPlanner) standbyStepIDs() []string {
	var ids []string
	for _, n := range d.nodes {
		if d.topology().MayConfirm(n, d.primary.Name) {
			ids = append(ids, state.StepJoin.ID(n.Name), state.StepAdopt.ID(n.Name), state.StepClone.ID(n.Name),
				state.StepStart.ID(n.Name), state.StepFollow.ID(n.Name))
		}
	}
	return ids
}

// activationOf returns the evidence that a sync set is in effect on the primary, whose assignment is current. It returns
// the zero Activation until a new session has shown the set in synchronous_standby_names.
func (d *syncPlanner) activationOf(current state.Assignment, set state.SyncSet) promotion.Activation {
	view := d.obs.Nodes[d.primary.Name]
	report := view.Report
	names := pgconf.SyncNames(set)
	observed := view.HasApplied(current) && !report.Server.Recovery
	assigned := current.Settings[pgconf.SyncNamesSetting] == names
	loaded := report.Server.Settings[pgconf.SyncNamesSetting] == names
	if !observed || !assigned || !loaded {
		return promotion.Activation{}
	}
	activation := promotion.Activation{Term: d.rec.Term, Since: report.SyncEffectiveLSN, Flushed: map[string]pg.LSN{}}
	for _, member := range set.Members {
		for _, sender := range report.Server.Senders {
			if sender.Application == pg.ApplicationName(member) && sender.State == "streaming" {
				activation.Flushed[member] = max(activation.Flushed[member], sender.FlushLSN)
			}
		}
	}
	return activation
}

func describeSyncSet(s state.SyncSet) string { return "commits wait for " + state.DescribeStandbys(s) }

// StopReplicationBlocker returns why an operator may not stop replication to a node, or an empty string. Stopping is
// rejected if commits would wait for a lagging standby. It is also rejected if they would wait indefinitely, unless the
// spec lets them wait for fewer standbys.
func StopReplicationBlocker(rec *state.Record, obs state.Observed, node string) string {
	if err := rec.Admit(state.ToPlan); err != nil {
		// The sync set cannot change while planning is suspended, as in a failover.
		return err.Error()
	}
	if rec.Primary == "" {
		return "the cluster has no primary at present: retry when ramctrl status shows one"
	}
	if node == rec.Primary {
		return fmt.Sprintf("node %s is the primary, which has no upstream", node)
	}
	if n, _ := rec.Spec.Node(node); !n.HasData() {
		return fmt.Sprintf("node %s is a witness, which has no data", node)
	}
	if laggard := obs.LaggardWithout(rec, node); laggard != "" {
		return fmt.Sprintf("without node %s, commits would wait for node %s, which is %s behind: try again when it has "+
			"caught up (ramctrl nodes replication status)", node, laggard, obs.Nodes[laggard].CommitLag)
	}
	replication := rec.Spec.Replication
	if replication.Mode != spec.ModeQuorum || replication.OnStandbyLoss == spec.OnStandbyLossDegrade {
		return ""
	}
	left := 0
	for _, n := range rec.Spec.Nodes {
		_, stopped := rec.StoppedReplication[n.Name] // it may still stream for a moment
		streams := !stopped && obs.Nodes[n.Name].StreamingFrom(rec.Assignments[n.Name].Upstream())
		if n.Name != node && rec.Topology().MayConfirm(n, rec.Primary) && streams {
			left++
		}
	}
	if left >= replication.SyncStandbys {
		return ""
	}
	return fmt.Sprintf("commits would wait forever: replication.sync_standbys is %d, and without node %s there "+
		"would be %s. Wait until another standby streams, or allow fewer with on_standby_loss = \"degrade\" "+
		"in the spec",
		replication.SyncStandbys, node, state.Count(left, "standby"))
}
