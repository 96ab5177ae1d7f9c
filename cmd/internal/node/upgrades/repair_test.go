package upgrades

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestNoSuspectIsDroppedSilently(t *testing.T) {
	index := pg.Suspect{Kind: pg.SuspectIndex, Verdict: pg.Differs, Database: "shop", Name: "public.words"}

	var many state.UpgradeCheck
	addSuspects(&many, slices.Repeat([]pg.Suspect{index}, maxSuspects+2), state.RepairFormat)
	if last := many.Suspects[len(many.Suspects)-1]; !strings.HasPrefix(last.Detail, "2 more objects") {
		t.Errorf("the last of too many suspects is %+v", last)
	}

	var untracked state.UpgradeCheck
	addSuspects(&untracked, []pg.Suspect{index}, state.OldestFormat)
	text := strings.Join(untracked.Warnings, "\n")
	if len(untracked.Suspects) > 0 || !strings.Contains(text, "run REINDEX") || !strings.Contains(text, "neither repairs") {
		t.Errorf("with an old cluster version: %+v", untracked)
	}
}
