package failover

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// rejectedLeases is the number of leases for which commits must have stalled if the primary rejects its standbys. The
// cause is then usually one that ramd repairs, such as a missing slot or a changed password.
const rejectedLeases = 6

// restoreProgress replaces a primary that shows no failure, but through which commits do not complete at their normal
// rate. It does so only if a successor would do better. See "The progress rule" in DESIGN.md.
//
// There are two causes: the other nodes find their network paths to the primary poor, or too few standbys confirm the
// primary's WAL for too long. The result is the zero NextAction if neither applies, or if failover.automatic is false.
func restoreProgress(rec *state.Record, obs state.Observed) NextAction {
	if !rec.Spec.Failover.Automatic {
		return NextAction{}
	}
	primary := obs.Nodes[rec.Primary]
	unconfirmedFor := commitsUnconfirmedFor(rec, obs)
	stalledFor := unconfirmedFor
	if primary.Reachable {
		stalledFor -= primary.SinceWALAdvanced // an agent that is busy repeats its last observation
	}
	if reason, fault := poorPaths(rec, obs, rec.Primary); reason != "" && !isExcused(rec, obs, fault, stalledFor) {
		r := replacement{rec: rec, obs: obs, reason: reason}
		r.rejectsLogins = fault.Rejected() && rec.Format >= state.RejectedLoginsFormat
		if r.lastWALCanArrive(unconfirmedFor) && !r.needsFailover() {
			// The standbys can still receive the WAL of a clean shutdown, so nothing need be lost.
			return r.switchOver()
		}
		return r.failOver()
	}
	// The paths are no reason, so only a stall remains. No limit for a stall is shorter than a lease.
	if stalledFor < rec.Spec.Failover.Lease.Std() {
		return NextAction{}
	}
	limit, isLimited := stallLimit(rec, obs)
	if !isLimited || stalledFor < limit {
		return NextAction{}
	}
	reason := fmt.Sprintf("too few standbys have confirmed the commits of node %s for %s", rec.Primary, spec.Duration(limit))
	return replacement{rec: rec, obs: obs, reason: reason, awaitedFor: limit}.failOver()
}

// isExcused reports whether a load or a restart explains the poor paths to the primary, so that the primary is not
// replaced. fault has the server's error if the nodes reach the server but cannot use it, and is zero for a fault of
// the network. stalledFor is how long too few standbys have confirmed WAL.
func isExcused(rec *state.Record, obs state.Observed, fault state.PathResult, stalledFor time.Duration) bool {
	primary := obs.Nodes[rec.Primary]
	// A load slows the confirmations down, but does not stop them. Nor does it make the server reject logins.
	hasLoad := primary.Saturated() && stalledFor < rec.Spec.Failover.Detect.Std()
	if hasLoad && !fault.Rejected() {
		return true
	}
	if fault.Error == "" {
		return false // a restart of the server does not affect the network
	}
	if primary.Report.Activity != nil && liveness.Restarts(rec, obs) {
		return true // a restart has its own time limit
	}
	// A restart that has just ended may have removed the cause. The last report of an unreachable node may be of any age.
	return primary.NewlyWritable && primary.Reachable
}

// replacement is the attempt to replace a primary that still runs.
type replacement struct {
	rec    *state.Record
	obs    state.Observed
	reason string
	// awaitedFor is how long the successor and its standbys must have been able to receive WAL. Otherwise these nodes may
	// have caused the stall themselves, and it may be about to end.
	awaitedFor time.Duration
	// rejectsLogins is state.Failover.RejectedLogins.
	rejectsLogins bool
}

// lastWALCanArrive reports whether a switchover is possible: the primary's ramd reports, and its standbys still confirm
// WAL.
//
// unconfirmedFor is how long too few standbys have confirmed WAL.
func (r replacement) lastWALCanArrive(unconfirmedFor time.Duration) bool {
	isBlocked := func(name string) bool {
		return r.obs.Nodes[name].Report.PathTo(r.rec.Primary, state.ServiceReplication) == state.PathBlocked
	}
	if !r.obs.Nodes[r.rec.Primary].Running() {
		return false
	}
	if slices.ContainsFunc(r.rec.Topology().Confirmers(r.rec.Primary), isBlocked) {
		// Established connections can outlive a rule that blocks new ones. They count only if they show no stall at all.
		return unconfirmedFor == 0
	}
	return unconfirmedFor < r.rec.Spec.Failover.Detect.Std()
}

// needsFailover reports whether a failover would lead to a better primary, although a switchover would not. The cause is
// a standby that does not stream, which can give its promise only in a failover.
func (r replacement) needsFailover() bool {
	if !state.Synchronous(r.rec.Sync.All()) {
		return false // a failover could lose acknowledged writes
	}
	_, bySwitchover := r.successor(state.KindSwitchover)
	_, byFailover := r.successor(state.KindFailover)
	return !r.isBetterPrimary(bySwitchover) && r.isBetterPrimary(byFailover)
}

// switchOver begins a switchover, unless it would find no better primary.
func (r replacement) switchOver() NextAction {
	// Without a sync quorum, a switchover cannot become a failover. Each attempt that fails restarts the primary, so there
	// is only one.
	if !state.Synchronous(r.rec.Sync.All()) && liveness.RestartedInTerm(r.rec, r.rec.Term) {
		return NextAction{}
	}
	target, chosen := r.successor(state.KindSwitchover)
	if !r.isBetterPrimary(chosen) {
		return NextAction{}
	}
	return NextAction{Urgent: true, Evict: begin(r.rec, state.Failover{
		Kind: state.KindSwitchover, Phase: state.PhaseDrain, OldPrimary: r.rec.Primary, Target: target, Reason: r.reason,
		RejectedLogins: r.rejectsLogins,
	})}
}

// failOver begins a failover, unless there is no better primary. The failover may have to choose a node with more WAL than
// the better one. That node is then replaced in turn.
func (r replacement) failOver() NextAction {
	// Without a sync quorum, clients that still reach the primary would lose their commits.
	// A primary is quiet if it writes no more WAL than an idle server does.
	isQuiet := r.obs.Nodes[r.rec.Primary].QuietFor >= r.rec.Spec.Failover.Lease.Std()
	if !state.Synchronous(r.rec.Sync.All()) && !isQuiet {
		return NextAction{}
	}
	target, chosen := r.successor(state.KindFailover)
	if chosen == "" || chosen == r.rec.Primary {
		return NextAction{}
	}
	if successorBlocker(r.rec, r.obs) != "" {
		return NextAction{} // the failover could not complete
	}
	return NextAction{Begin: begin(r.rec, state.Failover{
		Kind: state.KindFailover, Phase: state.PhaseChoose, OldPrimary: r.rec.Primary, Target: target, Reason: r.reason,
		RejectedLogins: r.rejectsLogins,
	})}
}

// successor returns the target that leads to a better primary, and the node that would then be chosen. The target is
// empty if the usual choice is a better primary. Both results are empty if no node is a better primary.
func (r replacement) successor(kind state.FailoverKind) (target, chosen string) {
	in := Expect(r.rec, r.obs, kind, "", false)
	// Without a sync quorum and a target, a failover restarts an old primary that has more WAL by then.
	needsTarget := kind == state.KindFailover && !state.Synchronous(r.rec.Sync.All())
	if chosen := Predict(in).Chosen; !needsTarget && r.isBetterPrimary(chosen) {
		return "", chosen
	}
	// The standbys are tried as targets, in the order of preference. A target only wins ties in WAL, so another node
	// may still be chosen.
	for _, n := range newChooser(in).promised {
		if n.CanBeChosen() && r.isBetterPrimary(n.Node) {
			return n.Node, Predict(Expect(r.rec, r.obs, kind, n.Node, false)).Chosen
		}
	}
	return "", ""
}

// commitsUnconfirmedFor returns how long too few standbys have confirmed the primary's WAL. If commits wait for none, it is
// the time for which no standby has.
func commitsUnconfirmedFor(rec *state.Record, obs state.Observed) time.Duration {
	set := rec.Sync.Target()
	if set.K == 0 {
		set = state.SyncSet{K: 1, Members: rec.Topology().Confirmers(rec.Primary)}
	}
	if len(set.Members) < set.K {
		return 0 // the set waits for standbys to join it
	}
	silences := make([]time.Duration, len(set.Members))
	for i, name := range set.Members {
		silences[i] = obs.Nodes[name].UnconfirmedFor
		if primary := obs.Nodes[rec.Primary]; !primary.Reachable {
			// Without reports of the primary, only the standbys' own reports show a stall.
			silences[i] = min(obs.Nodes[name].Report.NotStreamingFor, primary.SinceReport)
		}
	}
	// A commit needs K confirmations, so the K-th shortest silence determines the stall.
	slices.Sort(silences)
	return silences[set.K-1]
}

// poorPaths describes the network paths to a primary's PostgreSQL if one node finds its path poor, another has evidence
// that agrees, and too few standbys have a usable path. Otherwise reason is empty. A path is poor if it loses many
// packets, or if the connections over it keep failing. fault is a poor path with an error of the server, if there is
// one.
func poorPaths(rec *state.Record, obs state.Observed, primary string) (reason string, fault state.PathResult) {
	// from has the nodes that find their path poor. The nodes in cutOff have only failed a check of their link.
	var from, witnesses, cutOff []string
	for _, n := range rec.Spec.Nodes {
		path := obs.Nodes[n.Name].Report.Path(state.Link{To: primary, Service: state.ServiceReplication})
		switch {
		case !obs.Nodes[n.Name].Reachable:
			// The node's last report may be of any age.
		case path.Quality.Poor():
			from = append(from, n.Name)
			if path.Error != "" {
				fault = path
			}
		case reachesPoorly(obs.Nodes[n.Name], primary):
			cutOff = append(cutOff, n.Name)
		case !n.HasData():
			witnesses = append(witnesses, n.Name)
		}
	}
	if len(from) == 0 {
		return "", fault
	}
	from = append(from, cutOff...) // a single check of a link is too little evidence by itself
	for _, name := range witnesses {
		if fault.Rejected() {
			// A witness does not log in, so its good path does not contradict an error of the server.
			from = append(from, name)
		} else if obs.Nodes[name].Report.PathTo(primary, state.ServiceReplication) == state.PathSuspect {
			// A witness has too few probes for a rate of loss, so its doubt counts as agreement.
			from = append(from, name)
		}
	}
	if len(from) < 2 {
		return "", fault // one node cannot determine at which end the fault is
	}
	topology := rec.Topology()
	usable := slices.DeleteFunc(topology.Confirmers(primary), func(name string) bool {
		return !obs.Nodes[name].Reachable || slices.Contains(from, name)
	})
	if !MayStayInZone(rec) {
		usable = topology.SpanningMembers(primary, usable) // the others may not confirm commits alone
	}
	if len(usable) >= max(standbysPerCommit(rec), 1) {
		// Enough standbys can still confirm commits.
		return "", fault
	}
	if fault.Error != "" {
		return fmt.Sprintf("new clients cannot use PostgreSQL on node %s: %s", primary, fault.Error), fault
	}
	return fmt.Sprintf("the network loses or delays packets between nodes %s and PostgreSQL on node %s",
		strings.Join(from, ", "), primary), fault
}

// reachesPoorly reports whether a node has a poor path to a primary, or cannot connect to it. A node that is cut off from
// the Raft leader still measures the path to a previous primary, but it checks the links to all nodes.
func reachesPoorly(view state.NodeView, primary string) bool {
	link := state.Link{To: primary, Service: state.ServiceReplication}
	hasFailed := func(l state.LinkResult) bool { return l.Link == link && l.Error != "" }
	return view.Report.Path(link).Quality.Poor() || slices.ContainsFunc(view.Report.Links, hasFailed)
}

// standbysPerCommit returns the number of standbys without which commits wait.
func standbysPerCommit(rec *state.Record) int {
	replication := rec.Spec.Replication
	if replication.Mode != spec.ModeQuorum || replication.OnStandbyLoss == spec.OnStandbyLossDegrade {
		return 0
	}
	return replication.SyncStandbys
}

// stallLimit returns how long commits may stall before the primary is replaced. isLimited is false if that would not end
// the stall.
func stallLimit(rec *state.Record, obs state.Observed) (limit time.Duration, isLimited bool) {
	if rec.Sync.Target().K == 0 {
		return 0, false // commits wait for no standby
	}
	if liveness.Restarts(rec, obs) {
		return 0, false // a restart has its own time limit
	}
	lease := rec.Spec.Failover.Lease.Std()
	if slices.ContainsFunc(readiness.Of(rec, obs)[rec.Primary], stopsCommits) {
		return lease, true // the cause is on the primary's host
	}
	// The sync sets of earlier terms are kept until the primary is observed to use its own.
	if len(rec.Sync.Previous) > 0 {
		return 0, false // no commit has completed in this term, so the cause has followed the primary
	}
	// A standby is rejected if it reaches the primary's port, but gets no stream.
	isRejected := func(name string) bool {
		view := obs.Nodes[name]
		reachesPort := view.Reachable && view.Report.PathTo(rec.Primary, state.ServiceReplication) == state.PathGood
		return reachesPort && view.Report.NotStreamingFor > 0
	}
	if slices.ContainsFunc(rec.Sync.Target().Members, isRejected) {
		// ramd usually repairs the cause, such as a missing slot or a changed password, and gets time for that.
		return rejectedLeases * lease, true
	}
	return lease, true
}

// isBetterPrimary reports whether commits would complete at their normal rate if a standby replaced the primary: it is
// well connected to a majority of the voters and to enough standbys that could confirm at once, not counting the
// primary.
func (r replacement) isBetterPrimary(node string) bool {
	rec, obs := r.rec, r.obs
	if node == "" || node == rec.Primary {
		return false
	}
	// A fault in the spec or in the WAL affects every server. With only two data nodes, only the standby's check of its own
	// server can show such a fault.
	if obs.Nodes[node].Report.PathTo(node, state.ServiceReplication) != state.PathGood {
		return false
	}
	if r.rejectsLogins && r.hasRejectedLogins(node) {
		// The standby passes its check only because it has no clients, which would exhaust the limits of its host again.
		return false
	}
	if rec.Unfit.Has(node) || !r.awaitsWAL(node) {
		// The host fails a requirement of the databases, or the standby may have caused the stall itself.
		return false
	}
	// The group is the standby and its peers: the nodes, other than the primary, to which it is well connected.
	isPeer := func(name string) bool {
		isThird := name != rec.Primary && name != node
		return isThird && obs.WellConnected(node, name)
	}
	isInGroup := func(name string) bool { return name == node || isPeer(name) }
	// The failed connections of the other nodes are their own fault.
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(obs.Nodes)), isInGroup)
	ready := readiness.Of(rec, obs).Without(others...)
	if slices.ContainsFunc(ready[node], stopsCommits) {
		return false
	}
	topology := rec.Topology()
	// standbys are the peers that could confirm the new primary's commits: at once, or after a repair that only the
	// poor path to the present primary prevents.
	standbys := slices.DeleteFunc(topology.Confirmers(node), func(name string) bool {
		if !isPeer(name) || !ready.Can(name, readiness.Confirm) {
			return true
		}
		return !r.awaitsWAL(name) && !r.awaitsData(name)
	})
	if !r.keepsZones(node, standbys) {
		return false
	}
	voters := topology.Voters()
	votes := 0
	for _, name := range voters {
		if isInGroup(name) {
			votes++
		}
	}
	return len(standbys) >= standbysPerCommit(rec) && 2*votes > len(voters)
}

// rejectionMemory is how long a node that was replaced for rejected logins does not replace a primary with the same fault.
const rejectionMemory = time.Hour

// hasRejectedLogins reports whether a node was replaced for rejected logins within rejectionMemory, and every later change
// of primary had that cause too.
func (r replacement) hasRejectedLogins(node string) bool {
	for _, d := range slices.Backward(r.rec.Decisions) {
		old := d.Input.OldPrimary
		// The absolute value keeps a clock that was set back from prolonging the memory indefinitely.
		isRecent := r.obs.Now.Sub(d.At).Abs() < rejectionMemory
		if !old.RejectedLogins || !isRecent {
			return false
		}
		if old.Node == node {
			return true
		}
	}
	return false
}

// stopsCommits reports whether a primary with an unmet need could not commit. Other needs, such as the
// endpoint, are not worth an outage.
func stopsCommits(u readiness.Unmet) bool {
	if u.Unknown || !slices.Contains(u.Lacks, readiness.Serve) {
		return false
	}
	if u.Peer != "" {
		return true // a connection has failed
	}
	return slices.Contains([]readiness.Need{readiness.NeedLogin, readiness.NeedDisk, readiness.NeedCertificate}, u.Need)
}

// keepsZones reports whether commits may depend on a new primary and its standbys as far as zones are concerned. If
// commits must be stored in two zones, that takes a standby in another zone, or evidence that the standbys of the other
// zones are lost.
func (r replacement) keepsZones(primary string, standbys []string) bool {
	topology := r.rec.Topology()
	local := topology.InZoneOf(primary)
	isRemote := func(name string) bool { return !local[name] }
	if !topology.SurvivesZone() || MayStayInZone(r.rec) {
		return true // commits need no second zone
	}
	if slices.ContainsFunc(standbys, isRemote) {
		return true
	}
	// A stalled link between two zones does not justify commits that only one zone stores. Each remote standby must
	// therefore also be cut off from a node outside the new primary's zone.
	remains := func(name string) bool {
		return isRemote(name) && !slices.ContainsFunc(r.obs.PoorlyReached(name, state.ServiceReplication), isRemote)
	}
	return !slices.ContainsFunc(topology.Confirmers(primary), remains)
}

// awaitsWAL reports whether a standby or a WAL witness would confirm WAL as soon as it received some. A standby that is
// busy with its own WAL, or has failed, would stall the commits of any primary.
func (r replacement) awaitsWAL(node string) bool {
	view := r.obs.Nodes[node]
	if PromiseBlocker(r.rec, r.obs, state.KindFailover, node) != "" || r.rec.ReplicationSuspended(node) {
		return false
	}
	return !view.Report.Server.Replaying() && view.AwaitingWALFor >= r.awaitedFor
}

// awaitsData reports whether a standby must be cloned or rewound, and has a poor path to the primary. The repair would
// then succeed only from a successor.
func (r replacement) awaitsData(node string) bool {
	view, assigned := r.obs.Nodes[node], r.rec.Assignments[node]
	needsClone := assigned.Role() == state.RoleStandby && view.Report.Data.State == pg.DirAbsent
	hasDiverged := assigned.Duty.Follow.Rewind && state.NeedsRewind(assigned, view.Report.Data)
	needsSource := needsClone || hasDiverged || needsRewind(r.rec, view)
	return needsSource && reachesPoorly(view, r.rec.Primary)
}

// switchoverLimit is the time, in multiples of failover.detect, after which a switchover over poor paths becomes a
// failover.
const switchoverLimit = 2

// switchesOverPoorPaths reports whether the switchover in progress may do without the old primary's last WAL, because the
// network may not deliver that WAL.
func switchesOverPoorPaths(rec *state.Record, obs state.Observed) bool {
	f := rec.Failover
	withinSite := f != nil && f.Kind == state.KindSwitchover && !rec.Passive(f.Target)
	if !withinSite || !rec.Spec.Failover.Automatic {
		return false
	}
	if !state.Synchronous(rec.Sync.All()) {
		return false // the last WAL may have acknowledged commits
	}
	reason, _ := poorPaths(rec, obs, f.OldPrimary)
	return reason != ""
}

// abandonSwitchover turns a switchover over poor paths into a failover if it takes too long, or would restart the old
// primary. It returns nil in any other case.
//
// Poor paths are a faulty network between the other nodes and the old primary. Unlike a switchover, a failover does not
// wait for the old primary's last WAL to cross that network.
func abandonSwitchover(rec *state.Record, obs state.Observed) *state.BeginFailover {
	if !switchesOverPoorPaths(rec, obs) {
		return nil
	}
	overdue := obs.Primary.FailoverFor >= switchoverLimit*rec.Spec.Failover.Detect.Std()
	failed := rec.Failover.Phase == state.PhaseChoose && ChoosePrimary(GatherInput(rec, obs)).Chosen == rec.Failover.OldPrimary
	if !overdue && !failed {
		return nil
	}
	return BeginRequested(rec, state.KindFailover, "", Consent{})
}
