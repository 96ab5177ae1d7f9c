package state

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

func TestARollbackRemovesOnlyTheRepairsOfItsUpgrade(t *testing.T) {
	index := pg.Suspect{Kind: pg.SuspectIndex, Verdict: pg.Differs, Database: "shop", Name: "public.words"}
	earlier := Repair{Attempt: 1, Object: index}
	u := &Upgrade{From: System{Version: 17, ID: 1}, To: System{Version: 18, ID: 2}, Attempt: 2, Suspects: []pg.Suspect{index}}
	rec := &Record{Spec: &spec.Cluster{Postgres: spec.Postgres{Version: 18}}, SystemID: 1, Repairs: []Repair{earlier}}
	for _, step := range []struct {
		to   pg.SystemID
		want []Repair
	}{
		{0, []Repair{earlier}},
		{2, []Repair{earlier, {Attempt: 2, Object: index}}},
		{1, []Repair{earlier}},
	} {
		if err := rec.setUpgrade(&SetUpgrade{Upgrade: u, Switch: step.to}); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(step.want, rec.Repairs); diff != "" {
			t.Errorf("after the switch to %d: %s", step.to, diff)
		}
	}
}

func TestOnlyThePrimarysSuccessInTheSameAttemptEndsARepair(t *testing.T) {
	repair := func(attempt uint64, name string) Repair {
		return Repair{Attempt: attempt, Object: pg.Suspect{Kind: pg.SuspectIndex, Name: name}}
	}
	done, failed, elsewhere, repeated := repair(2, "done"), repair(2, "failed"), repair(2, "elsewhere"), repair(2, "repeated")
	rec := &Record{Primary: "a", Repairs: []Repair{done, failed, elsewhere, repeated}}
	obs := Observed{Nodes: map[string]NodeView{
		"a": {Report: Report{
			OperationFacts: OperationFacts{
				Repairs: []RepairReport{
					{ID: done.ID()}, {ID: failed.ID(), Obstacle: "REINDEX failed"}, {ID: repair(1, "repeated").ID()},
				},
			},
		}},
		"b": {Report: Report{OperationFacts: OperationFacts{Repairs: []RepairReport{{ID: elsewhere.ID()}}}}},
	}}
	if err := rec.recordProgress(time.Time{}, Progress{DoneRepairs: DoneRepairs(rec, obs)}); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]Repair{failed, elsewhere, repeated}, rec.Repairs); diff != "" {
		t.Error(diff)
	}
}
