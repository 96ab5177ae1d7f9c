package statestore

import (
	"context"
	"errors"
	"fmt"

	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
)

// Store reads the cluster state and proposes changes to it. It implements leader.Store.
type Store struct {
	*FSM
	raft *raftstore.Store
	// proposing serializes proposals, because each is computed from the result of the previous one.
	proposing chan struct{}
}

// New returns a Store. The Raft store must have been opened with m.
func New(m *FSM, raft *raftstore.Store) Store {
	return Store{FSM: m, raft: raft, proposing: make(chan struct{}, 1)}
}

// Propose replicates a command and waits until it is applied on this node. The error wraps state.ErrLeadershipLost if
// this node is not the leader and the command was certainly not committed.
func (s Store) Propose(ctx context.Context, cmd state.Command) error {
	_, err := s.ProposeRecord(ctx, cmd)
	return err
}

// ProposeRecord is like Propose, but also returns the resulting cluster state.
func (s Store) ProposeRecord(ctx context.Context, cmd state.Command) (*state.Record, error) {
	select {
	case s.proposing <- struct{}{}:
		defer func() { <-s.proposing }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for {
		entry, err := s.encode(ctx, cmd)
		if err != nil {
			return nil, err
		}
		result, err := s.raft.Propose(ctx, entry)
		switch {
		case errors.Is(err, state.ErrSuperseded):
			// An earlier proposal, abandoned by its caller, was committed first. Retry.
		case err != nil:
			return nil, proposalError(err)
		default:
			return result.(*state.Record), nil
		}
	}
}

// Announce returns once a majority of the nodes has learned that all earlier proposals are committed, and so will apply
// them.
func (s Store) Announce(ctx context.Context) error { return s.raft.Barrier(ctx) }

// encode computes the log entry for a command from this node's cluster state. A rejection of the command may be due to
// stale state: this node may not have applied the whole log, or may have lost its leadership unnoticed. So encode
// retries after a Raft barrier, which rules out both causes.
func (s Store) encode(ctx context.Context, cmd state.Command) ([]byte, error) {
	rec := s.Record()
	entry, err := state.EncodeEntry(rec, cmd)
	if err == nil {
		return entry, nil
	}
	if err := s.raft.Barrier(ctx); err != nil {
		return nil, proposalError(err)
	}
	if s.Record() == rec {
		// The state was current, so the rejection stands.
		return nil, err
	}
	return state.EncodeEntry(s.Record(), cmd)
}

// proposalError marks err with state.ErrLeadershipLost if the command was certainly not committed for that reason.
func proposalError(err error) error {
	notLeader := errors.Is(err, raftstore.ErrNotLeader) || errors.Is(err, raftstore.ErrClosed)
	if notLeader && !errors.Is(err, raftstore.ErrOutcomeUnknown) {
		return fmt.Errorf("%w: %w", state.ErrLeadershipLost, err)
	}
	return err
}
