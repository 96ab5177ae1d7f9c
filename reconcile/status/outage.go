package status

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// noPrimaryReason returns Status.NoPrimary. A primary whose ramd does not respond may still accept writes, so that alone
// is no reason.
func noPrimaryReason(rec *state.Record, obs state.Observed) string {
	if rec.Spec == nil || rec.SystemID == 0 || rec.Primary == "" || rec.Releasing() {
		return ""
	}
	view := obs.Nodes[rec.Primary]
	switch server := view.Report.Displayed().Server; {
	case view.Reachable && slices.Contains([]pg.ServerState{pg.ServerStopped, pg.ServerStopping, pg.ServerStarting}, server.State):
		return fmt.Sprintf("PostgreSQL on node %s is %s", rec.Primary, server.State)
	case view.Running() && server.Recovery:
		return fmt.Sprintf("node %s has not been promoted yet", rec.Primary)
	case view.Reachable && view.Report.LoginFailure != nil:
		return fmt.Sprintf("PostgreSQL on node %s rejects every login", rec.Primary)
	case failover.Decide(rec, obs).WaitingFor != "":
		return fmt.Sprintf("node %s has failed", rec.Primary)
	}
	return ""
}

// CutOff describes a passive site that has no contact with the active one.
type CutOff struct {
	Site       string `json:"site"`
	ActiveSite string `json:"active_site"`
}

// String describes the situation. Whether the active site works cannot be determined from the passive one.
func (c CutOff) String() string {
	return fmt.Sprintf("site %s has no contact with the active site %s, which may still accept writes", c.Site, c.ActiveSite)
}

// WithoutQuorum completes the status of a node that has no Raft leader. obs has the reports of the members that respond
// to that node.
func (s *Status) WithoutQuorum(rec *state.Record, obs state.Observed, node string) {
	s.Converged = false
	responds := func(n spec.Node) bool { return obs.Nodes[n.Name].Reachable }
	if rec.Spec == nil || !rec.Passive(node) || slices.ContainsFunc(rec.Spec.SiteNodes(rec.Topology().ActiveSite), responds) {
		s.Warnings = append(s.Warnings, fmt.Sprintf("node %s has no contact with a majority of the voters: this is its last "+
			"known state. If the missing nodes are running, run ramctrl status on one of them; otherwise nothing can be "+
			"changed until quorum is restored", node))
		return
	}
	n, _ := rec.Spec.Node(node)
	s.CutOff = &CutOff{Site: n.Site, ActiveSite: rec.Topology().ActiveSite}
	s.Warnings = append(s.Warnings, fmt.Sprintf("this is the last known state. If only the link is down, site %[1]s catches up "+
		"when it returns. If site %[2]s is lost, make sure that it is stopped, and run ramctrl takeover --site %[1]s",
		n.Site, s.CutOff.ActiveSite))
}
