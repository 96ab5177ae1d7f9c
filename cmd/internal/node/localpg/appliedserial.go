package localpg

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// savedAppliedSerial is what the next ramd reads, so that it has nothing to apply again if the
// server has kept running.
type savedAppliedSerial struct {
	Serial uint64 `json:"serial"`
	// PID is that of the postmaster. Another server has another one.
	PID int `json:"pid"`
	// Needs is the value of needsVersion with which the assignment was applied.
	Needs int `json:"needs"`
}

// needsVersion grows whenever ensureNeeds begins to create something more. After an upgrade, the ramd of
// the primary then applies its assignment again.
const needsVersion = 1

func (m *Manager) appliedSerialFile() string { return filepath.Join(m.stateDir, "settled.json") }

// setApplied has the leader hear that the assignment is applied. A server that was taken over stays ram's from then on.
func (m *Manager) setApplied(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	if err := adopt.Confirm(ctx, inst, a); err != nil {
		return err
	}
	m.setAppliedSerial(a)
	return nil
}

// setAppliedSerial records that the server is as the assignment describes it. The file only
// saves work, so it is not synced to disk. The serial of an assignment that detaches the server
// is not saved: each ramd has to detach it itself before it promises anything.
func (m *Manager) setAppliedSerial(a state.Assignment) {
	m.mu.Lock()
	m.appliedSerial = a.Serial
	saved := savedAppliedSerial{a.Serial, m.serverPID, needsVersion}
	m.mu.Unlock()
	if a.Detached() {
		saved = savedAppliedSerial{}
	}
	text, err := json.Marshal(saved)
	if err == nil {
		err = renameio.WriteFile(m.appliedSerialFile(), append(text, '\n'), 0o600)
	}
	if err != nil {
		m.log.Debug().Err(err).Msg("could not save which assignment is applied; the next ramd applies it again")
	}
}

// restoreAppliedSerial reads the file of an earlier ramd once. The file counts if the same
// server still runs with the same configuration.
func (m *Manager) restoreAppliedSerial(observed nodeplan.HostState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.serverPID = observed.Server.PID
	if m.appliedSerialRead {
		return
	}
	m.appliedSerialRead = true
	var saved savedAppliedSerial
	text, err := os.ReadFile(m.appliedSerialFile())
	if err != nil || json.Unmarshal(text, &saved) != nil || saved.Needs < needsVersion && !observed.Server.Recovery {
		return
	}
	if m.appliedSerial == 0 && saved.PID == observed.Server.PID && saved.PID != 0 && saved.Serial == observed.LoadedSerial {
		m.appliedSerial = saved.Serial
	}
}
