package statestore

import (
	"context"
	"errors"
	"fmt"

	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
)

// Store reads the record and proposes changes to it. It implements leader.Store.
type Store struct {
	*FSM
	raft *raftstore.Store
	// proposing holds a value while a change is proposed: the next one is computed from its result.
	proposing chan struct{}
}

// New returns a Store. The FSM is the one with which the Raft store was opened.
func New(m *FSM, raft *raftstore.Store) Store {
	return Store{FSM: m, raft: raft, proposing: make(chan struct{}, 1)}
}

// Propose replicates a command and waits until it is applied on this node.
func (s Store) Propose(ctx context.Context, cmd state.Command) error {
	_, err := s.ProposeRecord(ctx, cmd)
	return err
}

// ProposeRecord does what Propose does, and returns the record that the command has made.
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
			// An earlier proposal, whose caller had stopped waiting, was committed before.
		case err != nil:
			return nil, proposalError(err)
		default:
			return result.(*state.Record), nil
		}
	}
}

// Announce returns when a majority of the nodes has heard that what was proposed before is committed. They apply it then.
func (s Store) Announce(ctx context.Context) error { return s.raft.Barrier(ctx) }

// encode applies the command to the record of this node. If the command is refused, that may be because
// this node has not applied all of the log, or has lost its leadership without knowing it. So it is tried
// again when neither can be the case.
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
		return nil, err
	}
	return state.EncodeEntry(s.Record(), cmd)
}

func proposalError(err error) error {
	leadsNoMore := errors.Is(err, raftstore.ErrNotLeader) || errors.Is(err, raftstore.ErrClosed)
	if leadsNoMore && !errors.Is(err, raftstore.ErrOutcomeUnknown) {
		return fmt.Errorf("%w: %w", state.ErrLeadershipLost, err)
	}
	return err
}
