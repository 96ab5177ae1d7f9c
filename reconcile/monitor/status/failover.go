package status

import (
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// FailoverStatus describes the failover or switchover in progress.
type FailoverStatus struct {
	Kind       state.FailoverKind `json:"kind"`
	OldPrimary string             `json:"old_primary"`
	Target     string             `json:"target,omitempty"`
	Reason     string             `json:"reason"`
	By         string             `json:"by,omitempty"`
	Since      time.Time          `json:"since"`
	// ElapsedMS is the time in milliseconds since the leader first observed it.
	ElapsedMS  int64 `json:"elapsed_ms"`
	AcceptLoss bool  `json:"accept_data_loss,omitempty"`
	// Phase is "drain" while the old primary shuts down cleanly, and then "choose". It is "transfer" while the next
	// primary fetches missing WAL.
	Phase state.FailoverPhase `json:"phase"`
	// Disconnected lists the standbys that have disconnected from the old primary. Standbys is the total number of
	// standbys.
	Disconnected []string `json:"disconnected"`
	Standbys     int      `json:"standbys"`
	// WaitingFor describes the current blocker; empty if there is none, or without a Raft quorum.
	WaitingFor string `json:"waiting_for,omitempty"`
}

func failoverStatus(rec *state.Record, obs state.Observed, raft RaftStatus) *FailoverStatus {
	current := rec.Failover
	if current == nil {
		return nil
	}
	s := &FailoverStatus{
		Kind: current.Kind, OldPrimary: current.OldPrimary, Target: current.Target, Reason: current.Reason,
		By: current.By, Since: current.At,
		ElapsedMS: obs.Primary.FailoverFor.Milliseconds(), AcceptLoss: current.AcceptLoss,
		Phase: current.Phase, Disconnected: []string{},
	}
	for _, c := range failover.GatherInput(rec, obs).Nodes {
		s.Standbys++
		// A promise is the confirmation that the standby accepts no more WAL from the old primary.
		if c.Promised {
			s.Disconnected = append(s.Disconnected, c.Node)
		}
	}
	switch {
	case rec.Pause != nil:
		s.WaitingFor = "the cluster is paused: run ramctrl resume"
	case raft.HasQuorum:
		// Without a quorum, this node lacks the reports on which the decision depends.
		s.WaitingFor = failover.Decide(rec, obs).WaitingFor
	}
	return s
}
