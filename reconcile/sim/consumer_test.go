package sim

import (
	"fmt"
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
