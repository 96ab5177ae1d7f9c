package status_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/reconciletest"
)

func TestTheTrendHasTheRatesOfTheLastHour(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	var trend status.Trend
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	add := func(second int, commits int64) {
		obs := w.Observed()
		obs.Now = start.Add(time.Duration(second) * time.Second)
		a := obs.Nodes["a"]
		a.Report.Diagnostics = &pg.Diagnostics{Load: pg.Load{At: obs.Now, Commits: commits}}
		a.Report.Server.LSN = 0xC00
		a.Report.Server.Senders = []pg.WALSender{{Application: pg.ApplicationName("b"), FlushLSN: 0xB00, ReplayLSN: 0x400}}
		obs.Nodes["a"] = a
		trend.Add(w.Record, obs)
	}
	add(0, 1000)
	add(5, 1100) // too early
	add(10, 1500)
	add(20, 100) // the statistics were reset
	w.Record.Term++
	add(30, 9000) // the counter of another server
	add(40, 9010)
	var rates []float64
	for _, s := range trend.Samples() {
		rates = append(rates, s.Commits)
	}
	if diff := cmp.Diff([]float64{-1, 50, -1, -1, 1}, rates); diff != "" {
		t.Error(diff)
	}
	add(3635, 9010)
	if left := trend.Samples(); len(left) != 2 || left[0].LagBytes != 0x800 {
		t.Errorf("an hour later: %+v", left)
	}
}
