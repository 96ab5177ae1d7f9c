package planner

import (
	"cmp"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// bypassAfter is how long a standby may fail to stream from a working standby before it bypasses that node.
	bypassAfter = 5 * time.Second
	// bypassFor is how long it then streams from another node before it tries again.
	bypassFor = 30 * time.Second
	// maxUpstreamLag is how far a standby may be behind another one and still become its upstream.
	maxUpstreamLag = 16 * pg.MB
)

// tree caches the choices of one plan. The zero value is empty. "Cascading standbys" in DESIGN.md has the argument.
type tree struct {
	upstreams map[string]string // by node
	relays    map[string]string // by site
}

// intendedUpstream returns the upstream that a standby has when the plan is complete.
func (d *cluster) intendedUpstream(n spec.Node) string {
	if d.rec.ReplicationSuspended(n.Upstream) {
		// The upstream in the spec intentionally receives no WAL, so the default applies.
		n.Upstream = ""
	}
	upstream := d.topology().Upstream(n, d.primary.Name, d.relayOf(n))
	if upstream != d.primary.Name && d.mustConfirm(n) {
		return d.primary.Name
	}
	return upstream
}

// mustConfirm reports whether commits need a node, which must then be connected to the primary. That is so for the
// usual members of the sync set, and for any other node that may confirm commits while too few of those work.
func (d *cluster) mustConfirm(n spec.Node) bool {
	replication := d.desired.Replication
	topology := d.topology()
	if replication.Mode != spec.ModeQuorum || !topology.MayConfirm(n, d.primary.Name) {
		return false
	}
	preferred := topology.SyncCandidates(d.primary.Name)
	if slices.Contains(preferred, n.Name) {
		return true
	}
	// Commits wait for K standbys. Before the first sync set K is zero, and a member that receives no WAL is probably
	// still being cloned. With on_standby_loss = "degrade", however, the loss of the members also lowers K to zero. A
	// node that already has data then replaces them, so that commits do not remain asynchronous.
	commitsWait := d.rec.Sync.Target().K > 0
	hasData := d.obs.Nodes[n.Name].Report.Data.State == pg.DirCluster
	mayBeDegraded := replication.OnStandbyLoss == spec.OnStandbyLossDegrade && hasData
	cutOffMeansLost := commitsWait || mayBeDegraded
	lost := func(name string) bool {
		return d.rec.ReplicationSuspended(name) || (cutOffMeansLost && d.isCutOff(name))
	}
	return len(slices.DeleteFunc(preferred, lost)) < replication.SyncStandbys
}

// upstreamNow returns the upstream that a standby with data may have now: the intended one, or else the relay of its
// site, or else the primary.
func (d *cluster) upstreamNow(n spec.Node) string {
	intended := d.intendedUpstream(n)
	if intended == d.primary.Name || d.needsPrimary(n.Name) {
		return d.primary.Name
	}
	if upstream, known := d.tree.upstreams[n.Name]; known {
		return upstream
	}
	if d.tree.upstreams == nil {
		d.tree.upstreams = map[string]string{}
	}
	// The default is stored first, because mayStreamFrom calls this function again through isSettled.
	d.tree.upstreams[n.Name] = d.primary.Name
	for _, upstream := range []string{intended, d.relayOf(n)} {
		if upstream != "" && d.mayStreamFrom(n.Name, upstream) {
			d.tree.upstreams[n.Name] = upstream
			break
		}
	}
	return d.tree.upstreams[n.Name]
}

// needsPrimary reports whether a standby must be connected to the primary: commits may wait for it, or it is being
// adopted or repaired.
func (d *cluster) needsPrimary(name string) bool {
	view := d.obs.Nodes[name]
	current := d.rec.Assignments[name]
	repaired := current.Data.State != state.DataComplete || hasDamagedWAL(view, current) ||
		current.HasUnverifiedTimeline(view.Report.Server)
	return repaired || current.KeepsOriginalUpstream() || d.inSyncSet(name)
}

// mayStreamFrom reports whether a standby may keep another standby as its upstream, or move to it. Keeping it needs
// only the absence of a failure, so that a missing report changes nothing.
func (d *cluster) mayStreamFrom(name, upstream string) bool {
	if d.bypassed(name) == upstream {
		return false
	}
	if d.rec.SenderOf(name) == upstream {
		// That is its present upstream. No cascade outlasts a term, which ends with a change of the primary.
		return d.rec.Assignments[name].Term == d.rec.Term && !d.isCutOff(upstream)
	}
	own := d.obs.Nodes[name].Report.Server
	other := d.obs.Nodes[upstream].Report.Server
	primary := d.obs.Nodes[d.primary.Name].Report.Server
	retainsWAL := other.OldestWAL <= own.LSN
	keepsUp := state.Lag(upstream, other, primary) <= state.Lag(name, own, primary)+maxUpstreamLag
	return retainsWAL && keepsUp && d.streamsOnTimeline(name) && d.canFeed(upstream, name)
}

// canFeed reports whether the standby upstream can accept another standby now.
func (d *cluster) canFeed(upstream, name string) bool {
	slot, found := slotOf(d.obs.Nodes[upstream].Report.Server, name)
	return found && slot.WALStatus != "lost" && d.isSettled(upstream)
}

// isSettled reports whether WAL flows from the primary to a node, over connections that this plan does not change.
// Moving a standby below such a node cannot create a cycle.
func (d *cluster) isSettled(name string) bool {
	if name == d.primary.Name {
		return d.primaryTakesWrites()
	}
	n, inSpec := d.desired.Node(name)
	current := d.rec.Assignments[name]
	sender := d.rec.SenderOf(name)
	if !inSpec || current.Data.State != state.DataComplete || d.isCutOff(name) {
		return false
	}
	streams := d.obs.Nodes[name].HasApplied(current) && d.streamsOnTimeline(name)
	return streams && d.upstreamNow(n) == sender && d.isSettled(sender)
}

// isCutOff reports whether a standby has received no WAL for state.StreamLossLimit, although the primary works.
func (d *cluster) isCutOff(name string) bool {
	view := d.obs.Nodes[name]
	primary := d.obs.Nodes[d.primary.Name]
	if view.Running() && view.Report.Server.Receiver.Streaming() {
		return d.receiverHangs(name)
	}
	unsentFor := view.NotSentWALFor - primary.SinceReport // as of the primary's last report
	return d.primaryTakesWrites() && !primary.NewlyWritable && unsentFor > state.StreamLossLimit
}

// bypassed returns the working standby from which a standby has recently failed to stream, and which it therefore
// avoids, or an empty string. The result is stored in state.Follow.Bypassed, until the standby has streamed from
// another node for bypassFor.
func (d *cluster) bypassed(name string) string {
	view := d.obs.Nodes[name]
	current := d.rec.Assignments[name]
	failsToStream := view.Report.NotStreamingFor > bypassAfter && !view.Report.Server.Replaying()
	cascadeFails := current.Cascaded() && failsToStream
	upstream := d.rec.SenderOf(name)
	switch {
	case cascadeFails && d.streamLost(name) && !d.isCutOff(upstream):
		// Both the primary and the upstream work, so the fault is in this connection.
		return upstream
	case view.StreamingFor > bypassFor:
		return ""
	}
	return current.Duty.Follow.Bypassed
}

// relayOf returns the relay of a node's site, or an empty string if it has none.
func (d *cluster) relayOf(n spec.Node) string {
	if !d.topology().UsesRelay(n) {
		return ""
	}
	if d.tree.relays == nil {
		d.tree.relays = map[string]string{}
	}
	if _, known := d.tree.relays[n.Site]; !known {
		d.tree.relays[n.Site] = d.chooseRelay(n.Site)
	}
	return d.tree.relays[n.Site]
}

// chooseRelay returns the relay of a passive site, or an empty string if no node is eligible. Among the nodes that work,
// it prefers the one that most others already use, so a relay is replaced only if it fails. Ties go to the higher
// priority, and then to the lower ID.
func (d *cluster) chooseRelay(site string) string {
	var candidates []spec.Node
	users := map[string]int{}
	for _, n := range d.nodes {
		if n.Site != site || n.Upstream != "" {
			continue
		}
		users[d.rec.SenderOf(n.Name)]++
		// A node that avoids a relay counts against it.
		users[d.rec.Assignments[n.Name].Duty.Follow.Bypassed]--
		if d.topology().MayRelay(n) && !d.rec.ReplicationSuspended(n.Name) {
			candidates = append(candidates, n)
		}
	}
	if len(candidates) == 0 {
		return ""
	}
	// The candidates are in the order of their IDs, and MaxFunc returns the first of equal ones.
	return slices.MaxFunc(candidates, func(a, b spec.Node) int {
		return cmp.Or(
			cmp.Compare(d.relayFitness(a.Name), d.relayFitness(b.Name)),
			cmp.Compare(users[a.Name], users[b.Name]),
			cmp.Compare(a.Priority, b.Priority),
		)
	}).Name
}

// relayFitness orders the candidates for a relay.
type relayFitness int

const (
	relayDown     relayFitness = iota
	relayPossible              // its ramd works, but it has no data or receives no WAL
	relayWorking
)

func (d *cluster) relayFitness(name string) relayFitness {
	view := d.obs.Nodes[name]
	switch {
	case d.rec.Assignments[name].HoldsData() && !d.isCutOff(name):
		return relayWorking
	case view.Reachable && view.Report.Problem == nil:
		return relayPossible
	}
	return relayDown
}

// cloneUpstream returns the node from which a standby is cloned. That is its intended upstream if that node works or is
// about to, so that the data of a new site crosses the WAN once. A clone that fails continues from the primary.
func (d *cluster) cloneUpstream(n spec.Node) string {
	view := d.obs.Nodes[n.Name]
	current := d.rec.Assignments[n.Name]
	upstream := d.intendedUpstream(n)
	fromBackup := d.rec.Requests[n.Name].Restore != nil
	if upstream == d.primary.Name || view.Report.Problem != nil || fromBackup || d.needsPrimary(n.Name) {
		return d.primary.Name
	}
	if inProgress := current.Data.Generation > view.Report.Data.Generation; inProgress {
		// The assigned data directory is newer than the reported one. The clone keeps its source while that works.
		if d.rec.SenderOf(n.Name) == upstream && d.mayStreamFrom(n.Name, upstream) {
			return upstream
		}
		return d.primary.Name
	}
	// Only the first clone of a node waits for its upstream.
	awaitsUpstream := !current.HoldsData() && d.willStream(upstream)
	if d.isSettled(upstream) || awaitsUpstream {
		return upstream
	}
	return d.primary.Name
}

// willStream reports whether nothing is known to keep a standby from streaming, once it has been cloned and started.
func (d *cluster) willStream(name string) bool {
	view := d.obs.Nodes[name]
	return view.Reachable && view.Report.Problem == nil && view.Report.NotStreamingFor <= bypassAfter
}

// setUpstream sets the upstream in the target assignment of a standby. Follow.Primary is set only for a cascading
// standby. CascadeTimeline records the primary's timeline when the cascade began: a later timeline may come from a
// manually promoted upstream, and is not trusted in a failover.
func (d *cluster) setUpstream(a *state.Assignment, upstream string) {
	current := d.rec.Assignments[a.Node]
	follow := &a.Duty.Follow
	primary := state.UpstreamOf(a.Node, d.primary.Name, d.primary.Host, d.primary.Ports.Postgres)
	follow.Upstream = primary
	follow.Primary = nil
	follow.Bypassed = d.bypassed(a.Node)
	a.Data.CascadeTimeline = current.Data.CascadeTimeline
	if upstream == d.primary.Name {
		if !current.Cascaded() && d.obs.Nodes[a.Node].HasApplied(current) && d.streamsOnTimeline(a.Node) {
			// Streaming from the primary itself proves that its WAL is the primary's.
			a.Data.CascadeTimeline = 0
		}
		return
	}
	n, _ := d.desired.Node(upstream)
	follow.Upstream = d.addressNow(a.Node, n, current.Upstream())
	follow.Primary = primary
	if !current.Cascaded() {
		a.Data.CascadeTimeline = d.obs.Nodes[d.primary.Name].Report.Server.Timeline
	}
}
