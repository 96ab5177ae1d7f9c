package pooler

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/routing/pooler/pgbouncer"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

func TestClientsAreHeldForTheWholeWritePauseOfAnUpgrade(t *testing.T) {
	synctest.Test(t, testPauseOfAnUpgrade)
}

func testPauseOfAnUpgrade(t *testing.T) {
	for _, c := range []struct {
		name           string
		paused         bool
		since          time.Duration
		extends, waits bool
		servers        int
	}{
		{"a long pause", true, time.Hour, true, true, 2},
		{"just after the pause", false, 0, false, true, 1},
		{"later", false, time.Hour, false, false, 1},
	} {
		rec := &state.Record{
			SystemID: 8, Upgrade: &state.Upgrade{From: state.System{ID: 7}, To: state.System{ID: 8}, Attempt: 1, Pause: time.Hour},
			Assignments: map[string]state.Assignment{"a": {SystemID: 8}, "c": {SystemID: 7, Duty: state.Detach(state.Replay{})}},
			Operations: []state.Operation{{
				Kind: majorupgrade.Name, Phase: state.Phase{Locks: map[bool]state.Locks{true: state.WholeCluster}[c.paused]},
				History: []state.PhaseEntry{{At: time.Now().Add(-c.since)}},
			}},
		}
		s := pgbouncer.Settings{Servers: []pooling.Server{{Node: "a"}, {Node: "c"}}}
		setForUpgrade(&s, rec)
		if (s.ExtendHold > 0) != c.extends || (s.Config.LongWait > rec.Upgrade.Pause) != c.waits || len(s.Servers) != c.servers {
			t.Errorf("%s: %+v", c.name, s)
		}
	}
}
