// Package statestore stores the cluster state (state.Record) in Raft. It connects two independent packages: raftstore,
// which replicates commands as bytes, and reconcile/state, which defines their effect. The leader's loop and the daemon
// use it to read the cluster state and propose changes.
package statestore

import (
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
)

// FSM is the state machine of the Raft group, which applies replicated changes to the cluster state. It implements
// raftstore.Machine and is safe for concurrent use.
type FSM struct {
	record atomic.Pointer[state.Record] // never nil

	mu      sync.Mutex
	changed chan struct{} // guarded by mu; closed and replaced on each change
}

// NewFSM returns an FSM with an empty cluster state.
func NewFSM() *FSM {
	m := &FSM{changed: make(chan struct{})}
	m.record.Store(&state.Record{})
	return m
}

// Record returns the latest cluster state. It is never nil and must not be modified.
func (m *FSM) Record() *state.Record { return m.record.Load() }

// Changed returns a channel that is closed when the cluster state next changes.
func (m *FSM) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// Set replaces the cluster state. Only Raft and tests may call it.
func (m *FSM) Set(rec *state.Record) {
	m.record.Store(rec)
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.changed)
	m.changed = make(chan struct{})
}

// Apply implements raftstore.Machine. The result is the new *state.Record. The error wraps raftstore.ErrIncompatible if
// the entry has an unknown format.
func (m *FSM) Apply(_ uint64, command []byte) (any, error) {
	next, err := state.ApplyEntry(m.Record(), command)
	if errors.Is(err, state.ErrUnknownFormat) {
		return nil, fmt.Errorf("%w: %w", err, raftstore.ErrIncompatible)
	}
	if err != nil {
		return nil, err
	}
	m.Set(next)
	return next, nil
}

// Snapshot implements raftstore.Machine.
func (m *FSM) Snapshot() ([]byte, error) { return json.Marshal(m.Record()) }

// Restore implements raftstore.Machine. The error wraps raftstore.ErrIncompatible if the format is unsupported.
func (m *FSM) Restore(snapshot []byte) error {
	rec, err := decodeSnapshot(snapshot)
	if errors.Is(err, state.ErrUnknownFormat) {
		return fmt.Errorf("%w: %w", err, raftstore.ErrIncompatible)
	}
	if err != nil {
		return fmt.Errorf("decode the cluster state in a Raft snapshot: %w", err)
	}
	m.Set(rec)
	return nil
}

func decodeSnapshot(snapshot []byte) (*state.Record, error) {
	var rec state.Record
	if err := json.Unmarshal(snapshot, &rec); err != nil {
		return nil, err
	}
	if !rec.Formed() {
		return &rec, nil
	}
	return &rec, state.CheckFormat(rec.Format)
}
