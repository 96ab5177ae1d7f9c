package sim_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

// confirmFromAllStandbys makes a new primary accept confirmations from all its standbys immediately, including those
// that may have diverged.
func confirmFromAllStandbys(r *state.Record) {
	if len(r.Sync.Previous) == 0 || r.Sync.Next != nil || r.Primary == "" {
		return
	}
	setSyncSet(r, failover.AllSyncCandidates(r.Topology(), r.Primary))
}

// commitAlone gives a new primary an empty sync set, and records that set as the only one.
func commitAlone(r *state.Record) {
	if len(r.Sync.Previous) > 0 && r.Primary != "" {
		r.Sync = state.SyncState{}
		setSyncSet(r, state.SyncSet{})
	}
}

func setSyncSet(r *state.Record, set state.SyncSet) {
	r.Sync.Current = set
	primary := r.Assignments[r.Primary]
	primary.Settings = maps.Clone(primary.Settings)
	pgconf.SetSyncSet(primary.Settings, r.Sync.Current)
	r.Assignments = maps.Clone(r.Assignments)
	r.Assignments[r.Primary] = primary
}

// allPromised makes all nodes appear to have promised to accept no more WAL from the old primary.
func allPromised(rec *state.Record, obs *state.Observed) {
	for name, v := range obs.Nodes {
		a := rec.Assignments[name]
		if rec.Failover != nil && a.Detached() && v.Report.Server.Recovery {
			obs.Nodes[name] = promised(v, a)
		}
	}
}

// promised returns the view of a node that appears to have completed its assignment to detach.
func promised(v state.NodeView, a state.Assignment) state.NodeView {
	v.Report.Serial, v.Report.LoadedSerial, v.Report.AppliedSerial, v.Report.Server.AllWALRead = a.Serial, a.Serial, a.Serial, true
	return v
}

// lostDataCounts makes nodes without a data directory appear as standbys that have promised.
func lostDataCounts(rec *state.Record, obs *state.Observed) {
	for name, v := range obs.Nodes {
		if rec.Failover != nil && rec.Assignments[name].Detached() && v.Report.Data.State == pg.DirAbsent {
			v.Report.Data = pg.DataDirectory{State: pg.DirCluster, SystemID: rec.SystemID}
			v.Report.Server = pg.Server{State: pg.ServerRunning, Recovery: true}
			obs.Nodes[name] = promised(v, rec.Assignments[name])
		}
	}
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

// mutationSeeds is the number of seeds within which each mutation must be detected. TestNoSeedBreaksARule runs as many
// for each cluster.
const mutationSeeds = 60

var mutations = []struct {
	name     string
	mutation sim.Mutation
	spec     string
	// violation is a substring of the expected violation; empty if the mutation breaks several rules.
	violation string
}{
	{"a witness confirms before its flush", sim.Mutation{ConfirmBeforeFlush: true}, "a b w(wal)", "S2"},
	{"a witness starts with a gap", sim.Mutation{StartWithGap: true}, "a b w(wal)", "S2"},
	{"a witness is counted twice", sim.Mutation{CountTwice: true}, "a b c w(wal); k=2", "S2"},
	{"a witness's WAL is ignored", sim.Mutation{Observed: witnessHasNoWAL}, "a b w(wal)", "S2"},
	{"the leader does not wait for promises", sim.Mutation{Observed: allPromised}, "a b c d e; k=2", "S2"},
	{"received WAL counts as replayed", sim.Mutation{Observed: receivedCountsAsReplayed}, "a b c", "S2"},
	{"a node without data counts as a standby", sim.Mutation{Observed: lostDataCounts}, "a b c d; k=2", "S2"},
	{"one promise is enough", sim.Mutation{Record: func(r *state.Record) {
		r.Sync.Current.K = max(r.Sync.Current.K, len(r.Sync.Current.Members)*min(1, r.Sync.Current.K))
	}}, "a b c d", "S2"},
	{"one promise fewer is enough", sim.Mutation{Record: func(r *state.Record) {
		if r.Failover != nil && r.Sync.Current.K > 0 {
			r.Sync.Current.K++
		}
	}}, "a b c d e; k=2", "S2"},
	{"the leader accepts data loss without an operator", sim.Mutation{Transition: func(r *state.Record) {
		if r.Failover != nil {
			r.Failover = new(*r.Failover)
			r.Failover.AcceptLoss = true
		}
	}}, "a b c", "S2"},
	{"a new primary waits for no standby", sim.Mutation{Transition: commitAlone}, "a b c", "S2"},
	{"only the next sync set counts", sim.Mutation{Record: func(r *state.Record) {
		if r.Failover != nil {
			r.Sync = state.SyncState{Current: r.Sync.Target(), Previous: r.Sync.Previous}
		}
	}}, "a b c d e; k=1", "S2"},
	{"the sync sets of earlier terms are discarded", sim.Mutation{Transition: func(r *state.Record) { r.Sync.Previous = nil }}, "a b c d", "S2"},
	{"a standby that may have diverged confirms commits", sim.Mutation{Transition: confirmFromAllStandbys}, "a b c d; k=2", "S2"},
	{"a sync set is active before the checkpointer has read it", sim.Mutation{NoCheckpoint: true}, "a b c; async", "S2"},
	{"an agent acts on its old assignment after a restart", sim.Mutation{TrustOldAssignment: true}, "a b c; async", ""},
	{"a host that has restarted is trusted", sim.Mutation{NoColdStart: true}, "a b c", ""},
	{"the reported position is from before the promise", sim.Mutation{PositionBeforeDetach: true}, "a b c", "S2"},
	{"a promotion begins the timeline that PostgreSQL chooses", sim.Mutation{AnyTimeline: true}, "a b c d; async", "timeline"},
	{"a server is reported as stopped while it has processes", sim.Mutation{ReportStoppedEarly: true}, "a b c; async", ""},
	{"an agent follows a push before a leader has replied", sim.Mutation{TrustPushes: true}, "a b c", "S4"},
	{"the WAL of a returning standby is trusted", sim.Mutation{TrustPositions: true}, "a b c", "S11"},
	{"every diverged directory is rewound", sim.Mutation{RewindAnything: true}, "a b c", "S11"},
	{"a lease counts from the reply", sim.Mutation{LeaseFromReply: true}, "a b c; async", "S5"},
	{"a primary that commits alone has a grace period", sim.Mutation{AlwaysGrace: true}, "a b c; async", "S1"},
	{"voters grant leases of earlier terms", sim.Mutation{GrantAnyTerm: true}, "a b c; async", ""},
	{"the leader does not wait for the lease to expire", sim.Mutation{Observed: func(_ *state.Record, obs *state.Observed) {
		obs.Primary.LeasesRevokedFor = 1 << 40
	}}, "a b c; async", ""},
}

// findViolation injects only some kinds of faults at a high rate, and does not require convergence.
func findViolation(t *testing.T, seed uint64, text string, only ...sim.Fault) error {
	t.Helper()
	w := newWorld(t, seed, text, sim.Mutation{})
	w.OnlyFaults(only...)
	_ = w.Recover(200)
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

// A passing simulation is meaningful only if the checks can fail, so the ordinary search must detect every mutation,
// with no hint about the seed or the faults.
func TestEveryMutationIsDetected(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for _, m := range mutations {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			others := map[string]bool{}
			for seed := range uint64(mutationSeeds) {
				w := newWorld(t, seed, m.spec, m.mutation)
				if _ = runFaults(t, w, seed); w.Err() == nil { // a mutated cluster may also fail to converge
					continue
				}
				text, _, _ := strings.Cut(w.Err().Error(), "\n")
				if strings.Contains(text, m.violation) {
					t.Logf("seed %d: %s", seed, text)
					return
				}
				others[fmt.Sprintf("%.100s", text)] = true
			}
			t.Errorf("not detected with %d seeds; other violations: %v", mutationSeeds, others)
		})
	}
}

// Partial failures lose no write when they are the only faults. The other tests mix them with many more faults.
func TestPartialFailuresLoseNoWrite(t *testing.T) {
	t.Parallel()
	faults := []sim.Fault{sim.BackendDies, sim.ProbesFail, sim.PageDamaged, sim.IOErrors, sim.StartsSlowly}
	faults = append(faults, replayFaults...)
	for seed := range seeds(t, 24, 10) {
		if err := findViolation(t, seed, clusters[seed%uint64(len(clusters))], faults...); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestReplayLagAndDamageLoseNoWrite(t *testing.T) {
	t.Parallel()
	for seed := range seeds(t, 24, 10) {
		text := []string{"a b c", "a b c d; k=2", "a b w(witness)"}[seed%3]
		if err := findViolation(t, seed, text, replayFaults...); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestRollbackOfOneHostLosesNoWrite(t *testing.T) {
	t.Parallel()
	for seed := range seeds(t, 40, 4) {
		if err := findViolation(t, seed, clusters[seed%uint64(len(clusters))], rollbackFaults...); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}
