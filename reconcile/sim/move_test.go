package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/operation/move"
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
	w.settleMove(t)
	return w
}

func (w *World) currentMove() state.Move {
	m, _ := w.Record.MoveOf(MovedDatabase)
	return m
}

func (w *World) awaitStage(t *testing.T, stage state.MoveStage) {
	t.Helper()
	w.runUntil(t, "the stage is "+string(stage), func() bool { return w.currentMove().Stage == stage })
}

// cutOver requests a cutover to the side that does not serve.
func (w *World) cutOver() error {
	return w.Operate(func(rec *state.Record, _ state.Observed) (state.StateChange, error) {
		m, _ := rec.MoveOf(MovedDatabase)
		return move.Start(rec, move.Params{Database: MovedDatabase, To: m.Serving.Other()})
	})
}

func restartMove(rec *state.Record, _ state.Observed) (state.StateChange, error) {
	return move.Restart(rec, MovedDatabase, "ann")
}

// settleMove repairs all faults, and waits until the move has no work left. Exactly the serving side must be open then.
func (w *World) settleMove(t *testing.T) {
	t.Helper()
	requireNoError(t, w.Recover(6000))
	w.runUntil(t, "the move has settled", func() bool {
		m := w.currentMove()
		isFollowing := m.Stage == state.MoveFollow && m.Requested == "" && w.move.hasGuard
		isIdle := isFollowing || m.Stage == state.MoveDetached || m.Stage == ""
		return isIdle && w.converged()
	})
	open, m := w.OpenSides(), w.currentMove()
	if len(open) != 1 || m.Stage != "" && open[0] != m.Serving {
		t.Fatalf("the open sides are %v, with the move %+v\n%s", open, m, w.Transcript(100))
	}
}

// removeMove removes the origin block, and checks that nothing is left of the move except one fence.
func (w *World) removeMove(t *testing.T) {
	t.Helper()
	requireNoError(t, w.AcceptOrigin(nil))
	w.settleMove(t)
	m := w.move
	hasSlots := m.hasGuard || m.subscriber != nil
	hasSchemas := m.origin.hasSchema() || w.byName[w.Record.Primary].database().hasSchema()
	if len(w.Record.Moves) > 0 || hasSlots || hasSchemas {
		t.Fatalf("after the removal: moves %+v, slots %t, schemas %t\n%s", w.Record.Moves, hasSlots, hasSchemas, w.Transcript(100))
	}
	requireNoError(t, w.CheckReplay())
}

// operateMove sends a random request, which may be rejected.
func (w *World) operateMove() {
	h := w.anyLeader()
	if h == nil {
		return
	}
	m := w.currentMove()
	switch n := w.random.IntN(12); {
	case m.Stage == state.MoveDetached, n < 1:
		_ = w.Operate(restartMove)
	case n < 5:
		_ = w.cutOver()
	case n < 8:
		_ = w.AcceptOrigin(NewOrigin(m.Serving.Other()))
	case n < 9:
		_ = w.AcceptOrigin(NewOrigin(""))
	case n < 10:
		_ = w.Operate(Cancel(move.Name))
	case n < 11 && h.appliedRecord().Primary != "":
		w.requestFailover(h, state.KindSwitchover, "", false)
	default:
		_ = w.decide(h, state.Command{Pause: &state.SetPause{Paused: w.Record.Pause == nil}}, "OPERATOR pause or resume")
	}
}

// The faults exclude those with which the cluster itself may lose acknowledged writes.
func TestAMoveSurvivesFaults(t *testing.T) {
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
					w.operateMove()
				}
				requireNoError(t, w.Run(w.random.IntN(100), 15))
				if round == 3 && w.AcceptOrigin(nil) == nil { // in any stage
					requireNoError(t, w.Run(200, 15))
				}
				w.settleMove(t)
			}
			w.removeMove(t)
			for _, op := range w.Record.Operations {
				if op.Kind == move.Name && op.Outcome == state.OutcomeDone {
					served[operation.Params[move.Params](op).To]++
				}
			}
		})
	}
	t.Logf("completed cutovers: %v", served)
}

func TestAMoveSurvivesAFaultInEveryStage(t *testing.T) {
	cutOver := func(t *testing.T, w *World) {
		w.settleMove(t)
		requireNoError(t, w.cutOver())
	}
	cutBack := func(t *testing.T, w *World) {
		cutOver(t, w)
		cutOver(t, w)
	}
	situations := []struct {
		name  string
		stage state.MoveStage
		begin func(*testing.T, *World)
	}{
		{"copy", state.MoveCopy, func(*testing.T, *World) {}},
		{"compare", state.MoveCompare, func(*testing.T, *World) {}},
		{"follow", state.MoveFollow, func(*testing.T, *World) {}},
		{"fence the origin", state.MoveFence, cutOver},
		{"open the cluster", state.MoveOpen, cutOver},
		{"fence the cluster", state.MoveFence, cutBack},
		{"open the origin", state.MoveOpen, cutBack},
		{"reopen", state.MoveOpen, func(t *testing.T, w *World) {
			cutOver(t, w)
			w.runUntil(t, "the origin is fenced", func() bool { return w.move.origin.fenced })
			w.move.unreachable = true
			w.runUntil(t, "the fence has ended", func() bool { return w.currentMove().Stage != state.MoveFence })
			w.move.unreachable = false
		}},
		{"detach", state.MoveDetach, func(t *testing.T, w *World) {
			w.settleMove(t)
			w.move.dropSlots()
		}},
		{"remove", state.MoveRemove, func(t *testing.T, w *World) {
			w.settleMove(t)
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
					w.settleMove(t)

					if w.currentMove().Stage == state.MoveDetached && s.stage == state.MoveDetach {
						requireNoError(t, w.Operate(restartMove))
						w.settleMove(t)
					}
					if s.stage != state.MoveRemove { // the move must still be usable
						want := w.currentMove().Serving.Other()
						requireNoError(t, w.cutOver())
						w.settleMove(t)
						if got := w.currentMove().Serving; got != want {
							t.Fatalf("the %s serves after a cutover without faults\n%s", got, w.Transcript(100))
						}
					}
					w.removeMove(t)
				})
			}
		}
	}
}

// resumeOldWorker suspends a standby's ramd that is about to open the origin, and resumes it after a later cutover.
func resumeOldWorker(t *testing.T, w *World) {
	requireNoError(t, w.cutOver())
	w.awaitStage(t, state.MoveFence)
	w.move.unreachable = true
	var late *host
	w.runUntil(t, "a standby tries to open the origin", func() bool {
		for _, h := range w.hosts {
			if k := h.ramd.mover.worker; k != nil && k.server == nil && h.ramd.leadership == nil {
				late = h
			}
		}
		return late != nil
	})
	w.stopRamd(late)
	w.move.unreachable = false
	w.awaitStage(t, state.MoveFollow)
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
	w.settleMove(t)
	requireNoError(t, w.cutOver())
}

// fenceIsDone makes the stage fence appear to be complete at once.
func fenceIsDone(rec *state.Record, obs *state.Observed) {
	if m, _ := rec.MoveOf(MovedDatabase); m.Stage == state.MoveFence {
		view := obs.Nodes[rec.Primary]
		view.Report.Moves = []state.MoveReport{{ID: m.ID, Serial: m.Serial, Term: rec.Term, Result: state.MoveDone}}
		obs.Nodes[rec.Primary] = view
	}
}

// Each scenario must break no rule, and must break one with its mutation.
func TestMutationsOfAMoveAreDetected(t *testing.T) {
	for name, c := range map[string]struct {
		mutation  Mutation
		scenario  func(*testing.T, *World)
		violation string
	}{
		"a side ignores the token":     {Mutation{IgnoreFencingToken: true}, resumeOldWorker, "both sides"},
		"a new primary keeps the slot": {Mutation{KeepWorkingSlot: true}, failOverBehindTheSlot, "lacks an acknowledged row"},
		"the leader does not wait for the fence": {
			Mutation{Observed: fenceIsDone}, func(t *testing.T, w *World) { requireNoError(t, w.cutOver()) }, "both sides",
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
