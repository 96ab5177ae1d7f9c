package speccmd

import (
	"net/http"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// onePlan returns a plan that has one step. observed is the value of Base.Observed.
func onePlan(observed string) planner.Plan {
	return planner.Plan{
		Format: planner.PlanFormat, Cluster: "demo", Revision: 4,
		Base: planner.Base{Revision: 3, Observed: observed},
		Changes: []planner.Change{{Action: planner.ActionUpdate, Object: "postgres", Attributes: []planner.Attribute{
			{Action: planner.ActionCreate, Name: "parameters.work_mem", New: "8MB", Forces: "reload"},
		}}},
		Steps:   []planner.Step{{ID: "configure/b", Kind: state.StepConfigure, Node: "b", Summary: "write and load the configuration of b"}},
		Summary: planner.Summary{Update: 1, Steps: 1},
	}
}

// planning returns a fake cluster that plans onePlan and executes it as run 7.
func planning(t *testing.T) *ctltest.Cluster {
	f := newCluster(t)
	f.Always("POST /plan", api.PlanResponse{Plan: onePlan("x"), Spec: ctltest.Spec()})
	f.Always("POST /apply", api.ApplyResponse{Revision: 4, Run: 7, Plan: onePlan("x")})
	f.On("GET /runs/7", func(before int, _ *http.Request) (any, error) {
		switch before {
		case 0:
			return ctltest.Run7(state.RunRunning, state.StepPending), nil
		case 1:
			return ctltest.Run7(state.RunRunning, state.StepRunning), nil
		}
		return ctltest.Run7(state.RunDone, state.StepDone), nil
	})
	return f
}
