package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// newPooledWorld returns a converged World whose primary is a, and whose pooled endpoint is on holder. Node c is the
// Raft leader.
func newPooledWorld(t *testing.T, seed uint64, text, holder string, m Mutation) *World {
	t.Helper()
	c, err := ParseSpec(text)
	noError(t, err)
	c.Pooler, c.Endpoint = new(spec.NewPooler()), &spec.Endpoint{Address: "192.0.2.10"}
	w := New(seed, c)
	w.SkipEncoding()
	w.MeasurePaths()
	noError(t, w.Accept(c))
	noError(t, w.Recover(12000))
	w.InjectFault(LeaderMoves, "c")
	noError(t, w.Run(300, 0))
	if holder != w.Record.Endpoint.Node {
		w.mustPropose(state.Command{MoveEndpoint: &state.MoveEndpoint{From: w.Record.Endpoint, To: holder}})
	}
	noError(t, w.Run(300, 0))
	w.endpoint.moves, w.endpoint.comparisons = 0, 0
	w.Mutate(m)
	return w
}

// dropLargePackets stops the reports, the replication and the sessions of a host. Its heartbeats as the holder, and the
// TCP handshakes with its pooler, still succeed.
func dropLargePackets(w *World, h *host) {
	w.endpoint.dropsLarge[h.name] = true
	for _, service := range []state.Service{state.ServiceAPI, state.ServiceReplication} {
		w.blockPort(service, h, w.hosts...)
		for _, other := range w.hosts {
			w.blockPort(service, other, h)
		}
	}
}

// withoutRamd returns a fault that also stops the holder's ramd, so that the holder is under suspicion.
func withoutRamd(inject func(*World, *host)) func(*World, *host) {
	return func(w *World, h *host) {
		w.InjectFault(RamdShutsDown, h.name)
		inject(w, h)
	}
}

func evenlySlow(roundTrip time.Duration) func(*World, *host) {
	return func(w *World, _ *host) { w.slowDownNetwork(roundTrip) }
}

// endpointFault is a lasting fault, which inject applies for the holder.
type endpointFault struct {
	name, holder string
	inject       func(w *World, holder *host)
	moves        int
}

var endpointFaults = []endpointFault{
	{"the primary drops large packets", "a", dropLargePackets, 1},
	{"a standby drops large packets", "b", dropLargePackets, 1},
	{"the holder dies", "b", (*World).crashHost, 1},
	{"it loses packets", "b", func(w *World, h *host) { w.losePackets(h, w.hosts...) }, 1},
	{"it has no ramd and cannot reach the primary", "b", withoutRamd(func(w *World, h *host) {
		w.blockPort(state.ServiceReplication, w.byName["a"], h)
	}), 1},

	{"it has no ramd", "b", withoutRamd(func(*World, *host) {}), 0},
	{"only its reports are lost", "b", func(w *World, h *host) { w.blockPort(state.ServiceAPI, w.byName["c"], h) }, 0},
	{"another host drops large packets", "a", func(w *World, _ *host) { dropLargePackets(w, w.byName["b"]) }, 0},
	{"all poolers drop large packets", "b", withoutRamd(func(w *World, _ *host) {
		for _, h := range w.hosts {
			w.endpoint.dropsLarge[h.name] = true
		}
	}), 0},
	{"the network is evenly slow", "b", evenlySlow(160 * time.Millisecond), 0},
	{"so it is if the primary is the holder", "a", evenlySlow(160 * time.Millisecond), 0},
	// The holder just exceeds its timeout, and the primary's pooler takes half as long.
	{"it is slower, and the holder has no ramd", "b", withoutRamd(evenlySlow(320 * time.Millisecond)), 0},
}

// run returns an error if the fault breaks the rule for a move, or causes another number of moves in half a minute.
func (f endpointFault) run(t *testing.T, seed uint64, text string, m Mutation) error {
	w := newPooledWorld(t, seed, text, f.holder, m)
	f.inject(w, w.byName[f.holder])
	if err := w.Run(int(30*time.Second/tick), 0); err != nil {
		return err
	}
	if w.endpoint.moves != f.moves {
		return fmt.Errorf("the endpoint has moved %d times, want %d\n%s", w.endpoint.moves, f.moves, w.Transcript(40))
	}
	return nil
}

func TestTheEndpointMovesOnlyToABetterHost(t *testing.T) {
	for _, f := range endpointFaults {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			for seed := range Seeds(t, SeedCount(t, 3, 100)) {
				text := []string{"a b c", "a b c(wal)", "a b c d e; k=2"}[seed%3]
				if err := f.run(t, seed, text, Mutation{}); err != nil {
					t.Fatalf("%s, seed %d: %v", text, seed, err)
				}
			}
		})
	}
}

func TestAHealthyClusterComparesNoPoolers(t *testing.T) {
	w := newPooledWorld(t, 1, "a b c", "b", Mutation{})
	noError(t, w.Run(int(20*time.Second/tick), 0))
	if e := w.endpoint; e.comparisons > 0 || e.moves > 0 {
		t.Errorf("got %d comparisons and %d moves, want none", e.comparisons, e.moves)
	}
}

func TestMutationsOfTheEndpointAreDetected(t *testing.T) {
	for want, m := range map[string]Mutation{
		"has moved 0 times":  {TrustHeartbeats: true},
		"which is no better": {TrustCandidates: true},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			for _, f := range endpointFaults {
				if err := f.run(t, 1, "a b c", m); err != nil && strings.Contains(err.Error(), want) {
					t.Logf("detected if %s", f.name)
					return
				}
			}
			t.Errorf("with the mutation %+v, no fault causes the error %q", m, want)
		})
	}
}

func TestRandomFaultsMoveTheEndpointOnlyToABetterHost(t *testing.T) {
	for seed := range Seeds(t, SeedCount(t, 6, 10)) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			w := newPooledWorld(t, seed, "a b c", "b", Mutation{})
			w.AllowLinkFaults()
			w.OnlyFaults(PortBlocked, APIBlocked, PacketsLost, NetworkWorks, RamdShutsDown, RamdStarts, HostDies, HostStarts)
			noError(t, w.Run(int(time.Minute/tick), 2))
			t.Logf("%d comparisons, %d moves", w.endpoint.comparisons, w.endpoint.moves)
		})
	}
}
