package state

import (
	"testing"
	"time"
)

func TestOnlyStepsAfterTheFirstPlanAreMarkedAsAdded(t *testing.T) {
	for name, first := range map[string]func(*Record, []RunStep){
		"apply": func(r *Record, steps []RunStep) { r.beginRun(time.Time{}, "ann", TriggerApply, steps) },
		"restart": func(r *Record, steps []RunStep) {
			r.beginRun(time.Time{}, "ann", TriggerRestart, nil)
			r.updateRun(time.Time{}, Progress{AddSteps: steps})
		},
	} {
		var r Record
		first(&r, []RunStep{{ID: "configure/a"}, {ID: "configure/b"}})
		r.updateRun(time.Time{}, Progress{AddSteps: []RunStep{{ID: "restart/b"}}})
		if s := r.Run.Steps; s[0].Added || s[1].Added || !s[2].Added {
			t.Errorf("%s: steps %+v, want only the last marked as added", name, s)
		}
	}
}
