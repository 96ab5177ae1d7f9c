package planner

import (
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// goneAfter is how long a standby must be absent before other servers are restarted without it. It is longer than a
// standby takes to detect a broken connection and reconnect.
const goneAfter = 15 * time.Second

// isGone reports whether a standby's host is lost: for goneAfter, the standby's ramd has not reported and the primary
// has not sent it WAL. If the primary still sends WAL, only the standby's ramd is down, and the standby's server must
// still match the primary's settings. A standby is not considered lost just after a restart of the primary either.
func (d *restartPlanner) isGone(name string) bool {
	view := d.obs.Nodes[name]
	silent := !view.Reachable && view.SinceReport >= goneAfter
	disconnected := d.obs.Nodes[d.primary.Name].Running() && view.NotSentWALFor >= goneAfter
	return name != d.primary.Name && silent && disconnected
}

// restartsWithout reports whether node may restart although the standby absent is unavailable. absent must be lost, and
// either be in a passive site, on which no commit depends, or leave enough other standbys.
func (d *restartPlanner) restartsWithout(node, absent string) bool {
	return d.isGone(absent) && (d.rec.Passive(absent) || d.enoughStandbysWithout(node))
}

// enoughStandbysWithout reports whether enough promotable standbys would stream while node restarts: as many as commits
// wait for, and at least one.
func (d *restartPlanner) enoughStandbysWithout(node string) bool {
	left := 0
	for _, n := range d.nodes {
		if n.Name != node && d.topology().MayConfirm(n, d.primary.Name) && d.healthy(n) {
			left++
		}
	}
	return left >= max(d.rec.Sync.Target().K, 1)
}

// explainDelayedRestarts adds a blocker for each unreachable node that delays restarts.
func (d *restartPlanner) explainDelayedRestarts() {
	for _, n := range d.nodes {
		if !n.HasData() || n.Name == d.primary.Name || d.obs.Nodes[n.Name].Reachable {
			continue
		}
		if waiting := d.restartsDelayedBy(n.Name); len(waiting) > 0 {
			d.out.block(state.CodeNodeUnreachable, n.Name, "node %s blocks the restart of node %s, because only one "+
				"server may be down at a time: bring node %[1]s back, or remove it from the spec to continue "+
				"without it", n.Name, strings.Join(waiting, " and node "))
		}
	}
}

// restartsDelayedBy returns the names of the nodes whose restart waits for the given node, either directly or through
// an earlier step.
func (d *restartPlanner) restartsDelayedBy(node string) []string {
	held := slices.Clone(d.held[node])
	var nodes []string
	for _, s := range d.out.plan.Steps {
		if s.Node == node && s.WaitingFor != "" {
			held = append(held, s.ID)
		}
	}
	for changed := true; changed; {
		changed = false
		for _, s := range d.out.plan.Steps {
			if !slices.Contains(held, s.ID) && slices.ContainsFunc(s.After, func(id string) bool { return slices.Contains(held, id) }) {
				held = append(held, s.ID)
				changed = true
			}
		}
	}
	for _, s := range d.out.plan.Steps {
		if s.Kind == state.StepRestart && s.Node != node && slices.Contains(held, s.ID) {
			nodes = append(nodes, s.Node)
		}
	}
	return nodes
}
