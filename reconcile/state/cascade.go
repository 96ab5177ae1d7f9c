package state

import (
	"cmp"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// Cascaded reports whether the node's upstream is another standby.
func (a Assignment) Cascaded() bool { return a.Duty.Follow.Primary != nil }

// Primary returns the primary in DutyFollow, and otherwise nil. The caller must not modify it.
func (a Assignment) Primary() *Upstream { return cmp.Or(a.Duty.Follow.Primary, a.Upstream()) }

// HasUnverifiedTimeline reports whether a standby has followed another standby to a later timeline. That node may have
// been promoted manually, so the timeline does not prove that the standby has any write of the primary (S2).
func (a Assignment) HasUnverifiedTimeline(s pg.Server) bool {
	return a.Data.CascadeTimeline != 0 && s.Timeline > a.Data.CascadeTimeline
}

// AwaitsDelay reports whether a delayed standby receives no WAL only because of its delay. After any interruption,
// PostgreSQL reconnects only when it has replayed its local WAL.
func (a Assignment) AwaitsDelay(s pg.Server) bool {
	return a.Delay != 0 && s.Replaying() && !s.ReplayPaused && !s.ReplayStuck()
}

// SenderOf returns the node that is to send WAL to a standby: its upstream in a cascade, and otherwise the primary.
func (r *Record) SenderOf(standby string) string {
	if a := r.Assignments[standby]; a.Cascaded() {
		return a.Upstream().Node
	}
	return r.Primary
}

// closesCycle reports whether an assignment would make a node receive WAL from itself, through other standbys.
func (r *Record) closesCycle(a Assignment) bool {
	// The loop ends, because every stored assignment has passed this check.
	for next := a; next.Cascaded(); next = r.Assignments[next.Upstream().Node] {
		if next.Upstream().Node == a.Node {
			return true
		}
	}
	return false
}

// SlotPositions returns, for each slot of the primary, the position from which its consumer needs WAL or changes. Slots
// that have never reserved WAL are omitted. Every node advances its inactive slots to these positions.
//
// A cascading standby does not use its slot on the primary. Its position comes from its own report or from that of its
// upstream, so the slot advances as long as one of the two ramds runs.
func (rs *Reports) SlotPositions(rec *Record, now time.Time) map[string]pg.LSN {
	primary := rs.Latest(rec.Primary, now).Report
	positions := map[string]pg.LSN{}
	for _, s := range primary.Server.Slots {
		// The status is empty for a slot that has never reserved WAL.
		if s.WALStatus != "" {
			positions[s.Name] = s.RestartLSN
		}
	}
	for _, s := range primary.Server.LogicalSlots {
		positions[s.Name] = s.ConfirmedLSN
	}
	// The primary must keep the WAL with which a cascading standby has yet to be compared (S11).
	awaitsComparison := map[string]bool{}
	for name, n := range rs.nodes {
		awaitsComparison[pg.SlotName(name)] = n.latest.Data.Standing == pg.WALPending
	}
	// Only the nodes' own slots, which have this prefix, follow the standbys' reports. The others belong to clients.
	advance := func(slot string, to pg.LSN) {
		if awaitsComparison[slot] {
			return
		}
		if from, found := positions[slot]; found && strings.HasPrefix(slot, pg.SlotPrefix) {
			positions[slot] = max(from, to)
		}
	}
	for _, n := range rs.nodes {
		s := &n.latest.Server
		sameHistory := n.latest.Data.SystemID == primary.Data.SystemID && s.Timeline == primary.Server.Timeline
		unreachable := now.Sub(n.at) > rs.UnreachableAfter
		if !sameHistory || !s.Receiver.Streaming() || unreachable {
			continue
		}
		advance(s.Receiver.Slot, s.LSN)
		// A standby with WAL senders is an upstream itself, and its active slots show the positions of its standbys.
		if len(s.Senders) == 0 {
			continue
		}
		for _, slot := range s.Slots {
			if slot.Active {
				advance(slot.Name, slot.RestartLSN)
			}
		}
	}
	return positions
}
