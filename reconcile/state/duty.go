package state

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/ramhq/ram/pg"
)

// DutyKind names one of the states of a Duty. reconcile/DESIGN.md shows the transitions.
type DutyKind string

const (
	// DutyNone is the state of a witness without WAL, and of a node that has no assignment yet.
	DutyNone DutyKind = ""
	// DutyPrimary accepts writes. Only Record.Primary can be assigned it (S1).
	DutyPrimary DutyKind = "primary"
	// DutyFollow replicates from an upstream.
	DutyFollow DutyKind = "follow"
	// DutyDetach accepts no more WAL from any primary. A server that runs as a primary is killed.
	DutyDetach DutyKind = "detach"
	// DutyDrain is like DutyDetach, but a primary shuts down with a shutdown checkpoint, so that its standbys and the
	// archive receive everything that it wrote.
	DutyDrain DutyKind = "drain"
	// DutyBranch is like DutyDetach, but a previous primary is not rewound. It starts as a standby at the end of its own
	// WAL, so that it can be promoted from there.
	DutyBranch DutyKind = "branch"
	// DutyRetire stops the server of a removed node, and renames its data directory.
	DutyRetire DutyKind = "retire"
	// DutyReceive makes a witness store the primary's WAL and confirm commits.
	DutyReceive DutyKind = "receive"
	// DutySeal is DutyDetach for a witness: it accepts no more WAL, and serves its WAL to standbys.
	DutySeal DutyKind = "seal"
	// DutyDiscard deletes the WAL of a witness.
	DutyDiscard DutyKind = "discard"
)

// Duty is the part that a node's server has in replication. Only the parameters of its Kind are set, so those of any
// other kind read as zero. To change the kind, replace the whole value with the result of Primary.Duty, Follow.Duty,
// Detach, Drain, Branch or Retire. The zero Duty is DutyNone.
type Duty struct {
	Kind    DutyKind `json:"kind,omitempty"`
	Primary Primary  `json:"primary,omitzero"`
	Follow  Follow   `json:"follow,omitzero"`
	Replay  Replay   `json:"replay,omitzero"`
	Receive Receive  `json:"receive,omitzero"`
}

// Primary holds the parameters of DutyPrimary.
type Primary struct {
	// Branched is set if the node was chosen in DutyBranch.
	Branched bool `json:"branched,omitempty"`
	// RestartedInPlace is set if the latest start permit restarts a stopped server in the same term.
	RestartedInPlace bool `json:"restarted_in_place,omitempty" compare:"-"`
}

// Follow holds the parameters of DutyFollow.
type Follow struct {
	// Upstream is the server from which the standby is cloned and replicates. It is required.
	Upstream *Upstream `json:"upstream"`
	// Primary is the primary if Upstream is another standby, and otherwise nil.
	Primary *Upstream `json:"primary,omitempty"`
	// Bypassed is a working standby from which this one has recently failed to stream; empty for none.
	Bypassed string `json:"bypassed,omitempty"`
	// Rewind is set if the standby has WAL beyond the point where its upstream's timeline began.
	Rewind bool `json:"rewind,omitempty"`
	// FinishReplay is set if commits wait for the standby; see Assignment.FinishesReplay.
	FinishReplay bool `json:"finish_replay,omitempty"`
	// Spool is set while ramd receives the WAL in place of PostgreSQL.
	Spool Spool `json:"spool,omitzero"`
}

// Replay holds the parameters of DutyDetach, DutyDrain and DutyBranch.
type Replay struct {
	// CatchUpTo is where the last WAL record of a cleanly stopped primary begins. The standby receives that record before
	// it disconnects. Zero for none.
	CatchUpTo pg.LSN `json:"catch_up_to,omitempty"`
	// HandedOver is where the shutdown checkpoint of a previous primary begins, if its successor was chosen with that
	// record; otherwise zero. A data directory that ends with it has not diverged, and starts without a rewind.
	HandedOver pg.LSN `json:"handed_over,omitempty" since:"9"`
	// Finish is set if the standby may be promoted; see Assignment.FinishesReplay.
	Finish bool `json:"finish,omitempty"`
	// FetchFrom is Transfer.From for the recipient of a transfer, and otherwise empty.
	FetchFrom string `json:"fetch_from,omitempty"`
	// Standby is the server of FetchFrom if that is a standby, and otherwise nil. It has no slot.
	Standby *Upstream `json:"standby,omitempty"`
}

// Duty returns DutyPrimary with these parameters.
func (p Primary) Duty() Duty { return Duty{Kind: DutyPrimary, Primary: p} }

// Duty returns DutyFollow with these parameters.
func (f Follow) Duty() Duty { return Duty{Kind: DutyFollow, Follow: f} }

// Detach returns DutyDetach.
func Detach(r Replay) Duty { return Duty{Kind: DutyDetach, Replay: r} }

// Drain returns DutyDrain.
func Drain(r Replay) Duty { return Duty{Kind: DutyDrain, Replay: r} }

// Branch returns DutyBranch.
func Branch(r Replay) Duty { return Duty{Kind: DutyBranch, Replay: r} }

// Retire returns DutyRetire.
func Retire() Duty { return Duty{Kind: DutyRetire} }

// validate returns an error for an unknown kind, for a missing required parameter, and for parameters of another kind.
// DutyNone is not valid in an assignment that is issued.
func (d Duty) validate() error {
	own := Duty{Kind: d.Kind}
	switch d.Kind {
	case DutyPrimary:
		own.Primary = d.Primary
	case DutyFollow:
		if d.Follow.Upstream == nil {
			return errors.New("the duty follow has no upstream")
		}
		own.Follow = d.Follow
	case DutyDetach, DutyDrain, DutyBranch:
		own.Replay = d.Replay
	case DutyReceive:
		if d.Receive.Upstream == nil || d.Receive.Timeline == 0 {
			return errors.New("the duty receive has no upstream or no timeline")
		}
		own.Receive = d.Receive
	case DutyRetire, DutySeal, DutyDiscard:
	default:
		return fmt.Errorf("unknown duty %q", d.Kind)
	}
	if d != own {
		return fmt.Errorf("the duty %s has parameters of another duty", d.Kind)
	}
	return nil
}

// Role returns the role that the duty implies, or an empty Role for a node without PostgreSQL.
func (a Assignment) Role() Role {
	switch a.Duty.Kind {
	case DutyPrimary:
		return RolePrimary
	case DutyFollow, DutyDetach, DutyDrain, DutyBranch:
		return RoleStandby
	case DutyRetire:
		return RoleRetired
	}
	return ""
}

// HoldsData reports whether the node is a primary or a standby.
func (a Assignment) HoldsData() bool { return a.Role() == RolePrimary || a.Role() == RoleStandby }

// Upstream returns the upstream in DutyFollow and DutyReceive, and otherwise nil. The caller must not modify it.
func (a Assignment) Upstream() *Upstream {
	return cmp.Or(a.Duty.Follow.Upstream, a.Duty.Receive.Upstream)
}

// Detached reports whether the node is a standby without an upstream: DutyDetach, DutyDrain or DutyBranch.
func (a Assignment) Detached() bool { return a.Role() == RoleStandby && a.Duty.Kind != DutyFollow }

// Draining reports whether the duty is DutyDrain.
func (a Assignment) Draining() bool { return a.Duty.Kind == DutyDrain }

// FinishesReplay reports whether a standby must replay its local WAL without delay. Its agent resumes a paused replay,
// suspends recovery_min_apply_delay, terminates sessions that block replay, and restarts the server once if replay is
// stuck.
func (a Assignment) FinishesReplay() bool {
	return a.Duty.Follow.FinishReplay || a.Duty.Replay.Finish || a.Data.Spooled()
}

// KeepsOwnHistory reports whether the node continues with the history that it wrote as a previous primary.
func (a Assignment) KeepsOwnHistory() bool {
	return a.Duty.Kind == DutyBranch || a.Duty.Primary.Branched
}
