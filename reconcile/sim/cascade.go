package sim

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/spec"
)

// AllowTreeChanges makes Run also change the upstreams in the spec, advance replication slots, and recycle WAL.
func (w *World) AllowTreeChanges() {
	w.enabledFaults = append(w.enabledFaults,
		faultKind{"upstream is changed", 4, (*World).changeUpstream},
		faultKind{"slots are advanced", 4, (*World).advanceSlots})
}

// changeUpstream gives a node a random upstream. If that closes a cycle, the new upstream loses its own.
func (w *World) changeUpstream(o *host) {
	h := w.anyLeader()
	if h == nil {
		return
	}
	next := copySpec(h.appliedRecord().Spec)
	i := slices.IndexFunc(next.Nodes, func(n spec.Node) bool { return n.Name == o.name && n.HasData() })
	upstream := &next.Nodes[w.random.IntN(len(next.Nodes))]
	if i < 0 || !upstream.HasData() || upstream.Delay != 0 || upstream.Site != next.Nodes[i].Site {
		return
	}
	next.Nodes[i].Upstream = upstream.Name
	if !reachesRoot(&next, *upstream) {
		upstream.Upstream = ""
	}
	w.acceptFrom(h, &next, "sets the upstream of "+o.name+" to "+next.Nodes[i].Upstream)
}

// reachesRoot reports whether the upstreams of a node exist and form no cycle.
func reachesRoot(c *spec.Cluster, n spec.Node) bool {
	for range c.Nodes {
		if n.Upstream == "" {
			return n.Name != ""
		}
		n, _ = c.Node(n.Upstream)
	}
	return false
}

// repairTree removes the upstreams and delays that a random change has made invalid.
func repairTree(c *spec.Cluster) {
	for i, n := range c.Nodes {
		if upstream, _ := c.Node(n.Upstream); upstream.Delay != 0 || !reachesRoot(c, n) {
			c.Nodes[i].Upstream = ""
		}
		if n.Priority != 0 {
			c.Nodes[i].Delay = 0
		}
	}
}

// advanceSlots advances the slots of a host as its ramd does periodically, and removes the WAL that they release.
func (w *World) advanceSlots(h *host) {
	leader := w.anyLeader()
	if leader == nil || !w.canReport(h) {
		return
	}
	needed := leader.ramd.leadership.reports.SlotPositions(leader.appliedRecord(), leader.now())
	for _, s := range nodeplan.SlotsToAdvance(h.ramd.assignment, h.probeServer(), needed) {
		h.disk.slots[s.Name].keeps = min(h.disk.flushed, int((s.RestartLSN-lsn(0))/(lsn(1)-lsn(0))))
	}
	h.disk.removeOldWAL()
}

// dueUpTo returns how many of the first limit records a standby may have replayed, given recovery_min_apply_delay.
func (h *host) dueUpTo(limit int) int {
	delay, _ := time.ParseDuration(h.server.settings[spec.DelayParameter]) // absent means zero
	for limit > h.server.replayed && h.w.now-h.disk.wal[limit-1].at < delay {
		limit--
	}
	return limit
}

// checkTree checks that no standbys stream from each other in a cycle, in which all of them would appear to work.
func (w *World) checkTree(h *host) {
	up := h
	for range w.hosts {
		if up.server == nil || up.server.receiver == nil || !up.isSentWAL() {
			return
		}
		up = up.server.receiver.from
		if up == h && h.ramd != nil && h.ramd.assignment.Cascaded() {
			w.violation("%s receives WAL from itself", h.name)
			return
		}
	}
}
