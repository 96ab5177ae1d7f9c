package upgrade

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// slotDatabaseOffset is the position of the database OID in the file pg_replslot/NAME/state: it follows a header of 16
// bytes and the slot's name. The OID is zero for a physical slot. See ReplicationSlotOnDisk in
// src/backend/replication/slot.c.
const slotDatabaseOffset = 16 + 64

// checkLogicalSlots returns an error if the stopped server has a logical slot that pg_upgrade would discard and that is
// not one of Target.Slots. Check finds such slots earlier, but a client can create one until the server stops.
func (h *Host) checkLogicalSlots(to Target) error {
	if h.dir.Major >= state.SlotUpgradeVersion {
		return nil
	}
	dir := filepath.Join(h.dir.Path, "pg_replslot")
	slots, err := h.dir.User.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, slot := range slots {
		// PostgreSQL ignores other files, and removes the directory NAME.tmp of a slot that was being created or dropped.
		if !slot.IsDir() || filepath.Ext(slot.Name()) == ".tmp" || slices.Contains(to.Slots, slot.Name()) {
			continue
		}
		content, _, err := h.dir.User.ReadFile(filepath.Join(dir, slot.Name(), "state"))
		if err != nil {
			return err
		}
		if len(content) >= slotDatabaseOffset+4 && binary.NativeEndian.Uint32(content[slotDatabaseOffset:]) != 0 {
			return fmt.Errorf(state.LostSlotFormat, slot.Name())
		}
	}
	return nil
}
