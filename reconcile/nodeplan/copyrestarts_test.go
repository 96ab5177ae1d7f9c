package nodeplan

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
)

func TestRestartsForOneSlotAreLimited(t *testing.T) {
	history, slot, now := CopyHistory{term: 1}, pg.SlotDefinition{Name: "cdc"}, time.Unix(1e9, 0)
	var l CopyRestarts
	for i := range 3 {
		if blocker := l.Blocker(history, slot, now); blocker != "" {
			t.Fatalf("after %d restarts: %s", i, blocker)
		}
		l = append(l, CopyRestart{history, slot, now})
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
