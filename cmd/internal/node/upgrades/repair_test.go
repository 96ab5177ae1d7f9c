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
	addSuspects(&many, slices.Repeat([]pg.Suspect{index}, maxSuspects+2), state.RecordFormat)
	if last := many.Suspects[len(many.Suspects)-1]; !strings.HasPrefix(last.Detail, "2 more objects") {
		t.Errorf("the last of too many suspects is %+v", last)
	}
}

func TestAmcheckIsDeferredOnlyIfEveryNodeCanRunIt(t *testing.T) {
	index := pg.Suspect{Kind: pg.SuspectIndex, Verdict: pg.Deferred, Database: "shop", Name: "public.words"}
	for _, c := range []struct {
		format  int
		verdict pg.Verdict
		action  string
	}{
		{state.DeferredRepairFormat, pg.Deferred, "ram checks it with amcheck after the upgrade, and rebuilds it"},
		{state.DeferredRepairFormat - 1, pg.Unchecked, "after the upgrade, run REINDEX"},
	} {
		var check state.UpgradeCheck
		addSuspects(&check, []pg.Suspect{index}, c.format)
		if check.Suspects[0].Verdict != c.verdict || !strings.Contains(check.Warnings[0], c.action) {
			t.Errorf("with format %d: got %+v, want the verdict %s and %q", c.format, check, c.verdict, c.action)
		}
	}
}
