package raftstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Machine is Raft's replicated state machine. The store calls one method at a time. A Machine that other goroutines
// read must do its own locking.
type Machine interface {
	// Apply applies the committed command at a log index. It must be deterministic. An error means that the command was
	// rejected and changed nothing; Propose returns that error. Only ErrIncompatible stops the store. Apply must not
	// retain or modify command.
	Apply(index uint64, command []byte) (result any, err error)

	// Snapshot returns the complete state in an encoding that Restore reads.
	Snapshot() ([]byte, error)

	// Restore replaces the complete state. On error, it must leave the state unchanged.
	Restore(snapshot []byte) error
}

// applyResult holds the results of Machine.Apply.
type applyResult struct {
	result any
	err    error
}

// fsm adapts a Machine to raft.FSM.
//
// If the Machine cannot read a command or an intact snapshot, the fsm fails permanently and no longer applies commands
// or restores or writes snapshots. Otherwise Raft would count the command as applied and write a snapshot without its
// effect, or continue from a snapshot that ends before the log begins.
//
// At startup the store, not hashicorp/raft, restores the snapshot and replays the log. The library replays only entries
// that a new leader has confirmed, and its RestoreCommittedLogs option loses the membership when it replays a
// configuration entry. This has two consequences. First, Raft redelivers entries that were already replayed, and the
// fsm skips them. Second, a snapshot may contain entries beyond the index in its name, so its header stores the correct
// index.
type fsm struct {
	machine Machine
	codec   snapshotCodec
	// onApplied is called after each applied entry, on a goroutine of hashicorp/raft.
	onApplied func(index uint64)

	applied atomic.Uint64
	// failed is canceled by fail, with the first error as its cause.
	failed context.Context
	fail   context.CancelCauseFunc
}

func newFSM(machine Machine, codec snapshotCodec, onApplied func(uint64)) *fsm {
	failed, fail := context.WithCancelCause(context.Background())
	return &fsm{machine: machine, codec: codec, onApplied: onApplied, failed: failed, fail: fail}
}

// failure returns the error with which the fsm failed, or nil.
func (a *fsm) failure() error { return context.Cause(a.failed) }

func (a *fsm) setApplied(index uint64) {
	a.applied.Store(index)
	a.onApplied(index)
}

// Apply implements raft.FSM. It returns an applyResult. A command that the Machine rejects still counts as applied,
// unless a newer ramd has written it (ErrIncompatible).
func (a *fsm) Apply(entry *raft.Log) any {
	if err := a.failure(); err != nil {
		return applyResult{err: err}
	}
	if entry.Index <= a.applied.Load() {
		return applyResult{} // already replayed at startup; no caller is waiting for the result
	}
	result, err := a.machine.Apply(entry.Index, entry.Data)
	if errors.Is(err, ErrIncompatible) {
		err = fmt.Errorf("raft log entry %d: %w", entry.Index, err)
		a.fail(err)
		return applyResult{err: err}
	}
	a.setApplied(entry.Index)
	return applyResult{result: result, err: err}
}

// StoreConfiguration implements raft.ConfigurationStore. A membership change is not passed to the Machine, but advances
// the applied index.
func (a *fsm) StoreConfiguration(index uint64, _ raft.Configuration) {
	if a.failure() == nil && index > a.applied.Load() {
		a.setApplied(index)
	}
}

// replay applies the log entries in the inclusive range [from, to]. It is called before Raft starts.
func (a *fsm) replay(logs raft.LogStore, from, to uint64) error {
	for index := from; index <= to && a.failure() == nil; index++ {
		var entry raft.Log
		if err := logs.GetLog(index, &entry); err != nil {
			return fmt.Errorf("raft log entry %d: %w", index, err)
		}
		switch entry.Type {
		case raft.LogCommand:
			a.Apply(&entry)
		case raft.LogConfiguration:
			a.StoreConfiguration(index, raft.Configuration{})
		}
	}
	return a.failure()
}

// Snapshot implements raft.FSM.
func (a *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if err := a.failure(); err != nil {
		return nil, err
	}
	payload, err := a.machine.Snapshot()
	if err != nil {
		return nil, err
	}
	content, err := a.codec.encode(a.applied.Load(), payload)
	return encodedSnapshot(content), err
}

// Restore implements raft.FSM. A snapshot older than the Machine's state is ignored.
func (a *fsm) Restore(source io.ReadCloser) error {
	if err := a.failure(); err != nil {
		return err
	}
	index, payload, err := a.codec.decode(source)
	if err != nil && !errors.Is(err, ErrIncompatible) && !errors.Is(err, ErrForeign) {
		return err // corrupted in transit; the leader will resend it
	}
	// An intact snapshot that is too new, belongs to another cluster or is rejected by the Machine would fail again.
	if err != nil {
		a.fail(err)
		return err
	}
	if index > a.applied.Load() {
		if err := a.machine.Restore(payload); err != nil {
			err = fmt.Errorf("restore raft snapshot: %w", err)
			a.fail(err)
			return err
		}
	}
	if index > a.applied.Load() {
		a.setApplied(index)
	}
	return nil
}
