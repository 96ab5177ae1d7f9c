package sim

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

// withConsumer returns a converged cluster in which every standby has a copy of the consumer's slot.
func withConsumer(t *testing.T, seed uint64, nodes string) *World {
	t.Helper()
	w := newConverged(t, seed, nodes+"; wal_level=logical")
	w.StartConsumer()
	w.awaitCopies(t)
	return w
}

func (w *World) awaitCopies(t *testing.T) {
	t.Helper()
	w.runUntil(t, "every data node has the slot", func() bool {
		for _, n := range w.Record.Spec.Nodes {
			if n.Promotable() && !w.byName[n.Name].disk.logical.exists {
				return false
			}
		}
		return w.converged()
	})
}

func TestAConsumerSurvivesConsecutiveFailovers(t *testing.T) {
	for _, nodes := range []string{"a b c", "a b w(wal)", "a b c d(upstream=c)"} {
		w := withConsumer(t, 1, nodes)
		for range 3 {
			old := w.byName[w.Record.Primary]
			w.runUntil(t, "the consumer is ahead of the standbys", func() bool {
				return w.consumer.position > w.acks.all[len(w.acks.all)-1].at
			})
			w.crashHost(old)
			w.runUntil(t, "a failover", func() bool { return w.Record.Primary != "" && w.Record.Primary != old.name })
			if err := w.Recover(6000); err != nil {
				t.Fatal(err)
			}
			w.awaitCopies(t)
		}
		acknowledged := len(w.acks.all)
		w.runUntil(t, "the consumer has every write", func() bool { return w.consumer.checked >= acknowledged })
		if slot := w.Record.Slots[0]; slot.State != state.SlotProtected || slot.Fork.ResumeLSN == 0 {
			t.Errorf("%s: got slot %+v, want a protected one with a fork", nodes, slot)
		}
	}
}

// runConsumer checks that nothing is skipped. If the consumer cannot continue, the slot must be reported.
func TestAConsumerGetsEveryWriteOrAnError(t *testing.T) {
	layouts := []string{"a b c", "a b w(wal)", "a b c; async"}
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := withConsumer(t, seed, layouts[seed%3])
			if err := w.Run(3000, 3); err != nil {
				t.Fatal(err)
			}
			if err := w.Recover(6000); err != nil {
				t.Fatal(err)
			}
			w.runUntil(t, "the slot is reported as lost exactly if it is absent", func() bool {
				return w.byName[w.Record.Primary].disk.logical.exists == (w.Record.Slots[0].Problem() == "")
			})
		})
	}
}

// crashBehindConsumer crashes the host of the primary when the consumer has WAL that no standby has.
func (w *World) crashBehindConsumer(t *testing.T) {
	t.Helper()
	old := w.byName[w.Record.Primary]
	for range maxConsumerLead / 2 {
		w.append(old)
	}
	w.drainConsumer(&old.disk)
	w.crashHost(old)
	w.runUntil(t, "a failover", func() bool { return w.Record.Primary != "" && w.Record.Primary != old.name })
}

// switchTo18 runs a major upgrade until its primary may start.
func (w *World) switchTo18(t *testing.T) {
	t.Helper()
	next := *w.Record.Spec
	next.Postgres.Version = 18
	if err := w.Accept(&next); err != nil {
		t.Fatal(err)
	}
	w.runUntil(t, "the new system", func() bool { return w.Record.Upgraded() })
}

func TestAClosedPrimaryOpensWithItsSlotOrReportsTheLoss(t *testing.T) {
	changes := map[string]func(*World, *testing.T){"failover": (*World).crashBehindConsumer, "upgrade": (*World).switchTo18}
	for name, change := range changes {
		for seed := range uint64(6) {
			fails := seed%2 == 1
			t.Run(fmt.Sprintf("%s, seed %d, fails=%t", name, seed, fails), func(t *testing.T) {
				w := withConsumer(t, seed, "a b c")
				for _, h := range w.hosts {
					h.slotsFail = fails
				}
				change(w, t)
				writes := len(w.acks.all) + 10
				w.runUntil(t, "writes resume", func() bool { return len(w.acks.all) >= writes })
				if !w.acks.all[writes-1].guaranteed {
					t.Error("commits no longer wait for a standby")
				}
				if problem := w.Record.Slots[0].Problem(); (problem != "") != fails {
					t.Fatalf("got the problem %q for the slot", problem)
				}
				if fails && w.byName[w.Record.Primary].disk.logical.exists {
					t.Error("the consumer can still use the lost slot")
				}
				if !fails {
					w.runUntil(t, "the consumer has every write", func() bool { return w.consumer.checked >= writes })
				}
			})
		}
	}
}

// A new slot would begin after the writes of a server that an operator has started.
func TestASlotIsLostIfTheUpgradedPrimaryWasStartedManually(t *testing.T) {
	w := withConsumer(t, 1, "a")
	next := *w.Record.Spec
	next.Postgres.Version = 18
	noError(t, w.Accept(&next))
	w.runUntil(t, "the conversion", func() bool { return w.Versions()["a"] == 18 })
	w.InjectFault(RamdDies, "a")
	w.RunConverted("a")
	w.InjectFault(RamdStarts, "a")

	writes := len(w.acks.all) + 10
	w.runUntil(t, "writes resume", func() bool { return len(w.acks.all) >= writes })
	if problem := w.Record.Slots[0].Problem(); !strings.Contains(problem, "started without ram") {
		t.Errorf("got the problem %q for the slot", problem)
	}
	if w.byName["a"].disk.logical.exists {
		t.Error("the consumer can still use the slot")
	}
}

func TestASessionFromBeforeThePromotionWouldMakeTheConsumerSkipWrites(t *testing.T) {
	for seed := range uint64(20) {
		w := withConsumer(t, seed, "a b c")
		w.mutation.KeepSessions = true
		w.crashBehindConsumer(t)
		if err := w.Run(1000, 0); err != nil && strings.Contains(err.Error(), "the consumer has skipped") {
			return
		}
	}
	t.Error("the simulation does not notice sessions on a closed primary")
}
