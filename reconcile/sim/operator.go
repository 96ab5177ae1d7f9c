package sim

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// runOperator sends a random operator command to a leader.
func (w *World) runOperator(*host) {
	h := w.anyLeader()
	if h == nil {
		return
	}
	rec := h.appliedRecord()
	data := slices.DeleteFunc(slices.Clone(rec.Spec.Nodes), func(n spec.Node) bool { return !n.HasData() })
	target := ""
	if w.chance(50) {
		target = data[w.random.IntN(len(data))].Name
	}
	if target == rec.Primary {
		target = ""
	}
	ready := rec.Primary != "" && rec.SystemID != 0 || rec.Failover != nil
	switch n := w.random.IntN(20); {
	case n < 6 && ready:
		w.requestFailover(h, state.KindSwitchover, target, false)
	case n < 10 && ready:
		w.requestFailover(h, state.KindFailover, target, false)
	case n < 11 && ready:
		w.requestFailover(h, state.KindFailover, target, true)
	case n < 13:
		_ = w.decide(h, state.Command{Pause: &state.SetPause{Paused: rec.Pause == nil}}, "OPERATOR pause or resume")
	default:
		w.changeReplication(h)
	}
}

// requestFailover requests a failover or a switchover on behalf of an operator. An operator who accepts data loss also
// confirms that the old primary has stopped, if that is true.
func (w *World) requestFailover(h *host, kind state.FailoverKind, target string, acceptLoss bool) {
	rec := h.appliedRecord()
	old := w.byName[liveness.MonitoredNode(rec)]
	consent := failover.Consent{Loss: acceptLoss, OldPrimaryStopped: acceptLoss && old != nil && old.server == nil}
	if acceptLoss {
		w.acceptLoss()
	}
	begin := failover.BeginRequested(rec, kind, target, consent)
	_ = w.decide(h, state.Command{BeginFailover: begin}, fmt.Sprintf("OPERATOR %s to %q, consent: %+v", kind, target, consent))
}

// anyLeader returns a host that considers itself the leader, or nil.
func (w *World) anyLeader() *host {
	for _, h := range w.hosts {
		if h.responsive() && h.ramd.leadership != nil && h.appliedRecord().Spec != nil {
			return h
		}
	}
	return nil
}

// forceFailover simulates an operator's response to a lost data directory, or to lost evidence: if no node is known to
// have every acknowledged write, the failover waits until an operator accepts data loss. The operator also repeats a
// consent whose failover was interrupted before the promotion.
func (w *World) forceFailover() {
	rec := w.Record
	p := w.byName[rec.Primary]
	unusable := p != nil && (p.disk.state != pg.DirCluster || w.rolledBack && p.server == nil)
	interrupted := w.contract.lossPending && rec.Failover != nil
	stuckAfterLoss := w.dataLost && (rec.Failover != nil || unusable)
	if !stuckAfterLoss && !interrupted && !w.evidenceIsLost() && !w.proofIsLost() {
		w.keepPrimary()
		return
	}
	target := ""
	for _, h := range w.hosts {
		n, known := rec.Spec.Node(h.name)
		hasData := h.disk.state == pg.DirCluster && !h.disk.rewinding
		promotable := known && n.Promotable()
		if promotable && hasData && h.disk.dataDirectory().WasPrimary() {
			target = h.name
		}
	}
	target = cmp.Or(w.lastCopyInPassiveSite(), target)
	for _, h := range w.hosts {
		if h.responsive() && h.ramd.leadership != nil {
			w.requestFailover(h, state.KindFailover, target, true)
		}
	}
}

// lastCopyInPassiveSite returns a promotable node of a passive site that has the cluster's data, if no node of the active
// site has any. Otherwise it returns "". ram never changes the active site by itself.
func (w *World) lastCopyInPassiveSite() (node string) {
	rec := w.Record
	for _, n := range rec.DataNodes() {
		h := w.byName[n.Name]
		if h.disk.state != pg.DirCluster || h.lacksRestoredData(rec) {
			continue
		}
		if !rec.Passive(n.Name) {
			return ""
		}
		if n.Promotable() {
			node = n.Name
		}
	}
	return node
}

// keepPrimary ends the waits in which no write is lost, but ram cannot know that. The operator names the node that has
// every write, so checkNewPrimary still applies S2.
func (w *World) keepPrimary() {
	leader := w.quorumLeader()
	p := w.byName[liveness.MonitoredNode(w.Record)]
	if leader == nil || p == nil || w.rolledBack {
		return
	}
	obs := leader.observed()
	if w.isDisputedAfterACrash(p, obs) || w.needsAStrayStandby(p, obs) || w.needsAnEmptySpool(obs) {
		w.contract.keptPrimary = p.name
		w.requestFailover(leader, state.KindFailover, p.name, true)
	}
}

// isDisputedAfterACrash reports whether the primary has completed a crash recovery while its ramd was down, has then
// stopped, and cannot be replaced. Its WAL is the same as after a start on a snapshot; see "Snapshots and power failures" in
// examples/guides/reference/failures.md.
func (w *World) isDisputedAfterACrash(p *host, obs state.Observed) bool {
	if p.server != nil || !p.hasUnobservedCrash() {
		return false
	}
	if w.quorumCanReplace(p) {
		return false
	}
	return failover.Expect(w.Record, obs, state.KindFailover, p.name, true).KeepsDisputedPrimary()
}

// needsAStrayStandby reports whether the primary has had a cold start, and could be shown to have lost no WAL only with a
// standby that has run without standby.signal (S4, S11).
func (w *World) needsAStrayStandby(p *host, obs state.Observed) bool {
	primary := obs.Nodes[p.name].Report
	if !primary.ColdStart() || w.quorumCanReplace(p) {
		return false
	}
	return slices.ContainsFunc(w.hosts, func(h *host) bool {
		if !h.disk.hasStrayWAL {
			return false
		}
		received := obs.Nodes[h.name].Report.Data.ReceivedUpTo
		if p.hasUnobservedCrash() && primary.UnwatchedRun.MayHide(received) {
			return true // it has received WAL that the primary wrote while ram did not observe it
		}
		// If it has run with standby.signal again, it may have received all of its WAL.
		return h.disk.files.Standby && primary.WALEnd != nil && received > primary.WALEnd.LSN
	})
}

// needsAnEmptySpool reports whether a failover waits for a spool that was still empty when its ramd restarted, because ram
// cannot distinguish that spool from a lost one. The node that the previous failover chose has every acknowledged write, but
// after a cold start it may only appear not to have been promoted; see examples/guides/known-issues.md.
func (w *World) needsAnEmptySpool(obs state.Observed) bool {
	if w.Record.Failover == nil || w.dataLost {
		return false
	}
	in := failover.GatherInput(w.Record, obs)
	if !in.OldPrimary.PromotionNotStarted || in.WaitedFor < in.WaitLimit {
		return false
	}
	if chosen, _ := in.Candidate(in.OldPrimary.Node); !chosen.ColdStart {
		return false
	}
	return slices.ContainsFunc(in.Nodes, func(n state.Candidate) bool {
		return n.CatchingUp && w.byName[n.Node].restartedWithEmptySpool
	})
}

// quorumCanReplace reports whether the other nodes can show that they have every write which the primary has acknowledged.
func (w *World) quorumCanReplace(p *host) bool {
	var others []string
	for _, h := range w.hosts {
		if h != p && !h.disk.hasStrayWAL {
			others = append(others, h.name)
		}
	}
	return state.Synchronous(w.Record.Sync.All()) && !w.safetyNeedsOthers(others)
}

// hasUnobservedCrash reports whether ramd has missed a crash recovery of the latest postmaster.
func (h *host) hasUnobservedCrash() bool {
	return h.unobservedCrash != 0 && h.unobservedCrash == h.disk.lastStart
}

// proofIsLost reports whether the primary has had a cold start, and cannot be compared with a previous primary that has
// lost ramd's directory. That directory had the proof that the node wrote its WAL itself (S11), so the outage lasts until an
// operator consents.
func (w *World) proofIsLost() bool {
	leader := w.quorumLeader()
	if leader == nil {
		return false
	}
	nodes := leader.observed().Nodes
	if !nodes[w.Record.Primary].Report.ColdStart() {
		return false
	}
	return slices.ContainsFunc(w.hosts, func(h *host) bool {
		data := nodes[h.name].Report.Data
		return h.memberships > 0 && data.HasControlFileOfPrimary() && data.ReceivedUpTo != 0
	})
}

// evidenceIsLost reports whether the old primary of a failover has had a cold start, and no quorum can show that its
// disks are current: commits have not waited for standbys, or a removed member of a sync set will never report again.
// The outage lasts until an operator consents; see "Snapshots and power failures" in
// examples/guides/reference/failures.md.
func (w *World) evidenceIsLost() bool {
	rec, leader := w.Record, w.quorumLeader()
	if rec.Failover == nil || leader == nil || !leader.observed().Nodes[rec.Failover.OldPrimary].Report.ColdStart() {
		return false
	}
	isGone := func(name string) bool {
		_, inSpec := rec.Spec.Node(name)
		return !inSpec && !w.byName[name].isMember(rec)
	}
	return slices.ContainsFunc(rec.Sync.All(), func(s state.SyncSet) bool { return s.K == 0 || slices.ContainsFunc(s.Members, isGone) })
}

// changeReplication changes the replication mode, the number of synchronous standbys, or
// priorities.
func (w *World) changeReplication(h *host) {
	rec := h.appliedRecord()
	next := copySpec(rec.Spec)
	r := &next.Replication
	for i := range next.Nodes {
		n := &next.Nodes[i]
		mayChange := n.HasData() && n.Name != rec.Primary && rec.Failover == nil
		if mayChange && w.chance(20) {
			n.Priority = 50 * w.random.IntN(3)
			if w.dataLost { // it may have the only complete data
				n.Priority += 50
			}
		}
	}
	switch w.random.IntN(4) {
	case 0:
		r.Mode, r.SyncStandbys = spec.ModeAsync, 0
	default:
		r.Mode, r.SyncStandbys = spec.ModeQuorum, 1+w.random.IntN(2)
	}
	r.OnStandbyLoss = spec.OnStandbyLossWait
	if w.chance(20) {
		r.OnStandbyLoss = spec.OnStandbyLossDegrade
	}
	for i, n := range next.Nodes {
		if first, _ := w.first.Node(n.Name); first.WAL {
			next.Nodes[i].WAL = r.Mode == spec.ModeQuorum && w.chance(90)
		}
	}
	limitSyncStandbys(&next)
	w.acceptFrom(h, &next, "new spec, mode "+string(r.Mode))
}

// changeNodes removes a node from the spec, or adds it back.
func (w *World) changeNodes(o *host) {
	h := w.anyLeader()
	if h == nil {
		return
	}
	rec := h.appliedRecord()
	next := copySpec(rec.Spec)
	isTarget := func(n spec.Node) bool { return n.Name == o.name }
	what := "removes " + o.name
	switch i := slices.IndexFunc(next.Nodes, isTarget); {
	case i < 0:
		next.Nodes, what = append(next.Nodes, o.node), "adds "+o.name+" again"
	case rec.Failover != nil && rec.Failover.OldPrimary == o.name || w.dataLost:
		return // it may have the only complete data
	default:
		next.Nodes = slices.Delete(next.Nodes, i, i+1)
	}
	if len(next.Nodes) >= 2 {
		w.acceptFrom(h, &next, what)
	}
}

// changeSettings changes parameters, ports, wal_dir, TLS or pg_hba.conf in the spec, or adds a new node.
func (w *World) changeSettings(*host) {
	h := w.anyLeader()
	if h == nil {
		return
	}
	rec := h.appliedRecord()
	next := copySpec(rec.Spec)
	g := Generator{random: w.random, nodes: 100 + len(w.hosts)}
	switch n := w.random.IntN(8); {
	case n < 3:
		g.parameter(&next)
	case n < 4:
		g.walDir(&next)
	case n < 5:
		g.port(&next)
	case n < 6:
		g.hba(&next)
	case n < 7 && w.chance(50):
		if next.Postgres.TLS != spec.TLSOff {
			next.Postgres.TLS = spec.TLSOff
		} else {
			next.Postgres.TLS = ""
		}
	case n < 7:
		g.nodeParameter(&next.Nodes[w.random.IntN(len(next.Nodes))], rec.Primary)
	case len(w.hosts) < len(w.first.Nodes)+2:
		g.addNode(&next)
	}
	w.acceptFrom(h, &next, "changes settings")
}

// acceptFrom applies a spec through h, which considers itself the leader. It does nothing if the spec would be
// rejected.
func (w *World) acceptFrom(h *host, next *spec.Cluster, what string) {
	rec := h.appliedRecord()
	repairTree(next)
	if len(planner.Rejections(rec, next)) > 0 || next.Replication.Mode == spec.ModeQuorum && next.Replication.SyncStandbys < 1 {
		return
	}
	for _, n := range next.Nodes {
		w.addHost(n)
	}
	accept := &state.AcceptSpec{Spec: next, Base: rec.Revision, Trigger: state.TriggerApply}
	_ = w.decide(h, state.Command{AcceptSpec: accept}, "OPERATOR "+what)
}

// RequestAction commits an operator's request for an action, such as a restart, on the given nodes. It returns an error
// if the request is rejected or not committed.
func (w *World) RequestAction(cause state.Trigger, nodes ...string) error {
	w.SeenSteps = nil
	return w.propose(w.electedLeader(), state.Command{RequestAction: &state.RequestAction{Trigger: cause, Nodes: nodes}})
}

// Propose commits a command through the leader. It returns an error if the command is rejected or not committed.
func (w *World) Propose(cmd state.Command) error { return w.propose(w.electedLeader(), cmd) }

// Pause pauses or resumes the cluster.
func (w *World) Pause(paused bool) {
	w.mustPropose(state.Command{Pause: &state.SetPause{Paused: paused}})
}

// resumeCluster resumes a paused cluster, which would otherwise never converge.
func (w *World) resumeCluster() {
	if w.uncommitted != nil && w.uncommitted.cmd.Pause != nil {
		w.uncommitted = nil
	}
	if w.Record.Pause == nil {
		return
	}
	if err := w.commit(state.Command{Pause: &state.SetPause{}}); err != nil {
		panic("sim: " + err.Error())
	}
	for _, h := range w.hosts {
		if h.inGroup() && h.ramd != nil {
			h.acked = len(w.records) - 1
			h.ramd.applied = h.acked
		}
	}
}
