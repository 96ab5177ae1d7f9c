package majorupgrade

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/spec"
)

// hasRun reports whether a node has a converted data directory on which a server may have run. Before the switch, only
// an operator starts such a server.
func (p *planner) hasRun(node string) bool {
	data := p.Observed.Nodes[node].Report.Data
	return p.local(node).Started && data.State == pg.DirCluster && data.SystemID != p.upgrade.From.ID
}

// responds reports whether the leader has a recent report of a node.
func (p *planner) responds(node string) bool {
	view := p.Observed.Nodes[node]
	return view.Reported && view.Reachable
}

// mayHaveNewWrites reports whether the new system may have acknowledged writes before the switch.
func (p *planner) mayHaveNewWrites() bool {
	primary := p.Record.Primary
	if p.hasRun(primary) {
		return true
	}
	if p.responds(primary) {
		return false
	}
	if p.upgrade.Checkpoint == 0 {
		return false // no standby has been assigned to link its files
	}
	// Only the standbys can show whether they have confirmed commits of a primary whose ramd is down.
	silent := 0
	for _, n := range p.standbys() {
		if p.hasRun(n.Name) {
			return true
		}
		if p.mayConfirm(n) && !p.responds(n.Name) {
			silent++
		}
	}
	// With that many standbys missing, a failover after the rollback would have to wait too.
	k := failover.AllSyncCandidates(p.Topology(), primary).K
	return k > 0 && silent >= k
}

// hasOldData reports whether a node that responds has a data directory with which it can return to the old system.
func (p *planner) hasOldData() bool {
	return slices.ContainsFunc(p.dataNodes(), func(n spec.Node) bool {
		hasData := p.Observed.Nodes[n.Name].Report.Data.State == pg.DirCluster
		return p.responds(n.Name) && hasData && !p.hasRun(n.Name)
	})
}

// describeNewWrites returns what the conversion waits for while the new system may have writes.
func (p *planner) describeNewWrites() string {
	text := fmt.Sprintf("ramd on node %s to respond, because PostgreSQL %d may have accepted writes without ram",
		p.Record.Primary, p.upgrade.To.Version)
	if !p.hasOldData() {
		return text
	}
	return fmt.Sprintf("%s; to roll back regardless, set postgres.version back to %d", text, p.upgrade.From.Version)
}
