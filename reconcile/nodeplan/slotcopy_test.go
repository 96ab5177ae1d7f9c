package nodeplan

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestACopyIsInstalledOnlyInTheHistoryForWhichItWasStaged(t *testing.T) {
	slot := pg.SlotDefinition{Name: "cdc"}
	// The duty keeps Rewind for the whole term.
	a := state.Assignment{
		Term: 4, Duty: state.Follow{Rewind: true}.Duty(), Config: state.Config{ProtectedSlots: []pg.SlotDefinition{slot}},
	}
	rewound, earlier := pg.DataDirectory{Generation: 1, RewoundForTerm: 4}, a
	earlier.Term--
	for rule, c := range map[string]struct {
		staged CopyHistory
		want   bool
	}{
		"staged after the rewind":  {CopyHistoryOf(a, rewound), true},
		"staged before the rewind": {CopyHistoryOf(a, pg.DataDirectory{Generation: 1}), false},
		"staged before a clone":    {CopyHistoryOf(a, pg.DataDirectory{RewoundForTerm: 4}), false},
		"staged before a failover": {CopyHistoryOf(earlier, rewound), false},
	} {
		if got := InstallsCopy(a, rewound, slot, c.staged); got != c.want {
			t.Errorf("%s: got %t", rule, got)
		}
	}
}
