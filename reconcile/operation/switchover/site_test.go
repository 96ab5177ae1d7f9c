package switchover_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestOfAnyTwoGroupsTheLaterTakeoverPrevails(t *testing.T) {
	first := reconciletest.ConvergedWorld(t, "a(site=a) b(site=b) c(site=c); async").Record
	takeOver := func(from *state.Record, site string, hour int) *state.Record {
		rec, err := switchover.Takeover{
			Site: site, Target: site, ClusterID: from.ClusterID + "/" + site, Founder: from.Members[site],
			At: time.Date(2026, 1, 1, hour, 0, 0, 0, time.UTC),
		}.Record(from)
		if err != nil {
			t.Fatal(err)
		}
		return rec
	}
	b, c := takeOver(first, "b", 5), takeOver(first, "c", 5)
	slowClock := takeOver(b, "a", 1)
	groups := []*state.Record{first, b, c, slowClock, takeOver(first, "a", 6)}
	for i, own := range groups {
		for j, other := range groups {
			mark := own.FencingMarkIn(other.SupersededMarks())
			fenced, byRival := mark != "", own.RivalMarkIn([]string{mark}) != ""
			descends := strings.HasPrefix(other.ClusterID, own.ClusterID)
			if fenced != (i < j) || byRival != (fenced && !descends) {
				t.Errorf("%s meets %s: fenced %t, by a rival %t", own.ClusterID, other.ClusterID, fenced, byRival)
			}
		}
	}
	if forged := "9" + b.RivalMarkIn(c.SupersededMarks())[1:]; c.FencingMarkIn([]string{forged}) != "" {
		t.Error("a mark with a changed time is accepted")
	}
}

func TestATakeoverSkipsTimelinesFromTheArchive(t *testing.T) {
	old := reconciletest.ConvergedWorld(t, "a(site=west) b(site=east); async").Record
	rec, err := switchover.Takeover{Site: "east", Target: "b", Timeline: 70, ClusterID: "new", Founder: old.Members["b"]}.Record(old)
	if err != nil {
		t.Fatal(err)
	}
	if got := rec.LastSupersededTimeline(); got != 70+state.TimelineGap {
		t.Errorf("the other sites are left the timelines up to %d", got)
	}
}
