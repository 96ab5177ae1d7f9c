package speccmd

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/spec"
)

func TestApplyTimesOutWaitingForPoolers(t *testing.T) {
	for _, test := range []struct {
		rule     string
		ctrlC    time.Duration
		code     int
		wantText string
	}{
		{"they never start", time.Hour, 0, "applications cannot use port 6432 of node b"},
		{"the operator presses Ctrl-C", 5 * time.Second, 1, "stopped waiting for the poolers"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, plan, c, pooler := planning(t), onePlan("x"), ctltest.Spec(), spec.NewPooler()
			c.Pooler, plan.Changes = &pooler, []planner.Change{{Action: planner.ActionCreate, Object: "pooler"}}
			f.Always("POST /plan", api.PlanResponse{Plan: plan, Spec: c})
			f.Always("POST /apply", api.ApplyResponse{Revision: 4, Run: 7, Plan: plan})
			f.Always("GET /status", ctltest.Status())
			ctx, cancel := context.WithTimeout(t.Context(), test.ctrlC)
			defer cancel()
			if got := (ctltest.Operator{Cluster: f}).Run(ctx, "apply", "--auto-approve"); got.Code != test.code ||
				!strings.Contains(got.Stderr, test.wantText) {
				t.Errorf("%s: %+v", test.rule, got)
			}
		})
	}
}
