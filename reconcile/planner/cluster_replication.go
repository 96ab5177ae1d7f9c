package planner

import (
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// primaryTakesWrites reports whether the primary was running and not in recovery at its last report.
func (d *cluster) primaryTakesWrites() bool {
	view := d.obs.Nodes[d.primary.Name]
	return view.Running() && !view.Report.Server.Recovery
}

// caughtUp reports whether a standby is streaming and has all WAL that it may have acknowledged before this stream
// began. The primary's latest position alone is a moving target: under constant writes a standby may never be seen to
// reach it.
func (d *cluster) caughtUp(node string) bool {
	view := d.obs.Nodes[node]
	target := d.obs.Nodes[d.primary.Name].Report.Server.LSN
	if view.CatchUpLSN != 0 && view.Freshness(d.rec.Assignments[node]) == state.Current {
		// CatchUpLSN is where the primary's WAL ended just after this stream began.
		target = min(target, view.CatchUpLSN)
	}
	return d.primaryTakesWrites() && d.streamsOnTimeline(node) && view.Report.Server.LSN >= target
}

// diverged reports whether a standby has WAL of an older timeline from beyond the point where
// the primary's timeline branched off. The primary does not have that WAL, so the standby must pass
// rejoin.Verify.
func (d *cluster) diverged(node string) bool {
	view := d.obs.Nodes[node]
	current := d.rec.Assignments[node]
	primary := d.obs.Nodes[d.primary.Name].Report.Server
	standby := view.Report.Server
	if !d.primaryTakesWrites() || !view.RunsAsStandby() || current.StopReceiver {
		// The comparison needs both servers. A standby whose replication an operator has stopped keeps its data.
		return false
	}
	onOlderTimeline := standby.Timeline != 0 && standby.Timeline < primary.Timeline
	if !onOlderTimeline || standby.Receiver.Streaming() {
		return false
	}
	if current.Data.Spooled() {
		return false // the end of its WAL is not known yet
	}
	if current.AwaitsDelay(standby) {
		return false // a rewind would end its delay, so it first replays its WAL
	}
	// If the standby is more than one timeline behind, the end of its timeline is unknown here. Its agent finds it.
	skipsTimelines := standby.Timeline+1 < primary.Timeline
	hasUpstream := view.HasApplied(current) && view.Freshness(current) == state.Current
	unknown := skipsTimelines && hasUpstream && !d.canCatchUpFromArchive(view)
	return standby.LSN > primary.SwitchPoint || unknown
}

// fullSyncSet returns the sync set that applies once all standbys stream. It excludes standbys whose replication was
// stopped, and standbys that a major upgrade keeps on the old version. If too few remain and the spec has
// on_standby_loss = "degrade", K is lowered to their number.
func (d *cluster) fullSyncSet() state.SyncSet {
	set, enough := failover.SyncSetAmong(d.topology(), d.primary.Name, func(name string) bool { return !d.rec.ReplicationSuspended(name) })
	if !enough && d.desired.Replication.OnStandbyLoss == spec.OnStandbyLossDegrade {
		set.K = len(set.Members)
	}
	return set
}

// streamsOnTimeline reports whether a standby streams on the primary's timeline, and so has no WAL that the primary
// lacks. A diverged standby also streams for a moment, but on its own timeline.
func (d *cluster) streamsOnTimeline(name string) bool {
	view := d.obs.Nodes[name]
	return view.StreamingFrom(d.rec.Assignments[name].Upstream()) &&
		view.Report.Server.Receiver.Timeline == d.obs.Nodes[d.primary.Name].Report.Server.Timeline
}

// canJoinSyncSet reports whether a standby streams on the primary's timeline, under the application_name that sync sets
// use. An adopted standby has another name until it reconnects. A standby whose data directory is unreadable is
// excluded: it cannot promise, so as a member it would block a failover.
func (d *cluster) canJoinSyncSet(name string) bool {
	if d.rec.Assignments[name].HasWALStore() {
		return d.witnessConfirms(name)
	}
	if d.rec.Assignments[name].Data.CascadeTimeline != 0 {
		return false // it has not been seen to stream from the primary itself
	}
	if d.obs.Nodes[name].Report.Data.Standing != pg.WALProven {
		return false // S11
	}
	named := d.rec.Assignments[name].Adoption() == nil || d.obs.Nodes[d.primary.Name].Report.Server.SendsTo(name)
	readable := d.obs.Nodes[name].Report.Data.State == pg.DirCluster
	return named && d.streamsOnTimeline(name) && !d.receiverHangs(name) && readable
}

// standbyLost reports whether a member of the sync set will not stream soon. That is the case if the member is
// unreachable, reports a problem, is being cloned or rewound, or receives no WAL while it runs or waits to become
// consistent. A standby that is restarting or changing its upstream is not lost.
func (d *cluster) standbyLost(name string) bool {
	view := d.obs.Nodes[name]
	current := d.rec.Assignments[name]
	report := view.Report
	switch {
	case current.HasWALStore():
		return d.witnessLost(name)
	case !view.Reachable, report.Problem != nil, report.Data.State != pg.DirCluster,
		report.Data.Generation < current.Data.Generation, report.Data.Rewinding:
		return true
	case report.Server.State == pg.ServerStopped && report.Data.WasPrimary():
		return true // it has to be rewound
	case report.Data.Standing == pg.WALUnproven:
		return true // it must confirm no commits (S11)
	case report.DataReplacement() == state.StepClone, report.DataReplacement() == state.StepRewind:
		return true
	case current.Data.Spooled(), report.Server.AwaitsSnapshot():
		// Only the primary shows whether such a standby confirms commits.
		return view.UnconfirmedFor > state.StreamLossLimit
	}
	return d.streamLost(name) || d.receiverHangs(name)
}

// receiverHangs reports whether a standby still shows a connection that its upstream has long since closed.
func (d *cluster) receiverHangs(name string) bool { return d.obs.ReceiverHangs(d.rec, name) }

// streamLost reports whether a standby has stopped receiving WAL although the primary is known to work. While the
// primary itself may be lost, the sync set must stay unchanged, so that the standbys' promises (see package failover)
// prove that they have every commit.
func (d *cluster) streamLost(name string) bool { return d.obs.StreamLost(name, d.primary.Name) }

// inSyncSet reports whether commits may wait for the node, that is, whether it is in any sync set that is still
// relevant.
func (d *cluster) inSyncSet(name string) bool {
	return slices.ContainsFunc(d.rec.Sync.All(), func(s state.SyncSet) bool { return slices.Contains(s.Members, name) })
}

// archiveFetchTimeout is how long a standby that cannot stream may receive no WAL from the backup repository before it
// is re-cloned.
const archiveFetchTimeout = time.Minute

// MissingWAL reports whether a standby is not streaming and cannot resume. Either the upstream has removed the WAL that
// the standby needs next (which a lost slot also shows), or the standby's timeline is not in the upstream's history.
// The timeline of a manually promoted server is not checked, because its agent stops that server.
//
// After a start, a standby replays its local WAL before it streams, which can take hours with recovery_min_apply_delay.
// Only then is it known which WAL the standby needs next.
//
// A standby that is not yet consistent reports neither its timeline nor whether it has received more WAL than it has
// replayed. While the primary sends WAL to such a standby, nothing is missing. Otherwise the awaited WAL also counts as
// missing after archiveFetchTimeout.
func MissingWAL(node string, v, upstream state.NodeView) bool {
	if !v.Reachable || v.Report.Server.Receiver.Streaming() || !upstream.Running() {
		return false
	}
	sender := upstream.Report.Server
	server := v.Report.Server
	slot, _ := slotOf(sender, node)
	switch {
	case slot.WALStatus == "lost":
		return true
	case server.AwaitsSnapshot() && sender.SendsTo(node):
		return false
	case server.State == pg.ServerStarting && !server.AwaitsSnapshot():
		// It is not consistent yet. With AwaitsSnapshot it would be consistent, but accept no connections.
		if server.AwaitedWAL == 0 || sender.SendsTo(node) {
			return false
		}
		removed := server.AwaitedWAL < sender.OldestWAL
		return removed || v.Report.NotStreamingFor >= archiveFetchTimeout
	case !server.IsStandby():
		return false
	}
	endKnown := server.AllWALRead && server.LSN != 0
	behind := endKnown && sender.OldestWAL != 0 && server.LSN < sender.OldestWAL
	onLaterTimeline := sender.Timeline != 0 && server.Timeline > sender.Timeline
	return behind || onLaterTimeline
}

// canCatchUpFromArchive reports whether a standby that cannot stream may still get the missing WAL from the backup
// repository. It gets archiveFetchTimeout from the loss of its stream, and again from each file that it fetches.
func (d *cluster) canCatchUpFromArchive(v state.NodeView) bool {
	report := v.Report
	hasArchive := d.rec.Spec != nil && d.rec.Spec.Archive != nil
	hasServer := v.Running() || report.Server.State == pg.ServerStarting
	if !hasArchive || !hasServer {
		return false
	}
	primary := d.obs.Nodes[d.rec.Primary].Report.Server
	if primary.Timeline != 0 && report.Server.Timeline > primary.Timeline {
		return false // no WAL leads back to the primary's timeline
	}
	fetchedRecently := report.SinceArchiveFetch > 0 && report.SinceArchiveFetch < archiveFetchTimeout
	return report.NotStreamingFor < archiveFetchTimeout || fetchedRecently
}

// readyToClone reports whether a standby can be cloned from the primary now. That requires the replication role, and
// the slot that retains WAL on the primary until the standby streams.
func (d *cluster) readyToClone(node string) bool {
	view := d.obs.Nodes[d.primary.Name]
	// The primary creates the replication role when it finishes its first assignment.
	if d.rec.SystemID == 0 || !d.primaryTakesWrites() || view.Report.AppliesFirst() {
		return false
	}
	slot, found := slotOf(view.Report.Server, node)
	return found && slot.WALStatus != "lost"
}

// slotMayBeDropped reports whether the slot that the primary has reported for a node may be gone, or about to go. That
// happens if the node is added again just after its removal, which has dropped the slot.
func (d *cluster) slotMayBeDropped(node string) bool {
	current := d.rec.Assignments[d.primary.Name]
	isOutdated := d.obs.Nodes[d.primary.Name].Freshness(current) != state.Current
	return isOutdated || !slices.Contains(current.Slots, pg.SlotName(node))
}

// slotOf returns the replication slot that a server has for a node.
func slotOf(server pg.Server, node string) (slot pg.Slot, found bool) {
	byName := func(s pg.Slot, name string) int { return strings.Compare(s.Name, name) }
	if i, found := slices.BinarySearchFunc(server.Slots, pg.SlotName(node), byName); found {
		return server.Slots[i], true
	}
	return pg.Slot{}, false
}

// commitWaitLimit is how long commits wait for other standbys before a paused replay is resumed. Resuming cannot be
// undone, so the limit is well above the time that standbys need to reconnect after a restart of the primary.
const commitWaitLimit = 5 * time.Second

// commitsAreStuck reports whether the primary has had fewer standbys than a commit needs for commitWaitLimit.
// Standbys in the primary's zone count only as far as each commit would still reach another zone (SpanningMembers).
func (d *cluster) commitsAreStuck() bool {
	var available []string
	for _, n := range d.rec.Spec.Nodes {
		connected := d.obs.Nodes[n.Name].NotSentWALFor <= commitWaitLimit && !d.rec.Assignments[n.Name].Cascaded()
		if d.rec.Topology().MayConfirm(n, d.primary.Name) && connected {
			available = append(available, n.Name)
		}
	}
	available = d.rec.Topology().SpanningMembers(d.primary.Name, available)
	return d.primaryTakesWrites() && len(available) < min(d.rec.Sync.Target().K, d.rec.Spec.Replication.SyncStandbys)
}

// streamRepair returns the reason why a standby must be restarted in order to receive WAL, or an empty string. A WAL
// receiver that hangs may be waiting for a slow disk, so it is left alone as long as other standbys confirm the commits.
func (d *cluster) streamRepair(name string) string {
	view := d.obs.Nodes[name]
	switch {
	case d.obs.NeedsRestartToStream(d.rec, name):
		return "it receives no WAL, and its binaries were replaced: " + view.Report.Server.Binaries.String()
	case view.Running() && d.receiverHangs(name) && d.inSyncSet(name) && d.commitsAreStuck():
		return "commits wait for it, and its WAL receiver hangs"
	}
	return ""
}

// hasDamagedWAL reports whether a standby cannot replay WAL that it may have acknowledged.
func hasDamagedWAL(view state.NodeView, current state.Assignment) bool {
	return view.Reachable && current.DamagedUpTo(view.Report.Server) != 0
}

// damagedAgain reports whether a standby was restarted to receive damaged WAL again, and that copy is damaged too.
func damagedAgain(view state.NodeView, current state.Assignment) bool {
	r := view.Report
	return view.Reachable && current.Data.CatchingUp() && r.Server.StuckAtDamage() && r.StartedFor(current)
}
