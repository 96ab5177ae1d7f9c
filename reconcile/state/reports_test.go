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

// With on_standby_loss = "degrade", commits would become asynchronous if these standbys counted as hung.
func TestAdoptedStandbyDoesNotHangBeforeItUsesItsNewName(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	standby := state.Assignment{Node: "b"}
	standby.Data.Origin = state.Adoption{}.Origin()
	rec := &state.Record{
		Primary:     "a",
		Members:     map[string]state.Member{"a": {Name: "a"}, "b": {Name: "b"}},
		Assignments: map[string]state.Assignment{"b": standby},
	}
	reports := state.Reports{Since: now, UnreachableAfter: time.Minute}
	for _, phase := range []struct {
		name      string
		seconds   int
		sendsTo   string
		slot      string
		wantHangs bool
	}{
		{"with its original name and slot", 60, "b", "b", false},
		{"before the primary reports the new connection", 2, "b", "ram_b", false},
		{"with its new name and slot", 60, "ram_b", "ram_b", false},
		{"after the primary has closed the connection", 20, "another", "ram_b", true},
	} {
		primary := pg.Server{State: pg.ServerRunning, LSN: 1000, Senders: []pg.WALSender{{Application: phase.sendsTo}}}
		receiving := pg.Server{State: pg.ServerRunning, Recovery: true, Receiver: &pg.WALReceiver{Status: "streaming", Slot: phase.slot}}
		for range phase.seconds {
			now = now.Add(time.Second)
			reports.Add(state.Report{Node: "a", Server: primary}, now)
			reports.Add(state.Report{Node: "b", Server: receiving}, now)
		}
		obs := state.Observed{Nodes: reports.Nodes(rec, now)}
		if hangs := obs.ReceiverHangs(rec, "b"); hangs != phase.wantHangs {
			t.Errorf("%s: ReceiverHangs = %t, want %t", phase.name, hangs, phase.wantHangs)
		}
	}
}

func TestOnlyAQueriedPrimaryShowsThatItSendsNoWAL(t *testing.T) {
	rec := &state.Record{Primary: "a", Members: map[string]state.Member{"a": {Name: "a"}, "b": {Name: "b"}}}
	for lsn, want := range map[pg.LSN]time.Duration{0: 0, 1000: time.Minute} {
		now := time.Unix(1e9, 0)
		reports := state.Reports{Since: now, UnreachableAfter: time.Hour}
		report := state.Report{Node: "a", Server: pg.Server{State: pg.ServerRunning, LSN: lsn}}
		reports.Add(report, now)
		now = now.Add(time.Minute)
		reports.Add(report, now)
		if got := reports.Nodes(rec, now)["b"].NotSentWALFor; got != want {
			t.Errorf("with the position %s, NotSentWALFor = %s, want %s", lsn, got, want)
		}
	}
}
