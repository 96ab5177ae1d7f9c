package control

import (
	"path/filepath"
	"sync"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// savedAppliedSerial is saved so that the next ramd need not apply the assignment again if the server has kept running.
type savedAppliedSerial struct {
	Serial uint64 `json:"serial"`
	// PID is the postmaster's PID, which identifies the running server.
	PID int `json:"pid"`
	// Needs is the value of needsVersion with which the assignment was applied.
	Needs int `json:"needs"`
}

// needsVersion must be incremented whenever roles.EnsureNeeds creates additional objects. After an upgrade, the
// primary's ramd then applies its assignment again.
const needsVersion = 1

// AppliedSerials stores which assignment has been applied. It is safe for concurrent use.
type AppliedSerials struct {
	env local.Environment

	mu sync.Mutex // guards the fields below
	// appliedSerial is the serial of the assignment for which the replication role and the slots are in place.
	// appliedSerialRead is set once the file of an earlier ramd has been read.
	appliedSerial     uint64
	appliedSerialRead bool
	serverPID         int
}

func (s *AppliedSerials) appliedSerialFile() string {
	return filepath.Join(s.env.StateDir, "settled.json")
}

// SetApplied marks the assignment as applied, which is then reported to the leader. This makes an adoption final.
func (s *AppliedSerials) SetApplied(inst *instance.Instance, a state.Assignment) error {
	if err := adopt.Confirm(inst, a); err != nil {
		return err
	}
	s.setAppliedSerial(a)
	return nil
}

// setAppliedSerial records that the server matches the assignment. The file is only an optimization. The serial of an
// assignment that detaches the server is not saved: after a restart, ramd must detach the server again before it
// reports the assignment as applied.
func (s *AppliedSerials) setAppliedSerial(a state.Assignment) {
	s.mu.Lock()
	s.appliedSerial = a.Serial
	saved := savedAppliedSerial{a.Serial, s.serverPID, needsVersion}
	s.mu.Unlock()
	if a.Detached() {
		saved = savedAppliedSerial{}
	}
	if err := statedir.WriteJSON(s.appliedSerialFile(), saved); err != nil {
		s.env.Log.Debug().Err(err).Msg("could not save which assignment is applied; the next ramd applies it again")
	}
}

// RestoreAppliedSerial reads the file of an earlier ramd, once. The file is valid if the same server still runs with
// the same configuration.
func (s *AppliedSerials) RestoreAppliedSerial(observed nodeplan.HostState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.serverPID = observed.Server.PID
	if s.appliedSerialRead {
		return
	}
	s.appliedSerialRead = true
	saved := statedir.ReadCache[savedAppliedSerial](s.env.Log, s.appliedSerialFile())
	if saved.Needs < needsVersion && !observed.Server.Recovery {
		// This version of ramd creates further objects on a primary, which must therefore apply its assignment again.
		return
	}
	sameServer := saved.PID != 0 && saved.PID == observed.Server.PID
	if s.appliedSerial == 0 && sameServer && saved.Serial == observed.LoadedSerial {
		s.appliedSerial = saved.Serial
	}
}

// Serial returns the serial of the assignment that was applied last.
func (s *AppliedSerials) Serial() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.appliedSerial
}
