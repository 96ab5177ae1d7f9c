package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// newConverged returns a converged World without random faults.
func newConverged(t *testing.T, seed uint64, text string) *World {
	t.Helper()
	skipIfShort(t)
	c, err := ParseSpec(text)
	if err != nil {
		t.Fatal(err)
	}
	c.Failover.Detect, c.Failover.Lease = spec.Duration(300*time.Millisecond), spec.Duration(time.Second)
	w := New(seed, c)
	if err := w.Accept(c); err != nil {
		t.Fatal(err)
	}
	if err := w.Recover(6000); err != nil {
		t.Fatal(err)
	}
	return w
}

// runUntil advances the simulation until a condition holds.
func (w *World) runUntil(t *testing.T, condition string, holds func() bool) {
	t.Helper()
	for range 6000 {
		w.step()
		if err := w.Err(); err != nil {
			t.Fatal(err)
		}
		if holds() {
			return
		}
	}
	t.Fatalf("timed out waiting until %s\n%s", condition, w.Transcript(100))
}

// A promotion takes so long that the next failover chooses another node.
func TestALatePromotionCreatesNoSecondPrimary(t *testing.T) {
	for seed := range uint64(20) {
		w := newConverged(t, seed, "a b c; async")
		w.crashHost(w.byName[w.Record.Primary])
		var slow *host
		w.runUntil(t, "a standby is being promoted", func() bool {
			slow = w.byName[w.Record.Primary]
			return slow != nil && slow.server != nil && slow.server.promotedAt != 0
		})
		slow.server.promotedAt = w.now + 80*tick
		w.runUntil(t, "there is a leader", func() bool { return w.quorumLeader() != nil })
		h := w.quorumLeader()
		for _, o := range w.hosts {
			if o.up && o != slow {
				w.requestFailover(h, state.KindFailover, o.name, false)
			}
		}
		if err := w.Recover(6000); err != nil {
			t.Fatal(err)
		}
	}
}

// The primary runs without a lease, and a standby that cannot disconnect may still confirm its commits.
func TestAcceptedDataLossCreatesNoSecondPrimary(t *testing.T) {
	for seed := range uint64(5) {
		w := newConverged(t, seed, "a b c")
		old := w.byName[w.Record.Primary]
		standbys := slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool { return h == old })
		w.hangServer(standbys[0])
		w.shutDownRamd(old)
		acceptLoss := func() {
			w.runUntil(t, "the request is committed", func() bool {
				if h := w.quorumLeader(); h != nil {
					w.requestFailover(h, state.KindFailover, "", true)
				}
				f := w.Record.Failover
				return f != nil && f.AcceptLoss && f.OldPrimaryStopped == (old.server == nil)
			})
		}
		acceptLoss()
		if err := w.Run(1000, 0); err != nil {
			t.Fatal(err)
		}
		if w.Record.Primary != "" {
			t.Fatalf("%s was promoted while the old primary runs\n%s", w.Record.Primary, w.Transcript(50))
		}
		w.killServer(old)
		acceptLoss()
		w.runUntil(t, "the other standby is promoted", func() bool { return standbys[1].server.writable() })
		if err := w.Recover(6000); err != nil {
			t.Fatal(err)
		}
	}
}

// A node is removed from the spec, and the primary is lost while its commits still wait for that node.
func TestAFailoverWorksWhileANodeIsRemoved(t *testing.T) {
	for seed := range uint64(20) {
		w := newConverged(t, seed, "a b c d")
		old := w.byName[w.Record.Primary]
		w.changeNodes(w.byName["d"])
		if _, stays := w.Record.Spec.Node("d"); stays {
			t.Fatal("node d was not removed from the spec")
		}
		for range seed {
			w.step()
		}
		w.crashHost(old)
		w.runUntil(t, "another node accepts writes", func() bool {
			p := w.byName[w.Record.Primary]
			return p != nil && p != old && p.server.writable()
		})
		if err := w.Recover(6000); err != nil {
			t.Fatal(err)
		}
	}
}

// The best standby cannot be promoted although its ramd is running, so another must be chosen.
func TestAStandbyThatCannotBePromotedIsReplaced(t *testing.T) {
	for seed := range uint64(20) {
		w := newConverged(t, seed, []string{"a b c", "a b c; async", "a b c d; k=2"}[seed%3])
		old := w.byName[w.Record.Primary]
		w.crashHost(old)
		w.runUntil(t, "a standby is chosen", func() bool {
			p := w.byName[w.Record.Primary]
			if p != nil && p != old {
				p.diskFull = true
			}
			return p != nil && p != old
		})
		w.runUntil(t, "another standby accepts writes", func() bool {
			p := w.byName[w.Record.Primary]
			return p != nil && p.server.writable()
		})
		if err := w.Recover(6000); err != nil {
			t.Fatal(err)
		}
	}
}

// The primary's ramd shuts down gracefully, so PostgreSQL keeps running without a lease. Before the leader detects the
// shutdown, the mode changes to async. The primary's commits still wait for standbys, because no ramd is there to apply
// the change. Then the primary and one standby are partitioned from the others.
func TestASuspendedLeaseCreatesNoSecondPrimary(t *testing.T) {
	for seed := range uint64(10) {
		w := newConverged(t, seed, "a b c d e")
		old := w.byName[w.Record.Primary]
		if old.ramd.leadership != nil {
			w.moveLeader(w.hosts[(slices.Index(w.hosts, old)+1)%len(w.hosts)])
		}
		w.runUntil(t, "another node is the leader and has a report from the primary", func() bool {
			h := w.quorumLeader()
			return h != nil && h != old && h.observed().Nodes[old.name].Running()
		})
		async := *w.Record.Spec
		async.Replication.Mode = spec.ModeAsync
		if err := w.Accept(&async); err != nil {
			t.Fatal(err)
		}
		w.shutDownRamd(old)
		w.runUntil(t, "no standby has to acknowledge", func() bool { return !w.durable(w.Record) })
		with := w.hosts[(slices.Index(w.hosts, old)+2+int(seed)%3)%len(w.hosts)]
		for _, a := range w.hosts {
			for _, b := range w.hosts {
				if (a == old || a == with) != (b == old || b == with) {
					w.blocked[[2]string{a.name, b.name}] = true
				}
			}
		}
		for range 1000 {
			w.step()
			if err := w.Err(); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.Recover(6000); err != nil {
			t.Fatal(err)
		}
	}
}

// After a power failure of all hosts, the primary's host crashes again during crash recovery.
func TestAPrimaryThatIsKilledWhileItRecoversIsRewound(t *testing.T) {
	for seed := range uint64(10) {
		w := newConverged(t, seed, "a b c")
		old := w.byName[w.Record.Primary]
		for _, h := range w.hosts {
			w.crashHost(h)
		}
		for _, h := range w.hosts {
			w.startHost(h)
		}
		w.runUntil(t, "the primary recovers", func() bool { return old.server != nil && !old.server.running })
		w.crashHost(old)
		w.runUntil(t, "another node accepts writes", func() bool {
			p := w.byName[w.Record.Primary]
			return p != nil && p != old && p.server.writable()
		})
		w.startHost(old)
		if err := w.Recover(6000); err != nil {
			t.Fatal(err)
		}
		if old.disk.rewoundForTerm == 0 {
			t.Errorf("seed %d: %s was not rewound", seed, old.name)
		}
	}
}

// A standby's ramd stops before the standby gets a higher max_wal_senders, so the primary must not raise its own value
// yet. A freshly restarted primary sends no WAL to that standby until it reconnects. The leader must not conclude from
// this that the standby is lost.
func TestAPrimaryKeepsItsLimitsWhileAStandbysRamdIsDown(t *testing.T) {
	for seed := range Seeds(t, SeedCount(t, 4, 100)) {
		w := newConverged(t, seed, "a b c d; async")
		higher := *w.Record.Spec
		higher.Postgres.Parameters = map[string]string{"max_wal_senders": "256"}
		if err := w.Accept(&higher); err != nil {
			t.Fatal(err)
		}
		runsHigher := func(name string) bool {
			s := w.byName[name].server
			return s != nil && s.running && s.settings["max_wal_senders"] == "256"
		}
		w.runUntil(t, "only d and the primary have yet to restart", func() bool { return runsHigher("b") && runsHigher("c") })
		w.killRamd(w.byName["d"])
		for range 3 {
			for range 1600 {
				w.step()
				if err := w.Err(); err != nil {
					t.Fatal(err)
				}
			}
			w.killServer(w.byName["a"])
		}
		if err := w.Recover(6000); err != nil {
			t.Fatal(err)
		}
	}
}
