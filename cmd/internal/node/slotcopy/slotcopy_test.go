package slotcopy

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

func TestRestartsForOneSlotAreLimited(t *testing.T) {
	history := nodeplan.CopyHistoryOf(state.Assignment{Term: 1}, pg.DataDirectory{})
	slot, now := pg.SlotDefinition{Name: "cdc"}, time.Now()
	var l restarts
	for i := range 3 {
		if err := l.check(history, slot, now); err != nil {
			t.Fatalf("after %d restarts: %v", i, err)
		}
		l = append(l, restart{history, slot, now})
	}
	if l.check(history, slot, now) == nil {
		t.Error("a fourth restart is permitted")
	}
	for rule, err := range map[string]error{
		"an hour later":    l.check(history, slot, now.Add(time.Hour)),
		"for another slot": l.check(history, pg.SlotDefinition{Name: "other"}, now),
		"in another term":  l.check(nodeplan.CopyHistoryOf(state.Assignment{Term: 2}, pg.DataDirectory{}), slot, now),
	} {
		if err != nil {
			t.Errorf("%s: %v", rule, err)
		}
	}
}
