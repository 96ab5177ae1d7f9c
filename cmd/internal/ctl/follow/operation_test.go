package follow

import (
	"io"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
)

func TestARestoreIsNotStuckBecauseOfTheDataThatItReplaces(t *testing.T) {
	phases := map[string]state.Phase{}
	for _, phase := range restore.Kind.Phases {
		phases[phase.Name] = phase
	}
	for _, c := range []struct {
		phase   string
		failing state.StepKind
		want    string
	}{
		{"stage", state.StepClone, ""},
		{"stage", state.StepStart, ""},
		{"stage-offline", state.StepRewind, ""},
		{"stop-writes", state.StepRestore, Blocked},
		{"activate", state.StepRestore, Blocked},
		{"start-primary", state.StepStart, Blocked},
	} {
		resp := api.OperationResponse{
			Operation: state.Operation{ID: 1, Kind: state.RestoreOperation, Phase: phases[c.phase]},
			Progress: api.RunResponse{
				Run:      state.Run{Steps: []state.RunStep{{ID: "restore/a", Kind: state.StepRestore, State: state.StepRunning}}},
				Problems: map[string]state.Problem{"b": {Step: c.failing, Text: "failed", Attempts: manyAttempts}},
			},
		}
		w := operationWatcher{timing: cli.Timing{Stuck: time.Second}, view: render.NewProgress(io.Discard, render.ProgressConfig{})}
		began := time.Now()
		w.read(began, resp)
		if got := w.read(began.Add(time.Hour), resp).Outcome; got != c.want {
			t.Errorf("phase %s, with a failing %s: the outcome is %q, want %q", c.phase, c.failing, got, c.want)
		}
	}
}
