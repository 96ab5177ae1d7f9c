package sim

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/ramhq/ram/reconcile/state"
)

// livenessClusters lists the specs that the seeds cycle through.
var livenessClusters = []string{
	"a b c", "a b c; async", "a b c d; k=2", "a b w(wal)", "a b c d e; k=2", "a b c d e; k=1", "a b w(witness); async",
}

// newLivenessWorld returns a converged World that runs the real loops.
func newLivenessWorld(t *testing.T, seed uint64, text string) *World {
	t.Helper()
	w := newRealWorld(t, seed, text, Mutation{})
	w.SkipEncoding()
	w.MeasurePaths()
	noError(t, w.Recover(12000))
	return w
}

func TestCommitsResumeWhileFaultsLast(t *testing.T) {
	if _, isSet := NumberFromEnv(t, "RAM_TEST_SEEDS"); !isSet {
		t.Skip("optional: make sim runs it")
	}
	for seed := range Seeds(t, SeedCount(t, 0, 4)) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				text := livenessClusters[seed%uint64(len(livenessClusters))]
				w := newLivenessWorld(t, seed, text)
				if seed%2 == 0 {
					w.AllowPartialFaults()
					w.AllowReplayFaults()
				}
				if seed%3 == 0 {
					w.AllowLinkFaults()
				}
				noError(t, w.Run(int(seed%5)*300, 5))
				if err := w.Outlast(); err != nil {
					t.Fatalf("%s: %v", text, err)
				}
			})
		})
	}
}

// Each lasting fault is injected into a healthy cluster, on the primary, on the Raft leader and on the third node.
func TestOneLastingFaultChangesThePrimaryAtMostOnce(t *testing.T) {
	faults := lastingFaults()
	clusters := []string{"a b c", "a b c; async", "a b w(wal)"}
	const hosts = 3
	for seed := range Seeds(t, SeedCount(t, uint64(len(faults)*len(clusters)*hosts), 4)) {
		n := int(seed)
		fault, text := faults[n%len(faults)], clusters[n/len(faults)/hosts%len(clusters)]
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLivenessWorld(t, seed, text)
				noError(t, w.Run(500, 0)) // the leadership leaves the primary
				victim := w.hosts[n/len(faults)%hosts]
				var others []string
				for _, h := range w.hosts {
					if h != victim {
						others = append(others, h.name)
					}
				}
				fault.inject(w, victim)
				if err := w.RequireCommits(others...); err != nil {
					t.Fatalf("%s: %v", text, err)
				}
				if w.Failovers() > 1 {
					t.Fatalf("%s: the primary has changed %d times\n%s", text, w.Failovers(), w.Transcript(120))
				}
			})
		})
	}
}

func TestAPreviousPrimaryIsRewoundFromABetterOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLivenessWorld(t, 1, "a b c")
		w.InjectFault(HostDies, "a")
		noError(t, w.RequireCommits("b", "c"))
		blocked := w.Record.Primary
		w.InjectFault(PortBlocked, blocked)
		w.InjectFault(HostStarts, "a")
		noError(t, w.RequireCommits("a", map[string]string{"b": "c", "c": "b"}[blocked]))
		if w.Record.Primary == blocked {
			t.Errorf("node %s is still the primary\n%s", blocked, w.Transcript(60))
		}
	})
}

func TestOnlyAnOperatorReturnsToAPreviousPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLivenessWorld(t, 1, "a b w(wal)")
		w.InjectFault(HostDies, "a")
		noError(t, w.RequireCommits("b", "w"))
		w.InjectFault(DataWiped, "b")
		w.InjectFault(HostStarts, "a")
		if w.RequireCommits("a", "b", "w") == nil {
			t.Fatalf("commits have resumed without the writes of node b\n%s", w.Transcript(60))
		}
		noError(t, w.Outlast())
	})
}

// At the primary's last report, the leader had seen it accept writes only for a moment.
func TestANewPrimaryWithoutRamdIsReplacedIfItRejectsClients(t *testing.T) {
	for _, text := range []string{"a b c", "a b c d e; k=2"} {
		synctest.Test(t, func(t *testing.T) {
			w := newLivenessWorld(t, 1, text)
			noError(t, w.Run(150, 0)) // the leadership leaves the primary
			w.InjectFault(RamdShutsDown, "a")
			w.limitProcesses(w.byName["a"])
			noError(t, w.RequireCommits("b", "c"))
		})
	}
}

// The agent of node a cannot confirm a clean shutdown, so a successor needs the promise of every standby. Node e can give
// its promise only in a failover, because it does not stream.
func TestAPrimaryThatRejectsClientsIsReplacedIfNoSwitchoverIsPossible(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLivenessWorld(t, 1, "a b c d e; k=1")
		noError(t, w.Run(500, 0)) // the leadership leaves the primary
		primary := w.byName["a"]
		primary.probeFault = filesUnreadable
		w.blockPort(state.ServiceReplication, primary, w.byName["e"])
		w.limitProcesses(primary)
		noError(t, w.RequireCommits("b", "c", "d", "e"))
	})
}

// Node e has received WAL that the next primary lacks, and commits need it once that primary is replaced too.
func TestADivergedStandbyIsRewoundFromABetterPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLivenessWorld(t, 1, "a b c d e; k=2")
		noError(t, w.Run(500, 0)) // the leadership leaves the primary
		for _, name := range []string{"b", "c", "d"} {
			w.cutLink(w.byName["a"], w.byName[name])
			w.cutLink(w.byName["e"], w.byName[name])
		}
		noError(t, w.RequireCommits("b", "c", "d"))
		primary := w.byName[w.Record.Primary]
		w.InjectFault(HostDies, "a")
		w.healNet(nil)
		w.cutLink(w.byName["e"], primary)
		noError(t, w.Run(1500, 0))
		if !w.Record.Assignments["e"].Duty.Follow.Rewind {
			t.Fatalf("node e has not diverged\n%s", w.Transcript(60))
		}
		w.limitProcesses(primary)
		others := slices.DeleteFunc([]string{"b", "c", "d", "e"}, func(name string) bool { return name == primary.name })
		noError(t, w.RequireCommits(others...))
	})
}

// Commits need node b, whose clone cannot begin.
func TestAStandbyIsClonedFromABetterPrimary(t *testing.T) {
	for _, fault := range []Fault{PortBlocked, PacketsLost} {
		t.Run(string(fault), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newLivenessWorld(t, 1, "a b c d; k=2")
				noError(t, w.Run(500, 0)) // the leadership leaves the primary
				w.InjectFault(fault, "a")
				w.loseData(w.byName["b"])
				noError(t, w.RequireCommits("b", "c", "d"))
			})
		})
	}
}

// Node a does not learn from Raft that it has a successor, and so measures no path to it.
func TestANodeWithAnOutdatedRecordDoesNotKeepAPoorPrimary(t *testing.T) {
	for _, text := range []string{"a b c", "a b c d e; k=1"} {
		for _, fault := range []Fault{PortBlocked, PacketsLost} {
			t.Run(fmt.Sprintf("%s/%s", text, fault), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newLivenessWorld(t, 1, text)
					noError(t, w.Run(500, 0)) // the leadership leaves the primary
					w.InjectFault(Isolated, "a")
					noError(t, w.Run(400, 0)) // the successor gets its first commits
					primary := w.byName[w.Record.Primary]
					isPrimary := func(name string) bool { return name == primary.name }
					others := slices.DeleteFunc(slices.Sorted(maps.Keys(w.byName)), isPrimary)
					w.healNet(nil)
					w.cutLink(w.byName["a"], primary)
					w.InjectFault(fault, primary.name)
					noError(t, w.RequireCommits(others...))
				})
			})
		}
	}
}
