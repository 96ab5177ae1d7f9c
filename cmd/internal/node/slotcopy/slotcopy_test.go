package slotcopy

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

var cdc = pg.SlotDefinition{Name: "cdc", Plugin: "test_decoding", Database: "postgres"}

// pair is a primary with the slot cdc, and a standby with a Keeper. The test acts as the standby's agent.
type pair struct {
	*Keeper
	t                *testing.T
	primary, standby *pgtest.Node
	assignment       state.Assignment
	// reported is the position of the original that the leader has reported.
	reported pg.LSN
}

func newPair(t *testing.T) *pair {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	p := &pair{t: t, primary: pgtest.StartPrimary(t, "wal_level = logical")}
	p.primary.SQL(t, "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')::text")
	p.primary.SQL(t, "SELECT pg_switch_wal()::text") // the clone lacks the slot's WAL
	p.standby = p.primary.StartStandby(t, "b", "wal_level = logical")
	p.assignment = state.Assignment{
		Serial: 1, Term: 1, SystemID: pgtest.Inspect(t, p.primary).SystemID,
		Duty: state.Follow{Upstream: state.UpstreamOf("b", "a", "127.0.0.1", p.primary.Config.Port)}.Duty(),
		Config: state.Config{
			Server: state.Server{Version: pgtest.Major(t)}, Settings: map[string]string{"wal_level": "logical"},
			ProtectedSlots: []pg.SlotDefinition{cdc},
		},
	}
	p.Keeper = New(local.Environment{Resolver: new(transport.Resolver)}, Config{
		Opened:   func() *instance.Instance { return p.standby.Instance },
		Latest:   new(local.Latest),
		Secrets:  func() (state.Secrets, bool) { return state.Secrets{Superuser: pgtest.Password}, true },
		Position: func(string) pg.LSN { return p.reported },
	})
	return p
}

// observe publishes the assignment, and an observation of the standby when it has caught up.
func (p *pair) observe() (server pg.Server) {
	p.standby.AwaitReplay(p.t, p.primary)
	pgtest.WaitFor(p.t, "the standby to stream", func() bool {
		server, _ = p.standby.Monitor.Probe(p.t.Context(), pgconf.WatchedSettings())
		return server.Receiver.Streaming()
	})
	p.latest.SetAssignment(p.assignment)
	p.latest.SetObservation(nodeplan.HostState{Server: server, LoadedSerial: p.assignment.Serial})
	return server
}

func (p *pair) runRound(ctx context.Context) error {
	task, a, server := p.task()
	return p.round(ctx, task, a, server)
}

func (p *pair) mustRunRound() {
	p.t.Helper()
	p.observe()
	if err := p.runRound(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}
}

// restart restarts the standby, and reports whether it then has a copy.
func (p *pair) restart() bool {
	p.standby.MustStop(p.t)
	p.Install(p.standby.Instance, p.assignment)
	p.standby.MustStart(p.t)
	_, valid := p.observe().ValidSlot(cdc)
	return valid
}

// consume writes WAL, and returns the position of the original after it has been consumed.
func (p *pair) consume() pg.LSN {
	p.primary.SQL(p.t, "SELECT pg_logical_emit_message(true, 'test', '')::text")
	p.primary.SQL(p.t, "SELECT count(*) FROM pg_logical_slot_get_changes('cdc', NULL, NULL)")
	original, _ := pgtest.Probe(p.t, p.primary).LogicalSlot(cdc.Name)
	return original.ConfirmedLSN
}

func TestACopyIsLoadedGetsItsWALAndTrailsTheOriginal(t *testing.T) {
	p := newPair(t)
	p.mustRunRound()
	if got := p.Report(p.observe()).Loadable; !slices.Equal(got, []string{cdc.Name}) {
		t.Fatalf("got the loadable copies %q, want cdc", got)
	}
	if got := p.Report(pg.Server{PID: 1}).Loadable; len(got) > 0 {
		t.Errorf("another postmaster has the loadable copies %q", got)
	}
	if !p.restart() {
		t.Fatal("the standby has not loaded the copy")
	}
	p.reported = p.consume()
	later := p.consume()
	p.mustRunRound()
	if copied, _ := p.observe().LogicalSlot(cdc.Name); copied.ConfirmedLSN != p.reported {
		t.Errorf("the copy is at %s, want the reported %s; the original is at %s", copied.ConfirmedLSN, p.reported, later)
	}
	if got := p.Report(p.observe()).Loadable; len(got) > 0 {
		t.Errorf("the standby would be restarted again for %q", got)
	}
}

func TestACopyIsNotLoadedIfItMayReferToOtherWAL(t *testing.T) {
	p := newPair(t)
	behind := p.observe()
	behind.ReplayLSN = 1
	p.latest.SetObservation(nodeplan.HostState{Server: behind, LoadedSerial: p.assignment.Serial})
	ctx, cancel := context.WithTimeout(t.Context(), 5*poll)
	defer cancel()
	if err := p.runRound(ctx); !errors.Is(err, context.DeadlineExceeded) || len(p.Report(behind).Loadable) > 0 {
		t.Errorf("the round has not waited for the replay of the slot's position: %v", err)
	}

	p.mustRunRound()
	p.assignment.Term++
	if p.restart() {
		t.Error("a copy from before a failover was loaded")
	}
}

func TestASlotThatCannotBeCopiedDoesNotHoldBackTheOthers(t *testing.T) {
	p := newPair(t)
	p.assignment.ProtectedSlots = []pg.SlotDefinition{{Name: "absent"}, cdc}
	p.observe()
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() { stopped <- p.Run(ctx) }()
	pgtest.WaitFor(t, "the problem", func() bool {
		return strings.Contains(p.Report(p.observe()).Problem, "copy logical slot absent")
	})
	cancel()
	<-stopped
	if !p.restart() {
		t.Error("the other slot was not copied")
	}
}

func TestASlotThatIsCreatedAgainGetsNoOldCopyAndNoImmediateRestart(t *testing.T) {
	p := newPair(t)
	createAgain := func(age time.Duration) {
		p.trackSlots(state.Assignment{}, time.Now())
		p.trackSlots(p.assignment, time.Now().Add(-age))
	}
	isLoadable := func() bool { return len(p.Report(p.observe()).Loadable) > 0 }
	p.mustRunRound()
	createAgain(0)
	if isLoadable() {
		t.Error("the copy of the dropped slot is still staged")
	}

	p.mustRunRound()
	p.restart()
	p.standby.SQL(t, "SELECT pg_drop_replication_slot('cdc')::text")
	for age, want := range map[time.Duration]bool{0: false, time.Minute: true} {
		p.observe()
		createAgain(age)
		p.mustRunRound()
		if got := isLoadable(); got != want {
			t.Errorf("at the age %s, loadable is %t, want %t", age, got, want)
		}
	}
}

func TestALostStandbyKeepsItsWALAndCatalogRowsButNoOtherRows(t *testing.T) {
	p := newPair(t)
	p.standby.SQL(t, "ALTER SYSTEM SET hot_standby_feedback = on")
	p.standby.SQL(t, "ALTER SYSTEM SET wal_receiver_status_interval = '1s'")
	p.mustRunRound()
	p.restart()
	name := p.observe().Receiver.Slot
	slot := func(column string) string {
		return p.primary.SQL(t, "SELECT concat("+column+") FROM pg_replication_slots WHERE slot_name = '"+name+"'")
	}
	pgtest.WaitFor(t, "the feedback", func() bool { return slot("xmin") != "" && slot("catalog_xmin") != "" })
	p.standby.MustStop(t)
	pgtest.WaitFor(t, "the slot to be free", func() bool { return slot("active") == "f" })
	p.consume()

	const kept = "restart_lsn, ' ', catalog_xmin"
	before := slot(kept)
	if err := p.primary.Slots.ReleaseRows(t.Context(), name); err != nil {
		t.Fatal(err)
	}
	if xmin, after := slot("xmin"), slot(kept); xmin != "" || after != before {
		t.Errorf("got the xmin %q with %s, want none with %s", xmin, after, before)
	}
}
