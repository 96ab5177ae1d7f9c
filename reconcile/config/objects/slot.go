package objects

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// slots creates logical replication slots. They are created last, because a consumer cannot read changes made before
// its publication existed. Slots are dropped through assignments instead, since standbys have copies of them.
type slots struct{}

func (slots) observe(s *scope) []Query {
	return []Query{{Into: &s.Catalog.Slots, SQL: `SELECT slot_name AS name FROM pg_replication_slots`}}
}

func (slots) diff(s *scope) {
	options := ""
	if s.major() >= pg.FailoverSlotVersion {
		options = ", failover => true"
	}
	for _, want := range s.Spec.Slots {
		if !want.Logical() || slices.Contains(s.Catalog.Slots, struct{ Name string }{want.Name}) {
			continue
		}
		create := s.statement(PhaseSlots, spec.SlotsPath+want.Name, "SELECT pg_create_logical_replication_slot(%s, %s%s)",
			literal(want.Name), literal(want.Plugin), options)
		create.Database = want.Database
		// No drift policy may withhold the statement.
		create.Drift = false
		create.AfterRestart = s.server().WALLevel != "logical"
		s.add(create)
	}
}
