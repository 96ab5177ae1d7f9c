package state_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// slotsAssignment returns an assignment with a slot for node b and the declared slots "barman" and "changes". The spec
// no longer declares the slot "old".
func slotsAssignment(role state.Role) state.Assignment {
	duty := state.Detach(state.Replay{})
	if role == state.RolePrimary {
		duty = state.Primary{}.Duty()
	}
	return state.Assignment{
		Node: "a",
		Duty: duty,
		Config: state.Config{
			Slots:          []string{"barman", "ram_b"},
			LogicalSlots:   []spec.Slot{{Name: "changes", Plugin: "pgoutput", Database: "app"}},
			ProtectedSlots: []pg.SlotDefinition{{Name: "own"}},
			DropSlots:      []string{"old"},
		},
	}
}

func TestSlotClassification(t *testing.T) {
	for _, c := range []struct {
		rule, slot           string // the slot's name and attributes
		onPrimary, onStandby string // "undeclared", "unwanted", or empty if the slot stays
	}{
		{"a node's slot stays", "ram_b", "", ""},
		{"a removed node's slot is dropped", "ram_d", "unwanted", "unwanted"},
		{"a declared physical slot stays", "barman", "", ""},
		{"a slot that has lost its WAL is re-created", "barman lost", "unwanted", "unwanted"},
		{"a slot that is no longer declared is dropped", "old", "unwanted", "unwanted"},
		{"an undeclared slot is not dropped", "external", "undeclared", "undeclared"},
		{"a declared logical slot stays", "changes logical", "", ""},
		{"a protected logical slot stays", "own logical", "", ""},
		{"a logical slot that is no longer declared is dropped", "old logical", "unwanted", "unwanted"},
		{"another logical slot is not dropped", "external logical", "undeclared", "undeclared"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			for role, want := range map[state.Role]string{state.RolePrimary: c.onPrimary, state.RoleStandby: c.onStandby} {
				words := strings.Fields(c.slot)
				slot := pg.Slot{Name: words[0], RestartLSN: 100, WALStatus: "reserved"}
				if slices.Contains(words, "lost") {
					slot.WALStatus = "lost"
				}
				server := pg.Server{State: pg.ServerRunning, Recovery: role == state.RoleStandby, LSN: 150}
				if slices.Contains(words, "logical") {
					server.LogicalSlots = []pg.Slot{slot}
				} else {
					server.Slots = []pg.Slot{slot}
				}
				a, got := slotsAssignment(role), ""
				if len(a.UnwantedSlots(server)) > 0 {
					got = "unwanted"
				} else if len(a.UndeclaredSlots(server)) > 0 {
					got = "undeclared"
				}
				if got != want {
					t.Errorf("on a %s the slot is %q, want %q", role, got, want)
				}
			}
		})
	}
}

func TestAnUndeclaredSlotIsShownWithTheWALThatItRetains(t *testing.T) {
	server := pg.Server{
		State: pg.ServerRunning, Recovery: true, LSN: 1000,
		Slots:        []pg.Slot{{Name: "fresh"}, {Name: "lost", RestartLSN: 10, WALStatus: "lost"}, {Name: "used", Active: true, RestartLSN: 900, WALStatus: "reserved"}},
		LogicalSlots: []pg.Slot{{Name: "debezium", RestartLSN: 400, WALStatus: "extended"}},
	}
	want := []state.UndeclaredSlot{
		{Name: "fresh", Kind: "physical"},
		{Name: "lost", Kind: "physical"},
		{Name: "used", Kind: "physical", Active: true, HeldBytes: 100},
		{Name: "debezium", Kind: "logical", HeldBytes: 600},
	}
	if diff := cmp.Diff(want, slotsAssignment(state.RoleStandby).UndeclaredSlots(server)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestOnlyAPrimaryLacksLogicalSlots(t *testing.T) {
	server := pg.Server{State: pg.ServerRunning}
	missing := func(role state.Role, s pg.Server) string {
		return fmt.Sprint(len(slotsAssignment(role).SlotsToCreate(s, nil)))
	}
	inRecovery, complete := server, server
	inRecovery.Recovery, complete.LogicalSlots = true, []pg.Slot{{Name: "changes"}}
	got := missing(state.RolePrimary, server) + missing(state.RolePrimary, complete) + missing(state.RolePrimary, inRecovery) + missing(state.RoleStandby, inRecovery)
	if got != "1000" {
		t.Errorf("numbers of missing slots, one digit per server: got %s, want 1000", got)
	}
}
