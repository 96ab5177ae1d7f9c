package pg

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"regexp"
	"slices"
)

// SlotDefinition is the part of a logical slot that a copy must share with the original.
type SlotDefinition struct {
	Name     string `json:"name"`
	Plugin   string `json:"plugin"`
	Database string `json:"database"`
	// TwoPhase is set if prepared transactions are decoded before their commit.
	TwoPhase bool `json:"two_phase,omitempty"`
	// Failover is set if the consumer waits for the standbys in synchronized_standby_slots; see FailoverSlotVersion.
	Failover bool `json:"failover,omitempty"`
}

// FailoverSlotVersion is the first major version in which a logical slot has the option failover. In earlier versions,
// a consumer receives each commit as soon as the primary has flushed it, possibly before any standby.
//
// See https://www.postgresql.org/docs/current/logical-replication-failover.html.
const FailoverSlotVersion = 17

// Definition returns the definition of a logical slot.
func (s Slot) Definition() SlotDefinition {
	return SlotDefinition{s.Name, s.Plugin, s.Database, s.TwoPhase, s.Failover}
}

// Invalidated reports whether PostgreSQL has made the slot unusable, for whatever reason.
func (s Slot) Invalidated() bool { return s.WALStatus == "lost" }

var workingSlot = regexp.MustCompile(`^pg_(\d+_sync_\d+_\d+|(squeeze|rewrite)_slot(_\d+)*)$`)

// CopiesTable reports whether the slot serves one copy of a table: the initial copy of a subscription, or a rewrite by
// pg_squeeze or pg_rewrite. Its owner drops it afterwards, and cannot continue with it on another server.
//
// See https://www.postgresql.org/docs/current/logical-replication-subscription.html#LOGICAL-REPLICATION-SUBSCRIPTION-SLOT.
func (s Slot) CopiesTable() bool { return workingSlot.MatchString(s.Name) }

// LogicalSlot returns the named logical slot, and whether the server has it.
func (s Server) LogicalSlot(name string) (Slot, bool) {
	if i := slices.IndexFunc(s.LogicalSlots, func(slot Slot) bool { return slot.Name == name }); i >= 0 {
		return s.LogicalSlots[i], true
	}
	return Slot{}, false
}

// ValidSlot is like LogicalSlot, but ignores a slot that is invalidated or has another definition.
func (s Server) ValidSlot(d SlotDefinition) (Slot, bool) {
	slot, found := s.LogicalSlot(d.Name)
	return slot, found && slot.Definition() == d && !slot.Invalidated()
}

// LacksWALOf reports whether a slot needs WAL that precedes the server's. PostgreSQL does not detect that for a copy.
func (s Server) LacksWALOf(slot Slot) bool { return slot.RestartLSN < s.OldestWAL }

// SlotFile is the content of a file pg_replslot/NAME/state.
type SlotFile []byte

// The offsets in a SlotFile are the same in all supported versions, on 64-bit platforms. See ReplicationSlotOnDisk in
// slot.c, and ReplicationSlotPersistentData in slot.h of PostgreSQL's source.
const (
	slotMagic         = 0x1051CA1
	slotChecksumAt    = 4
	slotCheckedFrom   = 8
	slotNameAt        = 16
	slotPersistencyAt = 84
	slotRestartAt     = 96
	slotConfirmedAt   = 112
	slotSyncedAt      = 193 // from FailoverSlotVersion on
)

// Check returns an error unless f is the intact state of a permanent slot with the given name.
func (f SlotFile) Check(name string) error {
	switch order := binary.NativeEndian; {
	case len(f) < slotConfirmedAt+8 || order.Uint32(f) != slotMagic || order.Uint32(f[slotChecksumAt:]) != f.checksum():
		return errors.New("its state file is damaged, or has an unknown format")
	case !bytes.HasPrefix(f[slotNameAt:], []byte(name+"\x00")) || order.Uint32(f[slotPersistencyAt:]) != 0:
		return errors.New("its state file is not that of a permanent slot with this name")
	}
	return nil
}

func (f SlotFile) checksum() uint32 {
	return crc32.Checksum(f[slotCheckedFrom:], crc32.MakeTable(crc32.Castagnoli))
}

// RestartLSN returns the position at which decoding begins. f must have passed Check.
func (f SlotFile) RestartLSN() LSN { return LSN(binary.NativeEndian.Uint64(f[slotRestartAt:])) }

// ConfirmedLSN returns the consumer's position when the file was written. f must have passed Check.
func (f SlotFile) ConfirmedLSN() LSN { return LSN(binary.NativeEndian.Uint64(f[slotConfirmedAt:])) }

// Unsynced returns f without the mark of sync_replication_slots, which outlasts a promotion. A standby can neither
// advance nor drop a slot with that mark. f must have passed Check, and be of the given major version.
func (f SlotFile) Unsynced(major int) SlotFile {
	if major < FailoverSlotVersion || len(f) <= slotSyncedAt {
		return f
	}
	f = slices.Clone(f)
	f[slotSyncedAt] = 0
	binary.NativeEndian.PutUint32(f[slotChecksumAt:], f.checksum())
	return f
}
