package sim

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// withStandbyDown returns a World in which the witness has confirmed commits that standby b lacks.
func withStandbyDown(t *testing.T, seed uint64) *World {
	t.Helper()
	w := newConverged(t, seed, "a b w(wal)")
	w.InjectFault(HostDies, "b")
	before := len(w.acks.all)
	w.runUntil(t, "commits continue without the standby", func() bool { return len(w.acks.all) > before+100 })
	return w
}

func TestStandbyFetchesWALFromWitness(t *testing.T) {
	for seed := range uint64(5) {
		w := withStandbyDown(t, seed)
		w.InjectFault(HostDies, "a")
		w.InjectFault(HostStarts, "b")
		before := len(w.acks.all)
		w.runUntil(t, "the standby commits as the primary", func() bool { return len(w.acks.all) > before+10 })
		if err := w.Recover(6000); err != nil || w.Record.Primary != "b" {
			t.Fatalf("seed %d: the primary is %s: %v", seed, w.Record.Primary, err)
		}
	}
}

// A standby that is restarted for stuck replay keeps its promise. A transfer to it would end at once, and each new
// assignment would interrupt its start.
func TestTransferAwaitsARestartingStandby(t *testing.T) {
	w, checked := withStandbyDown(t, 1), false
	w.Mutate(Mutation{Observed: func(rec *state.Record, obs *state.Observed) {
		if begin := failover.Decide(rec, *obs).Begin; begin == nil || begin.Failover.Phase != state.PhaseTransfer {
			return
		}
		running, stopped := obs.Nodes["b"], obs.Nodes["b"]
		stopped.Report.StuckRestart = state.NewStuckRestart(rec.Assignments["b"], 1, running.Report.Server.LSN)
		stopped.Report.Server = pg.Server{State: pg.ServerStopped}
		obs.Nodes["b"] = stopped
		if next := failover.Decide(rec, *obs); next.Begin != nil || !strings.Contains(next.WaitingFor, "must fetch") {
			t.Errorf("the failover does not wait for the standby: %+v", next)
		}
		obs.Nodes["b"], checked = running, true
	}})
	w.InjectFault(HostDies, "a")
	w.InjectFault(HostStarts, "b")
	w.runUntil(t, "a transfer is due", func() bool { return checked })
}

func TestWitnessThatLostWALPreventsFailover(t *testing.T) {
	for _, fault := range []Fault{StoreWiped, StoreDamaged} {
		w := withStandbyDown(t, 1)
		w.InjectFault(HostDies, "a")
		w.InjectFault(fault, "w")
		w.InjectFault(HostStarts, "b")
		w.runUntil(t, "the failover waits for the witness", func() bool {
			return w.quorumLeader() != nil && w.Observed().Nodes["w"].WALStoreState() != "" &&
				strings.Contains(w.PendingWork(), "(missing: w)")
		})
		if err := w.Recover(6000); err != nil {
			t.Fatalf("%s: %v", fault, err)
		}
	}
}

// The witness has unacknowledged WAL beyond the switchpoint, because it is cut off during the failover.
func TestWitnessDiscardsDivergedWAL(t *testing.T) {
	for _, mutated := range []bool{false, true} {
		w := newConverged(t, 1, "a b c v(witness) w(wal); k=2")
		w.Mutate(Mutation{KeepFlushPosition: mutated})
		primary, witness := w.byName["a"], w.byName["w"]
		for range 1000 { // a burst of WAL that reaches only the witness
			w.append(primary)
		}
		witness.store.disk.wal, witness.store.End = primary.disk.wal, lsn(primary.disk.flushed)
		w.crashHost(primary)
		w.crashHost(witness)
		w.runUntil(t, "there is a new primary", func() bool { return w.Failovers() > 0 })
		w.startHost(witness)
		witness.slow = true
		err := w.Run(1000, 0)
		if mutated && (err == nil || !strings.HasPrefix(err.Error(), "S2: w confirms")) {
			t.Errorf("a witness that keeps its flush position is not detected: %v", err)
		}
		if !mutated && (err != nil || witness.store.Timeline() == 1) {
			t.Errorf("the witness has %+v: %v", witness.store.StoredWAL, err)
		}
	}
}
