package state

import (
	"fmt"
	"slices"
	"time"
)

// Reservation is the permission for one node's host to go down. While it exists, no other host gets that permission,
// and no other healthy server is restarted.
type Reservation struct {
	Node string `json:"node"`
	By   string `json:"by,omitempty"`
	// Until is the time at which the leader ends the reservation, whatever has become of the host.
	Until time.Time `json:"until"`
	// BootID is the node's Report.BootID when the reservation was granted; empty if it was unknown.
	BootID string `json:"boot_id,omitempty"`
}

// Reserve grants or renews a reservation.
type Reserve struct {
	Reservation Reservation `json:"reservation"`
	// Term is the term for which the reservation was decided. The command is rejected in any other.
	Term uint64 `json:"term"`
}

// EndReservation ends a reservation. It is rejected if that has ended or was renewed.
type EndReservation struct {
	Reservation Reservation `json:"reservation"`
	Reason      string      `json:"reason"`
}

// ReservedNode returns the node that has the reservation, or an empty string.
func (r *Record) ReservedNode() string {
	if r.Reservation == nil {
		return ""
	}
	return r.Reservation.Node
}

// ReservedForOther reports whether a node other than the given one has the reservation.
func (r *Record) ReservedForOther(node string) bool {
	return r.Reservation != nil && r.Reservation.Node != node
}

// String describes the reservation as a sentence.
func (r Reservation) String() string {
	return fmt.Sprintf("the host of node %s may go down until %s", r.Node, r.Until.UTC().Format(time.RFC3339))
}

// AdmitReservation returns a *Conflict if the cluster state alone excludes a reservation for a node, and otherwise nil.
// Transition enforces it, so only one of several concurrent requests succeeds.
func (r *Record) AdmitReservation(node string) error {
	if r.ReservedForOther(node) {
		message := fmt.Sprintf("%s: wait until it is back, or run ramctrl nodes reserve %s --release",
			r.Reservation, r.Reservation.Node)
		return &Conflict{Reason{CodeNodeReserved, message}, "the end of the reservation"}
	}
	// The cluster must be able to adapt to the absence of the host, and to start its server afterwards.
	if err := r.Admit(Claim{Locks: ToPlan.Locks.With(ToChange.Locks)}); err != nil {
		return err
	}
	// The steps of a run may be waiting for this reservation, so they do not prevent its renewal.
	if r.Reservation != nil {
		return nil
	}
	// A step on the node itself may be one that only a reboot can unblock.
	return r.Run.Conflict(func(s RunStep) bool { return s.Node != node && slices.Contains(stoppingSteps, s.Kind) })
}

// stoppingSteps are the kinds of step that take a server or a vote away outside an operation.
var stoppingSteps = []StepKind{StepRestart, StepClone, StepReaddress, StepRetire, StepLeave}

// Conflict returns a *Conflict if an unfinished step matches, unless the run waits for a maintenance window. r may be
// nil.
func (r *Run) Conflict(matches func(RunStep) bool) error {
	if !r.HasWork() {
		return nil
	}
	for _, s := range r.Steps {
		isUnfinished := s.State == StepPending || s.State == StepRunning
		if isUnfinished && matches(s) {
			message := fmt.Sprintf("run %d has yet to %s: see ramctrl plan", r.ID, s.Summary)
			return &Conflict{Reason{CodeRunInProgress, message}, "the end of the run"}
		}
	}
	return nil
}

func (r *Record) reserve(at time.Time, cmd Reserve) error {
	granted := cmd.Reservation
	if _, isMember := r.Members[granted.Node]; !isMember || cmd.Term != r.Term {
		return fmt.Errorf("%w: the primary or the members have changed", ErrStale)
	}
	if err := r.AdmitReservation(granted.Node); err != nil {
		return err
	}
	r.Reservation = &granted
	r.addEvent(at, Event{
		Kind: EventNode, Severity: Info, Node: granted.Node, Message: granted.String(), Reason: "reserved by " + granted.By,
	})
	return nil
}

func (r *Record) endReservation(at time.Time, cmd EndReservation) error {
	node := cmd.Reservation.Node
	if r.Reservation == nil || r.Reservation.Node != node || !r.Reservation.Until.Equal(cmd.Reservation.Until) {
		return fmt.Errorf("%w: the reservation of node %s has ended or was renewed", ErrStale, node)
	}
	r.Reservation = nil
	r.addEvent(at, Event{
		Kind: EventNode, Severity: Info, Node: node,
		Message: fmt.Sprintf("the reservation of node %s has ended", node), Reason: cmd.Reason,
	})
	return nil
}
