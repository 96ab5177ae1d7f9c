package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestASlowStandbyHasItsCauseAndRemedy(t *testing.T) {
	const mb = pg.LSN(pg.MB)
	w := reconciletest.ConvergedWorld(t, "a b c(priority=0) d(delay=1h)")
	for _, c := range []struct {
		node              string
		flushed, replayed pg.LSN
		late              time.Duration
		paused            bool
		want              string
	}{
		{"b", 90 * mb, 90 * mb, time.Second, false, ""},
		{"b", 90 * mb, 90 * mb, 5 * time.Second, false, "5s late, and commits wait for it: check its disk, and the network from node a"},
		{"c", 90 * mb, 90 * mb, 5 * time.Second, false, ""},
		{"c", 90 * mb, 90 * mb, time.Minute, false, "it receives WAL 1m late, and lacks 10 MB: check its disk"},
		{"b", 100 * mb, 50 * mb, time.Minute, false, "it replays WAL 1m late, and has 50 MB left: check the disk and the CPU"},
		{"b", 100 * mb, 50 * mb, time.Minute, true, "pg_wal_replay_resume"},
		{"b", 100 * mb, 100 * mb, time.Minute, false, ""},
		{"d", 100 * mb, 50 * mb, time.Hour, false, ""},
	} {
		obs := changed(w.Observed(), "a", func(r *state.Report) {
			r.Server.LSN = 100 * mb
			r.Server.Senders = []pg.WALSender{
				{Application: pg.ApplicationName(c.node), FlushLSN: c.flushed, ReplayLSN: c.replayed, ReplayLag: c.late},
			}
		})
		obs = changed(obs, c.node, func(r *state.Report) { r.Server.ReplayPaused = c.paused })
		got := strings.Join(health.Of(w.Record, obs, planner.Plan{}, true).Select("standby_lagging").Texts(), "")
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
