package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/feature/migration"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func requireNoError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// copying returns a cluster that has just accepted an origin block.
func copying(t *testing.T, seed uint64) *World {
	t.Helper()
	w := newConverged(t, seed, "a b c; wal_level=logical")
	w.SkipEncoding()
	requireNoError(t, w.AcceptOrigin(NewOrigin("")))
	return w
}

// following returns a cluster that follows its origin.
func following(t *testing.T, seed uint64) *World {
	t.Helper()
	w := copying(t, seed)
	w.settleMigration(t)
	return w
}

func (w *World) currentMigration() state.Migration {
	m, _ := w.Record.MigrationOf(MigratedDatabase)
	return m
}

func (w *World) awaitStage(t *testing.T, stage state.MigrationStage) {
	t.Helper()
	w.runUntil(t, "the stage is "+string(stage), func() bool { return w.currentMigration().Stage == stage })
}

// cutOver requests a cutover to the side that does not serve.
func (w *World) cutOver() error {
	return w.Operate(func(rec *state.Record, _ state.Observed) (state.StateChange, error) {
		m, _ := rec.MigrationOf(MigratedDatabase)
		return migration.Start(rec, migration.Params{Database: MigratedDatabase, To: m.Serving.Other()})
	})
}

func restartMigration(rec *state.Record, _ state.Observed) (state.StateChange, error) {
	return migration.Restart(rec, MigratedDatabase, "ann")
}

// settleMigration repairs all faults, and waits until the migration has no work left. Exactly the serving side must be
// open then.
func (w *World) settleMigration(t *testing.T) {
	t.Helper()
	requireNoError(t, w.Recover(6000))
	w.runUntil(t, "the migration has settled", func() bool {
		m := w.currentMigration()
		isFollowing := m.Stage == state.MigrationFollow && m.Requested == "" && w.migration.hasGuard
		isIdle := isFollowing || m.Stage == state.MigrationDetached || m.Stage == ""
		return isIdle && w.converged()
	})
	open, m := w.OpenSides(), w.currentMigration()
	if len(open) != 1 || m.Stage != "" && open[0] != m.Serving {
		t.Fatalf("the open sides are %v, with the migration %+v\n%s", open, m, w.Transcript(100))
	}
}

// removeMigration removes the origin block, and checks that nothing is left of the migration except one gate.
func (w *World) removeMigration(t *testing.T) {
	t.Helper()
	requireNoError(t, w.AcceptOrigin(nil))
	w.settleMigration(t)
	m := w.migration
	hasSlots := m.hasGuard || m.subscriber != nil
	hasSchemas := m.origin.hasSchema() || w.byName[w.Record.Primary].database().hasSchema()
	if len(w.Record.Migrations) > 0 || hasSlots || hasSchemas {
		t.Fatalf("after the removal: migrations %+v, slots %t, schemas %t\n%s", w.Record.Migrations, hasSlots, hasSchemas, w.Transcript(100))
	}
	requireNoError(t, w.CheckReplay())
}

// operateMigration sends a random request, which may be rejected.
func (w *World) operateMigration() {
	h := w.anyLeader()
	if h == nil {
		return
	}
	m := w.currentMigration()
	switch n := w.random.IntN(12); {
	case m.Stage == state.MigrationDetached, n < 1:
		_ = w.Operate(restartMigration)
	case n < 5:
		_ = w.cutOver()
	case n < 8:
		_ = w.AcceptOrigin(NewOrigin(m.Serving.Other()))
	case n < 9:
		_ = w.AcceptOrigin(NewOrigin(""))
	case n < 10:
		_ = w.Operate(Cancel(migration.Name))
	case n < 11 && h.appliedRecord().Primary != "":
		w.requestFailover(h, state.KindSwitchover, "", false)
	default:
		_ = w.decide(h, state.Command{Pause: &state.SetPause{Paused: w.Record.Pause == nil}}, "OPERATOR pause or resume")
	}
}

// The faults exclude those with which the cluster itself may lose acknowledged writes.
func TestAMigrationSurvivesFaults(t *testing.T) {
	faults := []Fault{
		HostDies, HostStarts, "host stops", "host continues", RamdDies, RamdStarts, "ramd stops", "ramd continues",
		ServerDies, PostmasterDies, Isolated, BlockedOneWay, NetworkWorks, MessagesLost, LeaderMoves, ReceivesSlowly,
		"receives fast", OriginUnreachable, OriginReturns,
	}
	served := map[spec.Side]int{}
	for seed := range Seeds(t, SeedCount(t, 8, 8)) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			w := copying(t, seed)
			w.OnlyFaults(faults...)
			if seed%4 == 3 {
				w.OnlyFaults(append(slices.Clip(faults), OriginLosesSlot)...)
			}
			for round := range 4 {
				for range 4 {
					requireNoError(t, w.Run(10+w.random.IntN(100), 15))
					w.operateMigration()
				}
				requireNoError(t, w.Run(w.random.IntN(100), 15))
				if round == 3 && w.AcceptOrigin(nil) == nil { // in any stage
					requireNoError(t, w.Run(200, 15))
				}
				w.settleMigration(t)
			}
			w.removeMigration(t)
			for _, op := range w.Record.Operations {
				if op.Kind == migration.Name && op.Outcome == state.OutcomeDone {
					served[operation.Params[migration.Params](op).To]++
				}
			}
		})
	}
	t.Logf("completed cutovers: %v", served)
}

func TestAMigrationSurvivesAFaultInEveryStage(t *testing.T) {
	cutOver := func(t *testing.T, w *World) {
		w.settleMigration(t)
		requireNoError(t, w.cutOver())
	}
	cutBack := func(t *testing.T, w *World) {
		cutOver(t, w)
		cutOver(t, w)
	}
	situations := []struct {
		name  string
		stage state.MigrationStage
		begin func(*testing.T, *World)
	}{
		{"copy", state.MigrationCopy, func(*testing.T, *World) {}},
		{"compare", state.MigrationCompare, func(*testing.T, *World) {}},
		{"follow", state.MigrationFollow, func(*testing.T, *World) {}},
		{"gate the origin", state.MigrationGate, cutOver},
		{"open the cluster", state.MigrationOpen, cutOver},
		{"gate the cluster", state.MigrationGate, cutBack},
		{"open the origin", state.MigrationOpen, cutBack},
		{"reopen", state.MigrationOpen, func(t *testing.T, w *World) {
			cutOver(t, w)
			w.runUntil(t, "the origin is gated", func() bool { return w.migration.origin.gated })
			w.migration.unreachable = true
			w.runUntil(t, "the gate has ended", func() bool { return w.currentMigration().Stage != state.MigrationGate })
			w.migration.unreachable = false
		}},
		{"detach", state.MigrationDetach, func(t *testing.T, w *World) {
			w.settleMigration(t)
			w.migration.dropSlots()
		}},
		{"remove", state.MigrationRemove, func(t *testing.T, w *World) {
			w.settleMigration(t)
			requireNoError(t, w.AcceptOrigin(nil))
		}},
	}
	for _, s := range situations {
		for _, fault := range []Fault{HostDies, RamdDies} {
			for seed := range Seeds(t, SeedCount(t, 1, 50)) {
				t.Run(fmt.Sprintf("%s/%s/seed=%d", s.name, fault, seed), func(t *testing.T) {
					w := copying(t, seed)
					s.begin(t, w)
					w.awaitStage(t, s.stage)
					requireNoError(t, w.Run(w.random.IntN(12), 0))
					old := w.Record.Primary
					w.InjectFault(fault, old)
					if fault == HostDies {
						w.runUntil(t, "a failover", func() bool { return w.Record.Primary != "" && w.Record.Primary != old })
					}
					w.settleMigration(t)

					if w.currentMigration().Stage == state.MigrationDetached && s.stage == state.MigrationDetach {
						requireNoError(t, w.Operate(restartMigration))
						w.settleMigration(t)
					}
					if s.stage != state.MigrationRemove { // the migration must still be usable
						want := w.currentMigration().Serving.Other()
						requireNoError(t, w.cutOver())
						w.settleMigration(t)
						if got := w.currentMigration().Serving; got != want {
							t.Fatalf("the %s serves after a cutover without faults\n%s", got, w.Transcript(100))
						}
					}
					w.removeMigration(t)
				})
			}
		}
	}
}

// resumeOldWorker suspends a standby's ramd that is about to open the origin, and resumes it after a later cutover.
func resumeOldWorker(t *testing.T, w *World) {
	requireNoError(t, w.cutOver())
	w.awaitStage(t, state.MigrationGate)
	w.migration.unreachable = true
	var late *host
	w.runUntil(t, "a standby tries to open the origin", func() bool {
		for _, h := range w.hosts {
			if k := h.ramd.migrator.worker; k != nil && k.server == nil && h.ramd.leadership == nil {
				late = h
			}
		}
		return late != nil
	})
	w.stopRamd(late)
	w.migration.unreachable = false
	w.awaitStage(t, state.MigrationFollow)
	requireNoError(t, w.cutOver())
	w.runUntil(t, "the cluster is open", func() bool { return len(w.openCopies()) > 0 })
	w.isolate(late)
	w.resumeRamd(late)
}

// failOverBehindTheSlot crashes the primary when it has confirmed rows that no standby has, and then cuts over.
func failOverBehindTheSlot(t *testing.T, w *World) {
	old := w.byName[w.Record.Primary]
	w.isolate(old)
	applied := old.database().applied
	w.runUntil(t, "the primary has applied more rows", func() bool { return old.database().applied > applied })
	w.crashHost(old)
	w.healNet(nil)
	w.runUntil(t, "a failover", func() bool { return w.Record.Primary != "" && w.Record.Primary != old.name })
	w.settleMigration(t)
	requireNoError(t, w.cutOver())
}

// gateIsDone makes the stage gate appear to be complete at once.
func gateIsDone(rec *state.Record, obs *state.Observed) {
	if m, _ := rec.MigrationOf(MigratedDatabase); m.Stage == state.MigrationGate {
		view := obs.Nodes[rec.Primary]
		view.Report.Migrations = []state.MigrationReport{{ID: m.ID, Serial: m.Serial, Term: rec.Term, Result: state.MigrationDone}}
		obs.Nodes[rec.Primary] = view
	}
}

// Each scenario must break no rule, and must break one with its mutation.
func TestMutationsOfAMigrationAreDetected(t *testing.T) {
	for name, c := range map[string]struct {
		mutation  Mutation
		scenario  func(*testing.T, *World)
		violation string
	}{
		"a side ignores the token":     {Mutation{IgnoreFencingToken: true}, resumeOldWorker, "both sides"},
		"a new primary keeps the slot": {Mutation{KeepWorkingSlot: true}, failOverBehindTheSlot, "lacks an acknowledged row"},
		"the leader does not wait for the gate": {
			Mutation{Observed: gateIsDone}, func(t *testing.T, w *World) { requireNoError(t, w.cutOver()) }, "both sides",
		},
	} {
		t.Run(name, func(t *testing.T) {
			run := func(seed uint64, m Mutation) error {
				w := following(t, seed)
				w.Mutate(m)
				c.scenario(t, w)
				return w.Run(300, 0)
			}
			for seed := range uint64(5) {
				requireNoError(t, run(seed, Mutation{}))
				if err := run(seed, c.mutation); err != nil && strings.Contains(err.Error(), c.violation) {
					return
				}
			}
			t.Errorf("no seed has the violation %q", c.violation)
		})
	}
}
