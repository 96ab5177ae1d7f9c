package faults

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// checkClients checks that every new client of the application can write, without a retry. The writer does not show that,
// because it reconnects until it gets a writable session.
func (s *soak) checkClients() error {
	const clients = 10
	config := s.applicationConfig()
	if s.routesToPrimary() {
		config.ValidateConnect = nil
	}
	var problems []string
	for range clients {
		// A read-only session rejects this statement, although it changes no row.
		if _, err := queryValue(config, cluster.Timeout, "DELETE FROM ledger WHERE false"); err != nil {
			problems = append(problems, err.Error())
		}
	}
	return summarizeErrors("new clients that cannot write", problems)
}

// routesToPrimary reports whether every address of applicationConfig must lead to the primary.
func (s *soak) routesToPrimary() bool { return s.layout.has("endpoint") || s.layout.has("pooler") }

// hasSlotCopies reports whether every node that can be promoted is known to have the consumer's slot.
func (s *soak) hasSlotCopies() bool {
	const query = `SELECT wal_status <> 'lost' FROM pg_replication_slots WHERE slot_name = '` + consumerSlot + `'`
	for _, node := range s.dataNodes() {
		lines := s.base.Node[node]
		if strings.Contains(lines, "delay") || strings.Contains(lines, "priority = 0") {
			continue
		}
		if valid, _ := s.tryQuery(node, query); valid != "t" {
			return false
		}
	}
	return true
}

// mayLoseSlot reports whether the consumer may get an error; see "Guarantees" in examples/guides/slots.md. A fault alone
// is no excuse, because every layout is in quorum mode. The losses that need no consent are under "Copies" there.
func (s *soak) mayLoseSlot() bool {
	switch {
	case s.round.discarded, s.layout.has("limits"):
		return true
	case !s.round.disturbed:
		return false
	case s.round.lackedCopies, s.round.forked: // a major upgrade discards the copies
		return true
	}
	events := s.Since(s.round.lastEvent)
	primaries := 0
	for _, e := range events {
		if e.Kind == state.EventPrimary && strings.Contains(e.Message, "is the primary of term") {
			primaries++
		}
	}
	if primaries > 1 {
		return true // the first change may have rewound the node that the second has chosen
	}
	// Before PostgreSQL 17, a consumer can be further ahead than the new primary skips.
	return s.layout.version < 17 && slices.ContainsFunc(events, func(e state.Event) bool {
		return strings.Contains(e.Message, "has written beyond") || strings.Contains(e.Message, "may be far beyond")
	})
}
