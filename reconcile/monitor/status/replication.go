package status

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
)

// Replication is the state of replication from the primary to the standbys.
type Replication struct {
	Primary string `json:"primary"`
	// LSN is where the primary's WAL ends; empty if that is not known.
	LSN string `json:"lsn"`
	// SyncStandbys is how many standbys have to confirm each commit, out of those in Synchronous.
	SyncStandbys int             `json:"sync_standbys"`
	Synchronous  []string        `json:"synchronous"`
	Standbys     []StandbyStatus `json:"standbys"`
	// Slots are the replication slots of the primary.
	Slots []SlotStatus `json:"slots"`
}

// StandbyStatus is the replication to one standby.
type StandbyStatus struct {
	ID   int    `json:"node_id"`
	Node string `json:"node"`
	// Receiver is the state of the standby's WAL receiver: "streaming" in normal operation, and "stopped" if it has none.
	Receiver string `json:"receiver"`
	// Upstream is the standby's assigned upstream node; empty for none.
	Upstream string `json:"upstream"`
	// LSN is the end of the standby's WAL, and ReplayLSN its replay position. They are empty if unknown.
	LSN          string `json:"lsn"`
	ReplayLSN    string `json:"replay_lsn"`
	ReplayPaused bool   `json:"replay_paused"`
	// Stopped is set if an operator has stopped the replication.
	Stopped bool `json:"stopped"`
	// LagBytes is how much of the primary's WAL the standby has not received. LagSeconds is the replay lag of recent
	// WAL, relative to Upstream; zero if there was none. Both are -1 if unknown.
	LagBytes   int64   `json:"lag_bytes"`
	LagSeconds float64 `json:"lag_seconds"`
	// ReplayLagBytes is how much of the primary's WAL the standby has not replayed, including LagBytes; -1 if that is not known.
	ReplayLagBytes int64 `json:"replay_lag_bytes"`
	// Sync is "quorum" if the standby can confirm commits, and "async" otherwise.
	Sync    string `json:"sync"`
	Healthy bool   `json:"healthy"`
	Reason  string `json:"reason"`
}

// ReplicationOf returns the state of replication. The status must have been computed from rec and obs.
func ReplicationOf(rec *state.Record, obs state.Observed, s Status) Replication {
	primary, sync := obs.Nodes[rec.Primary].Report.Server, health.AwaitedStandbys(rec, rec.Sync.Current)
	r := Replication{
		Primary: rec.Primary, SyncStandbys: sync.K, Synchronous: append([]string{}, sync.Members...),
		Standbys: []StandbyStatus{}, Slots: []SlotStatus{},
	}
	for _, n := range s.Nodes {
		switch {
		case n.Name == rec.Primary:
			r.LSN = n.LSN
		case n.Role != state.RoleWitness, rec.Assignments[n.Name].HasWALStore():
			r.Standbys = append(r.Standbys, standbyStatus(n, rec, obs))
		}
	}
	for _, slot := range primary.Slots {
		r.Slots = append(r.Slots, SlotStatus{Slot: slot, RetainedBytes: int64(primary.HeldBy(slot))})
	}
	// The primary's report has the physical slots, and the status has the logical ones.
	r.Slots = append(r.Slots, s.Slots...)
	return r
}

func standbyStatus(n NodeStatus, rec *state.Record, obs state.Observed) StandbyStatus {
	server := obs.Nodes[n.Name].Report.Server
	s := StandbyStatus{
		Node: n.Name, Receiver: "stopped", LSN: n.LSN, LagBytes: -1, LagSeconds: -1, Sync: n.Sync, Healthy: n.Healthy, Reason: n.Reason,
		ReplayPaused: server.ReplayPaused, ReplayLagBytes: -1,
	}
	_, s.Stopped = rec.StoppedReplication[n.Name]
	if rec.Spec != nil {
		known, _ := rec.Spec.Node(n.Name)
		s.ID = known.ID
	}
	if upstream := rec.Assignments[n.Name].Upstream(); upstream != nil {
		s.Upstream = upstream.Node
	}
	if server.Receiver != nil {
		s.Receiver = server.Receiver.Status
	}
	if n.WALStore != nil {
		// A witness has a WAL store in place of a WAL receiver.
		s.Receiver = string(n.WALStore.State)
	}
	if server.ReplayLSN != 0 {
		s.ReplayLSN = server.ReplayLSN.String()
	}
	// Without a position, the lags in n are zero, although they are unknown.
	if n.LSN != "" {
		s.LagBytes, s.ReplayLagBytes = n.LagBytes, n.ReplayLagBytes
	}
	senders := obs.Nodes[rec.SenderOf(n.Name)].Report.Server.Senders
	if i := slices.IndexFunc(senders, func(w pg.WALSender) bool { return w.Application == pg.ApplicationName(n.Name) }); i >= 0 {
		s.LagSeconds = senders[i].ReplayLag.Seconds()
	}
	return s
}
