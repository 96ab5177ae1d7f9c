package state_test

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/reconciletest/fieldtest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// The planner never sends a change of a field that Assignment.Equal ignores, so each exception needs a reason.
func TestEveryFieldOfAnAssignmentIsRolledOut(t *testing.T) {
	differ := func(a, b state.Assignment) bool { return !a.Equal(b) }
	const decided = "changes only with a decision about the primary, which always sends a new assignment"
	fieldtest.CheckFieldList(t, fieldtest.ComparedFields(state.Assignment{}, differ), map[string]string{
		"Serial":                        "numbers the assignments, and is not part of their content",
		"Node":                          "is the same in all assignments of a node",
		"Grant":                         decided,
		"Duty.Primary.RestartedInPlace": decided,
	})
}

func TestEmptyAndMissingListsAreEqual(t *testing.T) {
	empty := state.Assignment{
		Config: state.Config{Settings: map[string]string{}, HBA: []string{}, LogicalSlots: []spec.Slot{}},
	}
	if !empty.Equal(state.Assignment{}) {
		t.Error("an assignment differs from its own JSON round trip")
	}
}

func TestSignificantChanges(t *testing.T) {
	base := func() state.Report {
		return state.Report{
			Server:           pg.Server{Senders: []pg.WALSender{{FlushLSN: 10}}, Slots: []pg.Slot{{}}},
			ReplicationFacts: state.ReplicationFacts{SyncEffectiveLSN: 100, NotStreamingFor: time.Millisecond},
			NetworkFacts:     state.NetworkFacts{Pooler: &state.PoolerReport{}},
			AgentFacts:       state.AgentFacts{Problem: &state.Problem{}},
			BackupFacts: state.BackupFacts{
				Archive:         &state.ArchiveReport{},
				UnusableBackups: map[string]state.UnusableBackup{"main": {}},
			},
		}
	}
	for name, test := range map[string]struct {
		change func(*state.Report)
		want   bool
	}{
		"nothing":                    {func(*state.Report) {}, false},
		"a WAL position":             {func(r *state.Report) { r.Server.LSN++; r.Server.Slots[0].RestartLSN++ }, false},
		"a size":                     {func(r *state.Report) { r.Server.Size++ }, false},
		"a time":                     {func(r *state.Report) { r.Server.ReplayedAt = time.Unix(1, 0) }, false},
		"a counter":                  {func(r *state.Report) { r.Pooler.Clients++; r.Problem.Attempts++ }, false},
		"a flush below the sync LSN": {func(r *state.Report) { r.Server.Senders[0].FlushLSN = 99 }, false},
		"a short loss of a stream":   {func(r *state.Report) { r.NotStreamingFor = state.StreamLossLimit }, false},
		"a flush up to the sync LSN": {func(r *state.Report) { r.Server.Senders[0].FlushLSN = 100 }, true},
		"a long loss of a stream":    {func(r *state.Report) { r.NotStreamingFor += state.StreamLossLimit }, true},
		"a hanging server":           {func(r *state.Report) { r.UnresponsiveFor = 1 }, true},
		"damaged WAL":                {func(r *state.Report) { r.Server.DamagedUpTo = 1 }, true},
		"a shutdown checkpoint":      {func(r *state.Report) { r.Data.Checkpoint = 1 }, true},
		"a serial":                   {func(r *state.Report) { r.AppliedSerial++ }, true},
		"a field behind a pointer":   {func(r *state.Report) { r.Pooler.Held = true }, true},
		"a pointer":                  {func(r *state.Report) { r.Problem = nil }, true},
		"an element":                 {func(r *state.Report) { r.Server.Slots[0].WALStatus = "lost" }, true},
		"a setting":                  {func(r *state.Report) { r.Server.Settings = map[string]string{"port": "1"} }, true},
		"a map key": {func(r *state.Report) {
			r.UnusableBackups = map[string]state.UnusableBackup{"other": {}}
		}, true},
	} {
		changed := base()
		test.change(&changed)
		if got := state.Significant(base(), changed); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
