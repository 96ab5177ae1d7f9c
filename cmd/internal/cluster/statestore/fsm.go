// Package statestore keeps the replicated record of the cluster (state.Record) in Raft. It
// joins two packages that do not know of each other: raftstore replicates commands as bytes,
// and reconcile/state defines what a command changes. The leader's loop and the daemon read the
// record here and propose changes to it.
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

// FSM is the finite state machine of the Raft group: it applies replicated changes to the
// record. It implements raftstore.Machine. Its methods may be called at the same time.
type FSM struct {
	record atomic.Pointer[state.Record] // never nil

	mu      sync.Mutex
	changed chan struct{} // guarded by mu; closed and replaced with each new record
}

// NewFSM returns an FSM with an empty record.
func NewFSM() *FSM {
	m := &FSM{changed: make(chan struct{})}
	m.record.Store(&state.Record{})
	return m
}

// Record returns the latest record. It is never nil, and must not be changed.
func (m *FSM) Record() *state.Record { return m.record.Load() }

// Changed returns a channel that is closed with the next change of the record.
func (m *FSM) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// Set replaces the record. Only Raft and tests do that.
func (m *FSM) Set(rec *state.Record) {
	m.record.Store(rec)
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.changed)
	m.changed = make(chan struct{})
}

// Apply implements raftstore.Machine. The result is the new record.
func (m *FSM) Apply(_ uint64, command []byte) (any, error) {
	next, err := state.ApplyEntry(m.Record(), command)
	if errors.Is(err, state.ErrUnknownFormat) {
		return nil, fmt.Errorf("%w: %w", raftstore.ErrIncompatible, err)
	}
	if err != nil {
		return nil, err
	}
	m.Set(next)
	return next, nil
}

// Snapshot implements raftstore.Machine.
func (m *FSM) Snapshot() ([]byte, error) { return json.Marshal(m.Record()) }

// Restore implements raftstore.Machine.
func (m *FSM) Restore(snapshot []byte) error {
	var rec state.Record
	if err := json.Unmarshal(snapshot, &rec); err != nil {
		return fmt.Errorf("decode the cluster state in a Raft snapshot: %w", err)
	}
	if err := state.CheckFormat(rec.Format); err != nil && rec.Formed() {
		return fmt.Errorf("%w: %w", raftstore.ErrIncompatible, err)
	}
	m.Set(&rec)
	return nil
}
