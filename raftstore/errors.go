package raftstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

var (
	// ErrIncompatible indicates that a newer ramd wrote the log or a snapshot. A Machine returns it, possibly wrapped,
	// from Apply or Restore. The store then stops without applying further entries.
	ErrIncompatible = errors.New("a newer ramd wrote the cluster's raft log; upgrade ramd on this node")

	// ErrOverwritten indicates that the leader has overwritten entries that the Machine has applied. The store then
	// stops. If it is opened again with an empty Machine, it follows the leader.
	ErrOverwritten = errors.New("the Raft leader lacks changes that this node has applied, " +
		"as happens if a host returns from a snapshot while another is down; they are discarded")

	// ErrDiverged indicates that the leader lacks entries that this node cannot discard. The store then stops.
	ErrDiverged = errors.New("this node and the Raft leader have different histories, " +
		"as happens if a host returns from a snapshot while another is down")

	// ErrNotLeader matches every *NotLeaderError.
	ErrNotLeader = errors.New("this node is not the leader")

	// ErrOutcomeUnknown indicates that the caller stopped waiting, or this node lost leadership, before a proposed
	// command was committed. The command may have been applied, may be applied later, or may never be applied.
	ErrOutcomeUnknown = errors.New("the command may or may not have been applied; check the cluster's state before you repeat it")

	// ErrNoQuorum is returned by a call that would change the voters, if too few of the resulting voters respond. The
	// call has not changed them.
	ErrNoQuorum = errors.New("the change of voters is postponed, because a majority of the resulting voters does not respond")

	// ErrClosed is returned by calls on a closed store.
	ErrClosed = errors.New("the raft store is closed")

	// ErrHasState is returned by Bootstrap on a node that already has a log, a vote or a snapshot.
	ErrHasState = errors.New("this node already belongs to a cluster; it cannot be bootstrapped again")

	// ErrLocked indicates that another process has the directory open.
	ErrLocked = errors.New("another ramd is already using it; stop that ramd, or give this one its own --data-dir")

	// ErrForeign indicates that the directory or a snapshot belongs to another node or cluster.
	ErrForeign = errors.New("the Raft state belongs to another node or cluster")

	// ErrNewerFormat indicates that a newer ramd created the directory.
	ErrNewerFormat = errors.New("it was written by a newer ramd")

	// ErrDamaged indicates that files in the directory are corrupt or missing, and that the state cannot be rebuilt
	// from the remaining files.
	ErrDamaged = errors.New("the Raft state is damaged")
)

// NotLeaderError is returned when a call that requires leadership is made on another node.
type NotLeaderError struct {
	// Leader and Address are the leader's node name and raft address. Both are empty if the leader is unknown.
	Leader, Address string
}

// Error returns a message that includes the leader, if known.
func (e *NotLeaderError) Error() string {
	if e.Leader == "" {
		return ErrNotLeader.Error() + ", and no leader is known; try again"
	}
	return fmt.Sprintf("%v; the leader is node %s at %s", ErrNotLeader, e.Leader, e.Address)
}

// Is makes errors.Is(err, ErrNotLeader) true.
func (e *NotLeaderError) Is(target error) bool { return target == ErrNotLeader }

// translate converts a hashicorp/raft error to an error of this package. A node that has just lost leadership gets the
// same error as any follower.
func (s *Store) translate(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost),
		errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return s.notLeader()
	case errors.Is(err, raft.ErrRaftShutdown):
		return s.stopReason()
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return err
	default:
		return fmt.Errorf("raft: %w", err)
	}
}

// notLeader returns a *NotLeaderError. Its fields are empty while this node is losing or transferring leadership.
func (s *Store) notLeader() error {
	name, address, ok := s.Leader()
	if !ok || name == s.name {
		return &NotLeaderError{}
	}
	return &NotLeaderError{Leader: name, Address: address}
}
