package sim

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// sharedFaults are the faults that justify no change of primary, each with the mutation that causes one.
var sharedFaults = []struct {
	name     string
	inject   func(w *World, primary *host)
	mutation Mutation
}{
	{"160 ms on all links", func(w *World, _ *host) { w.slowDownNetwork(160 * time.Millisecond) }, Mutation{NoComparison: true}},
	{"400 ms on all links", func(w *World, _ *host) { w.slowDownNetwork(400 * time.Millisecond) }, Mutation{NoComparison: true}},
	{"600 ms on all links", func(w *World, _ *host) { w.slowDownNetwork(600 * time.Millisecond) }, Mutation{NoComparison: true}},
	{"suspended backends of ramd", (*World).suspendBackends, Mutation{OneSession: true}},
	{"no server can fork", func(w *World, _ *host) {
		for _, h := range w.hosts {
			w.limitProcesses(h)
		}
	}, Mutation{OnlyPathsToPrimary: true}},
}

// runEpisodes injects and repairs a fault twice, so that the second episode begins with the history of the first.
func runEpisodes(w *World, inject func(*World, *host)) error {
	for range 2 {
		// The pause exceeds verdictLifetime, and varies the phase of the periodic probes.
		if err := w.Run(int(verdictLifetime/tick)+100+w.random.IntN(750), 0); err != nil {
			return err
		}
		inject(w, w.byName[w.Record.Primary])
		if err := w.Run(1000+w.random.IntN(1500), 0); err != nil {
			return err
		}
		w.RepairFaults()
	}
	return w.Run(int(verdictLifetime/tick), 0)
}

func TestAPrimaryStaysUnlessASuccessorWouldDoBetter(t *testing.T) {
	clusters := []string{"a b c", "a b w(wal)", "a b c; async", "a b c d e; k=2"}
	for seed := range Seeds(t, SeedCount(t, uint64(len(sharedFaults)*len(clusters)), 4)) {
		fault := sharedFaults[int(seed)%len(sharedFaults)]
		text := clusters[int(seed)/len(sharedFaults)%len(clusters)]
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLivenessWorld(t, seed, text)
				if err := runEpisodes(w, fault.inject); err != nil {
					t.Fatalf("%s, %s: %v", text, fault.name, err)
				}
				if w.Failovers() != 0 {
					t.Errorf("%s, %s: got %d changes of primary, want none\n%s", text, fault.name, w.Failovers(), w.Transcript(60))
				}
			})
		})
	}
}

func TestANeedlessChangeOfPrimaryIsDetected(t *testing.T) {
	skipIfShort(t)
	for _, fault := range sharedFaults {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLivenessWorld(t, 1, "a b c")
				w.Mutate(fault.mutation)
				const want = "running host: "
				if err := runEpisodes(w, fault.inject); err == nil || !strings.HasPrefix(err.Error(), want) {
					t.Errorf("got %v, want a violation that begins with %q\n%s", err, want, w.Transcript(40))
				}
			})
		})
	}
}

func TestAPrimaryThatIsSlowerThanItsStandbysIsReplaced(t *testing.T) {
	skipIfShort(t)
	for _, text := range []string{"a b c", "a b w(wal)"} {
		for _, shared := range []time.Duration{0, 80 * time.Millisecond} {
			t.Run(fmt.Sprintf("%s/%s", text, shared), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					w := newLivenessWorld(t, 1, text)
					w.slowDownNetwork(shared)
					noError(t, w.Run(1000, 0))
					w.slowDownLinks(w.byName["a"], 160*time.Millisecond)
					noError(t, w.Run(4000, 0))
					if w.Record.Primary == "a" || w.Failovers() != 1 {
						t.Errorf("got primary %q after %d changes, want another than a after one\n%s",
							w.Record.Primary, w.Failovers(), w.Transcript(60))
					}
				})
			})
		}
	}
}
