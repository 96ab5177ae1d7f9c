package sim

import (
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// consumerSlot is the logical slot of the consumer. With the option failover, the standbys copy it at once.
var consumerSlot = pg.SlotDefinition{Name: "consumer", Plugin: "pgoutput", Database: "app", Failover: true}

// logicalSlot is consumerSlot on one disk. The zero value means that it is absent.
type logicalSlot struct {
	exists    bool
	confirmed int // a number of records
}

// consumer reads the WAL of any writable server that has its slot, also before standbys have that WAL. Like a
// subscription, it resumes after the position that it has stored. It uses no random numbers.
type consumer struct {
	began, position int // numbers of records
	received        map[uint64]bool
	// checked is the number of acknowledged writes that need no further check.
	checked int
}

// maxConsumerLead is how many records the consumer may be ahead of the latest acknowledged write. It stands for the
// assumption of failover.SlotsAfter that little WAL is unacknowledged. A consumer that is further ahead can skip commits;
// see "Commits that a failover loses" in examples/guides/slots.md.
const maxConsumerLead = 100

// StartConsumer creates a logical slot on the primary, without declaring it, and starts its consumer. The cluster must
// have wal_level = logical. It is a violation if the consumer skips an acknowledged write and can still use its slot.
func (w *World) StartConsumer() {
	d := &w.byName[w.Record.Primary].disk
	d.logical = logicalSlot{true, d.flushed}
	w.consumer = &consumer{began: d.flushed, position: d.flushed, received: map[uint64]bool{}, checked: len(w.acks.all)}
}

// runConsumer lets the consumer read from a running server. It is away for one second in three.
func (w *World) runConsumer(h *host) {
	c, d := w.consumer, &h.disk
	if c == nil || !h.server.writable() || !d.logical.exists {
		return
	}
	if away := int(w.now.Seconds())%3 == 0; away || len(w.acks.all) == 0 {
		return
	}
	c.read(d, min(d.flushed, w.acks.all[len(w.acks.all)-1].at+maxConsumerLead))
	for ; c.checked < len(w.acks.all) && w.acks.all[c.checked].at <= c.position; c.checked++ {
		if a := w.acks.all[c.checked]; a.at > c.began && h.has(a) && !c.received[a.id] {
			w.violation("the consumer has skipped write %d at %s on %s without an error", a.id, lsn(a.at), h.name)
		}
	}
}

func (d *disk) reportedLogicalSlots() []pg.Slot {
	if !d.logical.exists {
		return nil
	}
	s := consumerSlot
	return []pg.Slot{{
		Name: s.Name, Plugin: s.Plugin, Database: s.Database, Failover: s.Failover, WALStatus: "reserved",
		RestartLSN: lsn(max(d.oldest, d.logical.confirmed)), ConfirmedLSN: lsn(d.logical.confirmed),
	}}
}

// keepSlotCopy stages or advances the copy of a standby, as package slotcopy does, and reports it. The WAL that a copy
// needs is not modeled.
func (h *host) keepSlotCopy(r *state.Report) {
	a, staged := h.ramd.assignment, &h.ramd.stagedSlot
	if !nodeplan.CopiesSlots(a, h.ramd.observed) || h.server == nil || !h.server.recovery {
		return
	}
	primary, history := &h.w.byName[a.Primary().Node].disk, nodeplan.CopyHistoryOf(a, h.disk.dataDirectory())
	switch original := primary.logical; {
	case !original.exists || primary.timeline() != h.disk.timeline():
	case h.disk.logical.exists:
		h.disk.logical.confirmed = max(h.disk.logical.confirmed, min(original.confirmed, h.server.replayed))
	case staged.history != history || !staged.exists:
		*staged = stagedSlot{original, history}
	case staged.confirmed <= h.server.replayed:
		r.SlotCopies.Loadable = []string{consumerSlot.Name}
	}
}

// stagedSlot is a copy in the memory of ramd.
type stagedSlot struct {
	logicalSlot
	history nodeplan.CopyHistory
}

// installSlotCopy is called before a server starts.
func (h *host) installSlotCopy(a state.Assignment) {
	s := h.ramd.stagedSlot
	if s.exists && s.confirmed <= len(h.disk.wal) && nodeplan.InstallsCopy(a, h.disk.dataDirectory(), consumerSlot, s.history) {
		h.disk.logical = s.logicalSlot
	}
	h.ramd.stagedSlot = stagedSlot{}
}

// skipWAL executes nodeplan.ActSkipWAL.
func (h *host) skipWAL(a state.Assignment) {
	for h.server.writable() && lsn(h.disk.flushed) < a.Grant.ResumeLSN {
		h.w.append(h)
	}
}

// carrySlot executes nodeplan.ActCarrySlots. The creation of a slot waits for the commits in progress.
func (h *host) carrySlot() {
	if h.server.writable() && len(h.server.waiting) == 0 {
		h.disk.logical = logicalSlot{true, h.disk.flushed}
	}
}

// drainConsumer lets the consumer read all WAL of a primary that has stopped for a major upgrade.
func (w *World) drainConsumer(d *disk) {
	if w.consumer != nil && d.logical.exists {
		w.consumer.read(d, d.flushed)
	}
}

// read receives the records up to end, after the consumer's own position and that of its slot.
func (c *consumer) read(d *disk, end int) {
	for c.position = max(c.position, d.logical.confirmed); c.position < end; c.position++ {
		c.received[d.wal[c.position].id] = true
	}
	d.logical.confirmed = c.position
}

// admitsApplications reports whether the loaded pg_hba.conf lets applications log in.
func (s *server) admitsApplications() bool {
	return !strings.Contains(s.hba, "host all all all reject")
}
