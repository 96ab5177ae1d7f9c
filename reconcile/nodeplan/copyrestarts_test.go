package nodeplan

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestRestartsForOneSlotAreLimited(t *testing.T) {
	history, slot, now := CopyHistory{term: 1}, pg.SlotDefinition{Name: "cdc"}, time.Unix(1e9, 0)
	var l CopyRestarts
	for i := range 3 {
		if blocker := l.Blocker(history, slot, now); blocker != "" {
			t.Fatalf("after %d restarts: %s", i, blocker)
		}
		l = append(l, CopyRestart{History: history, Slot: slot, At: now})
	}
	if l.Blocker(history, slot, now) == "" {
		t.Error("a fourth restart is permitted")
	}
	for rule, blocker := range map[string]string{
		"an hour later":    l.Blocker(history, slot, now.Add(time.Hour)),
		"for another slot": l.Blocker(history, pg.SlotDefinition{Name: "other"}, now),
		"in another term":  l.Blocker(CopyHistory{term: 2}, slot, now),
	} {
		if blocker != "" {
			t.Errorf("%s: %s", rule, blocker)
		}
	}
}

func TestShortLivedSlotsCauseFewRestarts(t *testing.T) {
	for lifetime, want := range map[time.Duration]int{6 * time.Second: 1, time.Minute: 3, 5 * time.Minute: 6} {
		var l CopyRestarts
		start := time.Unix(1e9, 0)
		for now := start; now.Sub(start) < time.Hour; now = now.Add(lifetime) {
			if l.MinSlotAge(CopyHistory{}, now) < lifetime {
				l = append(l, CopyRestart{Slot: pg.SlotDefinition{Name: "brief"}, At: now})
			}
			l = l.Recent(state.Assignment{}, now)
		}
		if len(l) != want {
			t.Errorf("slots that live for %s cause %d restarts in an hour, want %d", lifetime, len(l), want)
		}
	}
}
