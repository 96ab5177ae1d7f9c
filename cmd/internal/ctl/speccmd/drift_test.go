package speccmd

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestDrift(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		change := func(s status.DriftState, ago time.Duration, name, value string) status.NodeDrift {
			return status.NodeDrift{Node: "a", State: s, RevertedAt: time.Now().Add(-ago), Change: state.Drift{
				Path: spec.ParametersPath + name, Where: "ALTER SYSTEM", Name: name, Have: value,
			}}
		}
		reverted := []status.NodeDrift{change(status.DriftReverted, 48*time.Hour, "jit", "off"), change(status.DriftReverted, time.Hour, "fsync", "off")}
		f.Always("GET /drift", api.DriftResponse{Drift: reverted})
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "drift", "--detailed-exitcode")
		if got.Code != 0 || !strings.Contains(got.Stdout, "postgres.parameters.fsync") || strings.Contains(got.Stdout, "jit") {
			t.Errorf("only reverted drift: %+v", got)
		}

		f.Always("GET /drift", api.DriftResponse{NotCompared: []string{"database.orders: timeout"}})
		got = ctltest.Operator{Cluster: f}.Run(t.Context(), "drift", "--detailed-exitcode")
		if got.Code != 1 || strings.Contains(got.Stdout, "No drift") || !strings.Contains(got.Stderr, "could not compare database.orders") {
			t.Errorf("an incomplete comparison: %+v", got)
		}

		c := spec.NewCluster("demo")
		c.Postgres.Version, c.Nodes = 17, []spec.Node{spec.NewNode("a", 1)}
		f.Always("GET /spec", api.SpecResponse{Revision: 3, Spec: c})
		f.Always("GET /drift", api.DriftResponse{Drift: append(reverted, change(status.DriftReported, 0, "work_mem", "9MB"))})
		got = ctltest.Operator{Cluster: f}.Run(t.Context(), "drift", "--detailed-exitcode", "--patch")
		if got.Code != 2 || !strings.Contains(got.Stdout, `+      work_mem = "9MB"`) || !strings.Contains(got.Stderr, "fsync = off is not allowed") {
			t.Errorf("--patch: %+v", got)
		}
	})
}
