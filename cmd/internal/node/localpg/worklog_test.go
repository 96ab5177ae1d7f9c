package localpg

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/monitor/activity"
	"github.com/ramhq/ram/reconcile/monitor/contention"
)

func TestWorkLogStoresAnIdleSpanOnlyWhenItEnds(t *testing.T) {
	start := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	at := func(step int) time.Time { return start.Add(time.Duration(step) * 10 * time.Second) }
	checkCovered := func(l *WorkLog, want ...float64) {
		t.Helper()
		points, err := l.Points(activity.Grid{Start: start, Step: 10 * time.Second, Steps: len(want)})
		var got []float64
		for _, p := range points {
			got = append(got, p.Seconds)
		}
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Errorf("covered seconds: %v (-want +got):\n%s", err, diff)
		}
	}
	dir := t.TempDir()
	primary, standby := newWorkLog(filepath.Join(dir, "a")), newWorkLog(filepath.Join(dir, "b"))
	for step := range 3 {
		primary.addOwn(activity.Span{From: start, To: at(step + 1), Node: "a", Primary: true, Idle: true})
		standby.addOwn(activity.Span{From: start, To: at(step + 1), Node: "b", Idle: true})
		standby.AddCopies(primary.RecentSpans(at(step)))
	}
	for _, l := range []*WorkLog{primary, standby} {
		checkCovered(l, 10, 10, 10, 0)
		l.mu.Lock()
		if _, err := os.Stat(l.path); err == nil || l.written != nil {
			t.Errorf("%s is written while the servers are idle", l.path)
		}
		l.mu.Unlock()
	}

	// The standby is promoted, works, and is idle when ramd stops. A crash has left an incomplete line.
	if err := os.WriteFile(standby.path+".1", []byte(`{"span":{"to":"2027-01-0`+"\n"+`{"at":`), 0o600); err != nil {
		t.Fatal(err)
	}
	work := contention.Work{At: at(5), Sessions: 1, Statement: "SELECT ?"}
	standby.addWork(work)
	standby.addOwn(activity.Span{From: at(4), To: at(5), Node: "b", Primary: true})
	standby.addOwn(activity.Span{From: at(5), To: at(6), Node: "b", Primary: true, Idle: true})
	checkCovered(standby, 10, 10, 10, 0, 10, 10, 0)
	standby.close()
	standby.mu.Lock()
	written := standby.written
	standby.mu.Unlock()
	if written != nil {
		<-written // close waits only briefly
	}
	restarted := newWorkLog(standby.path)
	checkCovered(restarted, 10, 10, 10, 0, 10, 10, 0)
	if got, err := restarted.RecentWork(time.Time{}); err != nil || !cmp.Equal(got, []contention.Work{work}) {
		t.Errorf("the samples are %+v, %v", got, err)
	}
}
