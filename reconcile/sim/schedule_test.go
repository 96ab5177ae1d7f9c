package sim

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/state"
)

// A schedule lists, for each tick, the effects of the real loops in the order in which the Go runtime ran them. Together
// with the seed, it determines every event of a World.
type schedule [][]effect

func (s schedule) save(path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	compressed := gzip.NewWriter(file)
	return errors.Join(json.NewEncoder(compressed).Encode(s), compressed.Close(), file.Close())
}

func loadSchedule(t *testing.T, path string) (s schedule) {
	t.Helper()
	file, err := os.Open(path)
	noError(t, err)
	defer file.Close()
	text, err := gzip.NewReader(file)
	noError(t, err)
	noError(t, json.NewDecoder(text).Decode(&s))
	return s
}

// replayer is the ramdRunner that steps through a schedule, in the goroutine of the World.
type replayer struct {
	w         *World
	remaining schedule
}

func (r *replayer) wait() {
	if len(r.remaining) == 0 {
		r.w.violation("the schedule has ended")
		return
	}
	for _, e := range r.remaining[0] {
		if e.Events != len(r.w.events) {
			r.w.violation("the schedule is from another test, seed or version of the code")
			return
		}
		r.w.apply(e)
	}
	r.remaining = r.remaining[1:]
}

// assign does nothing, because the schedule has the agent's reaction.
func (*replayer) assign(*host, instructions) {}

// useRealLoops runs the real loops in a World until the test ends, and saves their schedule if it fails. If
// RAM_SIM_SCHEDULE names such a file, it replays that instead.
func useRealLoops(t *testing.T, w *World, seed uint64) {
	t.Helper()
	if path := os.Getenv("RAM_SIM_SCHEDULE"); path != "" {
		w.runWith(&replayer{w, loadSchedule(t, path)})
		return
	}
	loops := runRealLoops(w, seed)
	t.Cleanup(func() {
		loops.stop()
		if !t.Failed() {
			return
		}
		path, err := filepath.Abs("../../bin/schedules/" + t.Name() + ".json.gz")
		noError(t, err)
		noError(t, loops.schedule.save(path))
		t.Logf("to repeat this failure: RAM_SIM_SCHEDULE=%s RAM_TEST_SEEDS=1 RAM_TEST_SEED=%d "+
			"go test ./reconcile/sim -run '%s$'", path, seed, t.Name())
	})
}

// recordAndReplay runs a scenario with the real loops, and again from their saved schedule. It checks that both runs have
// the same events, Raft log and result, and returns that result.
func recordAndReplay(t *testing.T, seed uint64, text string, scenario func(*World) error) (result error) {
	t.Helper()
	newWorld := func() *World {
		c, err := ParseSpec(text)
		noError(t, err)
		w := New(seed, c)
		noError(t, w.Accept(c))
		return w
	}
	run := func(w *World) []any {
		result = scenario(w)
		return []any{fmt.Sprint(result), strings.Join(w.events, "\n"), fmt.Sprintf("%s", w.log), w.Summary(), w.random.Uint64()}
	}
	recorded, replayed, path := newWorld(), newWorld(), filepath.Join(t.TempDir(), "schedule")
	var want []any
	synctest.Test(t, func(t *testing.T) {
		loops := runRealLoops(recorded, seed)
		defer loops.stop()
		want = run(recorded)
		noError(t, loops.schedule.save(path))
	})
	replayed.runWith(&replayer{replayed, loadSchedule(t, path)})
	if diff := cmp.Diff(want, run(replayed)); diff != "" {
		t.Fatalf("the loops must change the World only through process.do (-recorded +replayed):\n%.4000s", diff)
	}
	return result
}

func TestASavedScheduleRepeatsEveryEvent(t *testing.T) {
	clusters := slices.Compact(slices.Sorted(slices.Values(realLoopsClusters)))
	for seed := range Seeds(t, uint64(len(clusters))) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			// Other tests judge the result.
			_ = recordAndReplay(t, seed, clusters[seed%uint64(len(clusters))], func(w *World) error {
				w.AllowChanges()
				w.AllowPartialFaults()
				w.AllowReplayFaults()
				w.AllowStorageFaults()
				return errors.Join(w.Recover(12000), w.Run(3000, 10), w.Recover(30000))
			})
		})
	}
}

func TestASavedScheduleRepeatsAViolation(t *testing.T) {
	err := recordAndReplay(t, 1, "a b c; async", func(w *World) error {
		if err := w.Recover(12000); err != nil {
			return err
		}
		// The leader forgets the lease of an isolated primary.
		w.Mutate(Mutation{Transition: func(r *state.Record) { r.EarlierLease = 0 }})
		w.InjectFault(LeaderMoves, "b")
		w.InjectFault(Isolated, "a")
		lowered := *w.Record.Spec
		lowered.Failover.Lease /= 4
		return errors.Join(w.Accept(&lowered), w.Run(1000, 0))
	})
	if err == nil || !strings.HasPrefix(err.Error(), "S1: a holds a lease") {
		t.Errorf("got %v, want a violation of S1", err)
	}
}
