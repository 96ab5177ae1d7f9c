package nodecmd

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/state"
)

func newCluster(t *testing.T) *ctltest.Cluster { return ctltest.NewCluster(t, Commands) }

func TestRestartAndReinitNeedConfirmation(t *testing.T) {
	cases := map[string]struct {
		args     []string
		typed    string
		code     int
		wantText string
		request  string
		nodes    []string
	}{
		"restart of all nodes":              {[]string{"restart"}, "yes\n", 0, "Clients of the primary a are disconnected", "POST /restart", nil},
		"restart of a standby":              {[]string{"restart", "b"}, "yes\n", 0, "Restart PostgreSQL on b of cluster demo?", "POST /restart", []string{"b"}},
		"restart declined":                  {[]string{"restart"}, "no\n", 1, "", "", nil},
		"restart of an unknown node":        {[]string{"restart", "z"}, "yes\n", 2, "", "", nil},
		"reload does not prompt":            {[]string{"reload"}, "", 0, "Run 7:", "POST /reload", nil},
		"reinit shows the data it replaces": {[]string{"reinit", "b"}, "yes\n", 0, "Replace the data of node b of cluster demo (running, at 0/5000000)", "POST /reinit", []string{"b"}},
		"reinit of the primary":             {[]string{"reinit", "a"}, "yes\n", 1, "", "", nil},
		"reinit declined":                   {[]string{"reinit", "b"}, "\n", 1, "", "", nil},
		"reinit with --auto-approve":        {[]string{"reinit", "b", "--auto-approve"}, "", 0, "Done", "POST /reinit", []string{"b"}},
		"reload with --detach":              {[]string{"reload", "--detach"}, "", 0, "ramctrl apply --follow 7", "POST /reload", nil},
		"JSON output when done":             {[]string{"reload", "-o", "json"}, "", 0, `"outcome": "done"`, "POST /reload", nil},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newCluster(t)
				f.Always("GET /status", ctltest.Status())
				f.Always("GET /runs/7", ctltest.Run7(state.RunDone, state.StepDone))
				requests := []string{"POST /restart", "POST /reload", "POST /reinit"}
				for _, call := range requests {
					f.Always(call, api.RunStarted{Run: 7})
				}
				got := ctltest.Typing(f, c.typed).Run(t.Context(), c.args...)
				if got.Code != c.code || !strings.Contains(got.Stdout, c.wantText) {
					t.Errorf("%+v", got)
				}
				for _, call := range requests {
					if made := f.Made(call); (made == 1) != (call == c.request) {
						t.Errorf("%s was requested %d times", call, made)
					}
				}
				if c.request != "" {
					var request api.NodesRequest
					f.Sent(c.request, &request)
					if diff := cmp.Diff(api.NodesRequest{Nodes: c.nodes, By: "ann@desk"}, request); diff != "" {
						t.Error(diff)
					}
				}
			})
		})
	}
}
