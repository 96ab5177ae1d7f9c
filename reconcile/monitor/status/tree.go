package status

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// SiteStatus is the state of replication to one site.
type SiteStatus struct {
	Name   string   `json:"name"`
	Active bool     `json:"active"`
	Nodes  []string `json:"nodes"`
	// Relays are the nodes of a passive site whose upstream is the primary. Normally there is one.
	Relays []string `json:"relays,omitempty"`
	// LagBytes is how much of the primary's WAL no promotable node of the site is known to have received, and LagSeconds
	// is the age of the oldest such WAL. That is what the loss of the active site would cost. Both are zero for the
	// active site, and -1 if unknown. LagSeconds is accurate to about a second, and restarts with a new Raft leader.
	LagBytes   int64   `json:"lag_bytes"`
	LagSeconds float64 `json:"lag_seconds"`
}

func sitesOf(rec *state.Record, obs state.Observed) (sites []SiteStatus) {
	if rec.Spec == nil {
		return nil
	}
	for _, name := range rec.Spec.Sites() {
		sites = append(sites, siteStatus(name, rec, obs))
	}
	return sites
}

// siteStatus returns the status of a site. The lag of a passive site is that of its promotable node with the most WAL, or
// -1 if that is unknown.
func siteStatus(name string, rec *state.Record, obs state.Observed) SiteStatus {
	s := SiteStatus{Name: name, Active: name == rec.Topology().ActiveSite}
	if !s.Active {
		s.LagBytes, s.LagSeconds = -1, -1
	}
	primary := obs.Nodes[rec.Primary]
	var furthest pg.LSN
	for _, n := range rec.Spec.SiteNodes(name) {
		s.Nodes = append(s.Nodes, n.Name)
		view, assigned := obs.Nodes[n.Name], rec.Assignments[n.Name]
		if s.Active || !assigned.HoldsData() {
			continue
		}
		// A cascaded standby streams from another standby. Any other receives WAL directly from the primary.
		if assigned.Upstream() != nil && !assigned.Cascaded() && view.Running() {
			s.Relays = append(s.Relays, n.Name)
		}
		if !primary.Running() || !n.Promotable() || hasOtherHistory(rec, view, primary.Report.Server) {
			continue
		}
		if received := state.ReceivedLSN(n.Name, view, primary.Report.Server); received > furthest {
			furthest = received
			s.LagBytes = int64(received.Behind(primary.Report.Server.LSN))
			s.LagSeconds = view.BehindFor.Seconds()
		}
	}
	return s
}

// hasOtherHistory reports whether the position in a node's report is not one in the primary's WAL.
func hasOtherHistory(rec *state.Record, view state.NodeView, primary pg.Server) bool {
	r := view.Report
	// On another timeline, only the WAL up to the primary's switchpoint is shared.
	diverged := r.Server.Timeline != primary.Timeline && r.Server.LSN > primary.SwitchPoint
	hasOtherData := r.Data.SystemID != rec.SystemID || rec.PredatesRestore(r.Data)
	return view.Reported && (diverged || hasOtherData)
}

// cascadeLag returns how much of the primary's WAL a cascading standby has not received, and not replayed. It adds up
// the lags of the connections, each of which comes from a single report. known is false if one of them is down.
func cascadeLag(node string, rec *state.Record, obs state.Observed) (received, replayed pg.Bytes, known bool) {
	name := rec.SenderOf(node)
	own, sender := obs.Nodes[node].Report.Server, obs.Nodes[name].Report.Server
	known = true
	if name != rec.Primary {
		received, _, known = cascadeLag(name, rec, obs)
	}
	known = known && obs.Nodes[name].Running() && sender.SendsTo(node)
	return received + state.Lag(node, own, sender), received + state.ReplayLag(node, own, sender), known
}

// addReplication adds the node's place in the replication tree, and its delay.
func (s *NodeStatus) addReplication(rec *state.Record, obs state.Observed) {
	assigned := rec.Assignments[s.Name]
	s.DelaySeconds = assigned.Delay.Std().Seconds()
	if assigned.Delay != 0 && s.ReplayWait == pg.ReplayWaitDelay {
		s.ReplayWait = "" // it is intended
	}
	if assigned.Upstream() != nil {
		s.Upstream = assigned.Upstream().Node
	}
	if !assigned.Cascaded() || s.Role != state.RoleStandby {
		return
	}
	if received, replayed, known := cascadeLag(s.Name, rec, obs); known {
		s.LagBytes, s.ReplayLagBytes = int64(received), int64(max(received, replayed))
	}
}
