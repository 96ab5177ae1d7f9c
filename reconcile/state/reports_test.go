package state_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestTheReportOfAnEarlierIncarnationAffectsNoView(t *testing.T) {
	began := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	rec := &state.Record{Primary: "a", Members: map[string]state.Member{
		"a": {Name: "a", Incarnation: "new"},
		"b": {Name: "b", Incarnation: "only"},
	}}
	reports := state.Reports{Since: began, UnreachableAfter: time.Minute}
	now := began.Add(time.Second)
	want := reports.Nodes(rec, now)

	reports.Add(state.Report{Node: "a", Incarnation: "old", Server: pg.Server{State: pg.ServerRunning, PID: 1}}, began)
	if diff := cmp.Diff(want, reports.Nodes(rec, now)); diff != "" {
		t.Errorf("the views differ (-want +got):\n%s", diff)
	}
}
