package sim_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

// confirmFromAllStandbys makes a new primary accept confirmations from all its standbys immediately, including those
// that may have diverged.
func confirmFromAllStandbys(r *state.Record) {
	if len(r.Sync.Previous) == 0 || r.Sync.Next != nil || r.Primary == "" {
		return
	}
	r.Sync.Current = failover.AllSyncCandidates(r.Topology(), r.Primary)
	primary := r.Assignments[r.Primary]
	primary.Settings = maps.Clone(primary.Settings)
	pgconf.SetSyncSet(primary.Settings, r.Spec, r.Sync.Current)
	r.Assignments = maps.Clone(r.Assignments)
	r.Assignments[r.Primary] = primary
}

// allPromised makes all nodes appear to have promised to accept no more WAL from the old primary.
func allPromised(rec *state.Record, obs *state.Observed) {
	for name, v := range obs.Nodes {
		a := rec.Assignments[name]
		if rec.Failover != nil && a.Detached() && v.Report.Server.Recovery {
			v.Report.Serial, v.Report.LoadedSerial, v.Report.AppliedSerial, v.Report.Server.AllWALRead = a.Serial, a.Serial, a.Serial, true
			obs.Nodes[name] = v
		}
	}
}

// lostDataCounts makes nodes without a data directory appear as standbys that have promised.
func lostDataCounts(rec *state.Record, obs *state.Observed) {
	for name, v := range obs.Nodes {
		if rec.Failover != nil && rec.Assignments[name].Detached() && v.Report.Data.State == pg.DirAbsent {
			v.Report.Data = pg.DataDirectory{State: pg.DirCluster, SystemID: rec.SystemID}
			v.Report.Server = pg.Server{State: pg.ServerRunning, Recovery: true}
			obs.Nodes[name] = v
		}
	}
	allPromised(rec, obs)
}

// receivedCountsAsReplayed hides replay lag and damage from the leader.
func receivedCountsAsReplayed(_ *state.Record, obs *state.Observed) {
	for name, v := range obs.Nodes {
		v.Report.Server.ReplayPending, v.Report.Server.DamagedUpTo = false, 0
		obs.Nodes[name] = v
	}
}

var replayFaults = []sim.Fault{sim.ReplayLags, sim.ReplayPaused, sim.WALDamaged, sim.ServerDies}

var rollbackFaults = []sim.Fault{sim.SnapshotTaken, sim.RolledBack, sim.PowerFails, sim.HostStarts, sim.ServerDies}

// mutationSeeds is the number of seeds within which each mutation must be detected.
const mutationSeeds = 300

var mutations = []struct {
	name     string
	mutation sim.Mutation
	spec     string
	// violation is a substring of the expected violation.
	violation string
	first     uint64      // the first seed to try, which is known to detect the mutation
	faults    []sim.Fault // the faults that expose it; all if empty
}{
	{"a witness confirms before its flush", sim.Mutation{ConfirmBeforeFlush: true}, "a b w(wal)", "S2", 0, witnessFaults},
	{"a witness starts with a gap", sim.Mutation{StartWithGap: true}, "a b w(wal)", "S2", 0, witnessFaults},
	{"a witness is counted twice", sim.Mutation{CountTwice: true}, "a b c w(wal); k=2", "S2", 0, witnessFaults},
	{"a witness's WAL is ignored", sim.Mutation{Observed: witnessHasNoWAL}, "a b w(wal)", "S2", 0, witnessFaults},
	{"the leader does not wait for promises", sim.Mutation{Observed: allPromised}, "a b c d e; k=2", "S2", 37, nil},
	{"received WAL counts as replayed", sim.Mutation{Observed: receivedCountsAsReplayed}, "a b c", "is promoted without write", 3, replayFaults},
	{"a node without data counts as a standby", sim.Mutation{Observed: lostDataCounts}, "a b c d", "S2", 33, nil},
	{"one promise is enough", sim.Mutation{Record: func(r *state.Record) {
		r.Sync.Current.K = max(r.Sync.Current.K, len(r.Sync.Current.Members)*min(1, r.Sync.Current.K))
	}}, "a b c d", "S2", 3, nil},
	{"one promise fewer is enough", sim.Mutation{Record: func(r *state.Record) {
		if r.Failover != nil && r.Sync.Current.K > 0 {
			r.Sync.Current.K++
		}
	}}, "a b c d e; k=2", "S2", 38, nil},
	{"only the next sync set counts", sim.Mutation{Record: func(r *state.Record) {
		if r.Failover != nil {
			r.Sync = state.SyncState{Current: r.Sync.Target(), Previous: r.Sync.Previous}
		}
	}}, "a b c d; k=2", "S2", 229, nil},
	{"the sync sets of earlier terms are discarded", sim.Mutation{Transition: func(r *state.Record) { r.Sync.Previous = nil }}, "a b c d", "S2", 67, nil},
	{"a standby that may have diverged confirms commits", sim.Mutation{Transition: confirmFromAllStandbys}, "a b c d; k=2", "S2", 215, nil},
	{"a sync set is active before the checkpointer has read it", sim.Mutation{NoCheckpoint: true}, "a b c; async", "S2", 284, nil},
	{"an agent acts on its old assignment after a restart", sim.Mutation{TrustOldAssignment: true}, "a b c; async", "S", 0, nil},
	{"a host that has restarted is trusted", sim.Mutation{NoColdStart: true}, "a b c", "their WAL differs", 2, rollbackFaults},
	{"the reported position is from before the promise", sim.Mutation{PositionBeforeDetach: true}, "a b c", "S2", 149, nil},
	{"a promotion begins the timeline that PostgreSQL chooses", sim.Mutation{AnyTimeline: true}, "a b c d; async", "timeline", 153, nil},
	{"a server is reported as stopped while it has processes", sim.Mutation{ReportStoppedEarly: true}, "a b c; async", "S", 189, nil},
	{"an agent follows a push before a leader has replied", sim.Mutation{TrustPushes: true}, "a b c", "S4", 4, nil},
	{"a lease counts from the reply", sim.Mutation{LeaseFromReply: true}, "a b c; async", "S", 13, []sim.Fault{sim.Isolated, sim.MessagesLost, sim.NetworkWorks}},
	{"voters grant leases of earlier terms", sim.Mutation{GrantAnyTerm: true}, "a b c; async", "S", 21, []sim.Fault{sim.BlockedOneWay, sim.Operator}},
	{"the leader does not wait for the lease to expire", sim.Mutation{Observed: func(_ *state.Record, obs *state.Observed) {
		obs.Primary.LeasesRevokedFor = 1 << 40
	}}, "a b c; async", "S", 5, nil},
}

// findViolation is like simulate with more faults, but does not require convergence.
func findViolation(t *testing.T, seed uint64, text string, m sim.Mutation, only ...sim.Fault) error {
	t.Helper()
	w := newWorld(t, seed, text, m)
	if len(only) > 0 {
		w.OnlyFaults(only...)
	}
	_ = w.Recover(200) // a mutated cluster may not converge
	for range 3 {
		if err := w.Run(600, 60); err != nil {
			return err
		}
		if err := w.Recover(250); err != nil && w.Err() != nil {
			return err
		}
	}
	return nil
}

// A passing simulation is meaningful only if the checks can fail, so every mutation must be detected.
func TestEveryMutationIsDetected(t *testing.T) {
	for _, m := range mutations {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			others := map[string]bool{}
			for i := range uint64(mutationSeeds) {
				seed := (m.first + i) % mutationSeeds
				err := findViolation(t, seed, m.spec, m.mutation, m.faults...)
				if err == nil {
					continue
				}
				text, _, _ := strings.Cut(err.Error(), "\n")
				if strings.HasPrefix(text, m.violation) || !strings.HasPrefix(m.violation, "S") && strings.Contains(text, m.violation) {
					t.Logf("seed %d: %s", seed, text)
					return
				}
				others[fmt.Sprintf("%.100s", text)] = true
			}
			t.Errorf("not detected with %d seeds; other violations: %v", mutationSeeds, others)
		})
	}
}

// Without a mutation, the same simulation finds no violation. With some of these seeds, diverged standbys connect to a
// primary that has waiting commits.
func TestNothingIsFoundWithoutAMutation(t *testing.T) {
	for text, seeds := range map[string][]uint64{"a b c d": {60, 61, 62, 63, 64, 65, 66, 67, 68, 69}, "a b c d; k=2": {148, 215}} {
		for _, seed := range seeds {
			if err := findViolation(t, seed, text, sim.Mutation{}); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Partial failures lose no write when they are the only faults. The other tests mix them with many more faults.
func TestPartialFailuresLoseNoWrite(t *testing.T) {
	t.Parallel()
	faults := []sim.Fault{sim.BackendDies, sim.ProbesFail, sim.PageDamaged, sim.IOErrors, sim.StartsSlowly}
	faults = append(faults, replayFaults...)
	for seed := range seeds(t, 40, 10) {
		if err := findViolation(t, seed, clusters[seed%uint64(len(clusters))], sim.Mutation{}, faults...); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

// TestEveryMutationIsDetected uses these faults to expose a promotion that does not wait for replay. Without that
// mutation, they must break no rule.
func TestReplayLagAndDamageLoseNoWrite(t *testing.T) {
	t.Parallel()
	for seed := range seeds(t, 40, 10) {
		text := []string{"a b c", "a b c d; k=2", "a b w(witness)"}[seed%3]
		if err := findViolation(t, seed, text, sim.Mutation{}, replayFaults...); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

// Without the mutation that these faults expose, they break no rule.
func TestRollbackOfOneHostLosesNoWrite(t *testing.T) {
	t.Parallel()
	for seed := range seeds(t, 80, 4) {
		if err := findViolation(t, seed, clusters[seed%uint64(len(clusters))], sim.Mutation{}, rollbackFaults...); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}
