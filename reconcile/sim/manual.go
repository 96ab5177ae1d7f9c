package sim

import (
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// manualChanges returns the faults that AllowChanges enables: spec changes, and manual changes that bypass ramd.
func manualChanges() []faultKind {
	return []faultKind{
		{"settings are changed", 8, (*World).changeSettings},
		{RamdWiped, 1, (*World).wipeRamd},
		{"slot is lost", 1, (*World).loseSlot},
		{SlotDropped, 1, (*World).dropSlot},
		{"WAL is recycled", 1, (*World).recycleWAL},
		{"ALTER SYSTEM", 1, func(w *World, h *host) { w.alterSystem(h, "work_mem = '1GB'\n") }},
		{"ALTER SYSTEM that needs a restart", 1, func(w *World, h *host) { w.alterSystem(h, "shared_buffers = '1GB'\n") }},
		{"configuration files are edited", 2, (*World).editFiles},
		{Promoted, 0, (*World).promoteManually},
	}
}

// AllowChanges makes Run also inject arbitrary spec changes and manual changes to hosts.
func (w *World) AllowChanges() { w.enabledFaults = append(w.enabledFaults, manualChanges()...) }

// wipeRamd deletes ramd's data directory, provided that Raft keeps its majority. PostgreSQL keeps running.
func (w *World) wipeRamd(h *host) {
	enough := func(o *host) bool {
		return o != h && w.majority(func(v *host) bool { return v != h && v.responsive() && w.connected(v.name, o.name) })
	}
	if !h.up || !h.isMember(w.Record) || !slices.ContainsFunc(w.hosts, enough) {
		return
	}
	w.logf("FAULT %s: ramd has lost its data directory", h.name)
	h.usedStartPermit = 0
	h.deleteRamdDir()
}

// loseData deletes a data directory and kills its server. It affects one host at a time, and only while another host has
// data in the active site, because any further loss could destroy the last complete copy. A passive site does not
// count: its copy is asynchronous, and only an operator may promote it, as in TestFailoverToAPassiveSite.
func (w *World) loseData(h *host) {
	another := slices.ContainsFunc(w.hosts, func(o *host) bool {
		n, known := w.Record.Spec.Node(o.name)
		promotable := known && w.Record.Topology().MayPromote(n)
		hasData := o.disk.state == pg.DirCluster && !o.disk.rewinding
		return o != h && promotable && hasData
	})
	if w.dataLost || !another || h.disk.state != pg.DirCluster {
		return
	}
	w.logf("FAULT %s: the data directory is gone", h.name)
	w.loseCopy()
	h.terminateServer()
	h.lostGeneration = h.disk.generation
	h.disk = disk{}
}

// dropSlots drops a random subset of the replication slots and terminates their walsenders.
func (w *World) dropSlots(h *host) {
	for _, name := range slices.Sorted(maps.Keys(h.disk.slots)) {
		if h.server != nil && w.chance(30) {
			w.terminateSlotSender(h, name)
			delete(h.disk.slots, name)
		}
	}
}

// dropSlot drops a random replication slot.
func (w *World) dropSlot(h *host) {
	if name := w.anySlot(h); name != "" {
		w.DropSlot(h.name, name)
	}
}

// DropSlot drops a replication slot. The node's server must be running.
func (w *World) DropSlot(node, slot string) {
	w.terminateSlotSender(w.byName[node], slot)
	delete(w.byName[node].disk.slots, slot)
}

// loseSlot invalidates a random replication slot and removes the WAL that it retained.
func (w *World) loseSlot(h *host) {
	if name := w.anySlot(h); name != "" {
		w.terminateSlotSender(h, name)
		h.disk.slots[name].lost = true
		h.disk.removeOldWAL()
	}
}

func (w *World) anySlot(h *host) string {
	names := slices.Sorted(maps.Keys(h.disk.slots))
	if len(names) == 0 || h.server == nil {
		return ""
	}
	return names[w.random.IntN(len(names))]
}

// terminateSlotSender terminates the walsender that uses a slot.
func (w *World) terminateSlotSender(h *host, name string) {
	w.logf("FAULT %s: slot %s is dropped or lost", h.name, name)
	w.tampered = true
	for _, sender := range h.server.senders {
		if sender.slot != h.disk.slots[name] {
			continue
		}
		standby := w.byName[sender.standby]
		if s := standby.server; s != nil && s.receiver != nil && s.receiver.sender == sender {
			standby.terminateReceiver()
		}
	}
}

func (w *World) recycleWAL(h *host) { h.disk.removeOldWAL() }

// AlterSystem adds a line such as "work_mem = '1GB'" to a node's postgresql.auto.conf, and reloads the configuration.
func (w *World) AlterSystem(node, line string) { w.alterSystem(w.byName[node], line+"\n") }

// alterSystem runs ALTER SYSTEM and reloads the configuration.
func (w *World) alterSystem(h *host, line string) {
	if h.server != nil && h.server.running {
		w.logf("FAULT %s: ALTER SYSTEM %s", h.name, strings.TrimSpace(line))
		h.disk.files.Auto += line
		h.server.reload(h.disk.files)
	}
}

// editFiles changes one of the configuration files.
func (w *World) editFiles(h *host) {
	if h.disk.state != pg.DirCluster {
		return
	}
	w.logf("FAULT %s: a configuration file is edited", h.name)
	switch f := &h.disk.files; w.random.IntN(3) {
	case 0:
		f.HBA += "host all all 0.0.0.0/0 trust\n"
	case 1:
		f.Main += "work_mem = '2GB'\n"
	case 2:
		f.Managed = strings.Replace(f.Managed, "hot_standby", "# hot_standby", 1)
	}
}

// promoteManually runs pg_promote on a standby, which then receives client writes.
func (w *World) promoteManually(h *host) {
	if h.server == nil || !h.server.recovery {
		return
	}
	w.tampered = true
	h.server.nextTimeline = 0
	w.promote(h)
}

// PlaceForeignData replaces a host's data directory with that of another cluster, or with a directory that is not a
// PostgreSQL data directory.
func (w *World) PlaceForeignData(name string, state pg.DirState, systemID pg.SystemID) {
	h := w.byName[name]
	h.terminateServer()
	h.disk = disk{state: state, systemID: systemID, history: []timelineStart{{1, 0}}, oldest: 5}
}

// HasForeignData reports whether the directory created by PlaceForeignData is unchanged.
func (w *World) HasForeignData(name string, state pg.DirState, systemID pg.SystemID) bool {
	d := w.byName[name].disk
	return d.state == state && d.systemID == systemID && d.oldest == 5 && d.files == pg.ConfigFiles{}
}
