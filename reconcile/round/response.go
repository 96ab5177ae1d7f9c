package round

import (
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/state"
)

// Sender classifies the sender of a report.
type Sender int

const (
	// Member is a member of the cluster. The leader stores only the reports of members.
	Member Sender = iota
	// OtherGroup is a member of another Raft group, as exists after a takeover. Such a node must keep its data.
	OtherGroup
	// NonMember is a node that was removed or replaced, or has not joined yet. The response makes a former member retire
	// its data, so the leader must first confirm its leadership with a majority.
	NonMember
)

// SenderOf classifies the sender of a report.
func SenderOf(rec *state.Record, r state.Report) Sender {
	if !rec.Formed() {
		return Member // the cluster state has no list of members yet
	}
	if r.ClusterID != "" && r.ClusterID != rec.ClusterID {
		return OtherGroup
	}
	// The incarnation identifies the node's Raft directory. A machine that was replaced has an old incarnation.
	member, known := rec.Members[r.Node]
	if !known || member.Incarnation != r.Incarnation {
		return NonMember
	}
	return Member
}

// NeedsQuorum reports whether the leader must confirm its leadership with a majority before it responds to a report with
// an assignment. An agent acts on a new assignment only if a live leader has confirmed it (S4 in ARCHITECTURE.md).
func NeedsQuorum(r state.Report, a state.Assignment) bool {
	return !IsAssigned(r) || r.ReceivedSerial() != a.Serial
}

// IsAssigned reports whether the agent that sent r has received an assignment since it started.
func IsAssigned(r state.Report) bool { return r.ReceivedSerial() > 0 }

// Pause has the fields of agent.Instructions that keep an agent from acting on its assignment.
type Pause struct {
	// Paused is set if the agent must change nothing.
	Paused bool
	// OtherPrimary is set if another server is known to be a primary, and no lease fences either server. Paused is then
	// set too.
	OtherPrimary bool
}

// PauseFor returns whether the agent of a node must pause. isAssigned is the result of IsAssigned for a response, and
// true for a push. PauseFor calls view only during an adoption.
func PauseFor(rec *state.Record, node string, isAssigned bool, view View) Pause {
	pause := adoptionPause(rec, node, isAssigned, view)
	if rec.Pause != nil {
		pause.Paused = true
	}
	return pause
}

// adoptionPause keeps a node from starting the primary of an existing cluster while another node may run a primary too.
// No lease fences these servers until the adoption has ended, and an operator may have promoted any of them. isAssigned
// is set if the node's agent has received an assignment since it started.
func adoptionPause(rec *state.Record, node string, isAssigned bool, view View) Pause {
	if rec.Assignments[node].Role() != state.RolePrimary || !adopt.Pending(rec, rec.Spec) {
		return Pause{}
	}
	if other, certain := adopt.OtherPrimary(rec, view.Observed(), node); other != "" {
		// certain is false if the other node is unreachable, and so only may have been promoted.
		return Pause{Paused: true, OtherPrimary: certain}
	}
	if isAssigned {
		return Pause{} // a new leader does not interrupt an adoption that is in progress
	}
	// The agent has just started, so its host may have been down for long. It waits for the reports of the other nodes.
	return Pause{Paused: !view.ReadyToDecide()}
}
