package localpg

import (
	"context"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestACheckpointIsRequestedOnlyWhenCommitsBeginToWait(t *testing.T) {
	async, hung := pg.Server{State: pg.ServerRunning}, pg.Server{State: pg.ServerUnresponsive}
	quorum := pg.Server{State: pg.ServerRunning, Settings: map[string]string{syncNamesSetting: "ANY 1 (b)"}}
	for name, rule := range map[string]struct {
		observations []pg.Server
		checkpoints  int
	}{
		"enabled":               {[]pg.Server{async, quorum, quorum}, 1},
		"enabled during a hang": {[]pg.Server{async, hung, quorum}, 1},
		"restarted":             {[]pg.Server{quorum, hung, {State: pg.ServerStopped}, quorum}, 1},
		"frozen for a snapshot": {[]pg.Server{quorum, hung, quorum}, 0},
	} {
		var w syncWatcher
		checkpoints := 0
		for _, server := range rule.observations {
			effective := w.syncEffectiveLSN(t.Context(), func(_ context.Context, checkpoint bool) (string, pg.LSN, error) {
				if checkpoint {
					checkpoints++
				}
				return server.Settings[syncNamesSetting], 0x100, nil
			}, server)
			if (effective != 0) != (server.State == pg.ServerRunning) {
				t.Errorf("%s: the position of a %s server is %s", name, server.State, effective)
			}
		}
		if checkpoints != rule.checkpoints {
			t.Errorf("%s: %d checkpoints, want %d", name, checkpoints, rule.checkpoints)
		}
	}
}

func TestAStandbyThatWasAsynchronousIsPreparedOnce(t *testing.T) {
	var w syncWatcher
	synchronous := state.Assignment{Config: state.Config{Settings: map[string]string{syncNamesSetting: "ANY 1 (a)"}}}
	for i, step := range []struct {
		observed    string
		assigned    state.Assignment
		checkpoints int
	}{
		{"ANY 1 (a)", synchronous, 0},
		{"", state.Assignment{}, 0},
		{"ANY 1 (a)", synchronous, 1},
		{"ANY 1 (a)", synchronous, 0},
	} {
		settings := map[string]string{syncNamesSetting: step.observed}
		w.syncEffectiveLSN(t.Context(), nil, pg.Server{State: pg.ServerRunning, Recovery: true, Settings: settings})
		checkpoints := 0
		err := w.prepareStandby(t.Context(), func(context.Context) error { checkpoints++; return nil }, step.assigned)
		if err != nil || checkpoints != step.checkpoints {
			t.Errorf("step %d: %d checkpoints and error %v, want %d", i, checkpoints, err, step.checkpoints)
		}
	}
}

func TestANewRamdRequestsTheCheckpointThatItsPredecessorMayHaveOmitted(t *testing.T) {
	settings := map[string]string{syncNamesSetting: "ANY 1 (a)"}
	for applied, want := range []int{1, 0} {
		for _, recovery := range []bool{false, true} {
			var w syncWatcher
			checkpoints := 0
			for range 2 {
				w.resume(uint64(applied))
				w.syncEffectiveLSN(t.Context(), func(_ context.Context, checkpoint bool) (string, pg.LSN, error) {
					if checkpoint {
						checkpoints++
					}
					return settings[syncNamesSetting], 0x100, nil
				}, pg.Server{State: pg.ServerRunning, Recovery: recovery, Settings: settings})
				err := w.prepareStandby(t.Context(), func(context.Context) error { checkpoints++; return nil },
					state.Assignment{Config: state.Config{Settings: settings}})
				if err != nil {
					t.Fatal(err)
				}
			}
			if checkpoints != want {
				t.Errorf("applied serial %d, in recovery %v: %d checkpoints, want %d", applied, recovery, checkpoints, want)
			}
		}
	}
}
