package failovercmd

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/operation/minorupgrade"
	"github.com/ramhq/ram/reconcile/state"
)

var outdated = api.MinorUpgradeResponse{
	Plan:      minorupgrade.Plan{Standbys: []string{"b", "c"}, Primary: "a"},
	Preflight: &dryrun.Preview{Kind: state.KindSwitchover, Primary: "a", To: "b", Clients: "clients of the poolers wait"},
}

// upgradable returns a cluster that responds to dry runs with each preview in turn, and then repeats the last preview.
// An upgrade succeeds immediately, and its request is stored in started.
func upgradable(t *testing.T, previews ...api.MinorUpgradeResponse) (f *ctltest.Cluster, started *api.MinorUpgradeRequest) {
	f, started = newCluster(t), &api.MinorUpgradeRequest{}
	s := status.Status{Cluster: "demo", Primary: "a"}
	for _, name := range []string{"a", "b", "c"} {
		programs := &pg.BinaryVersions{Running: "15.17", Installed: "15.18", Replaced: []string{"postgres"}}
		s.Nodes = append(s.Nodes, status.NodeStatus{Name: name, Role: state.RoleStandby, Binaries: programs})
	}
	s.Nodes[0].Role = state.RolePrimary
	f.Always("GET /status", s)
	f.Always("GET /operations/7", ctltest.Operation7(state.OutcomeDone))
	f.On("POST /upgrade/minor", func(before int, r *http.Request) (any, error) {
		var request api.MinorUpgradeRequest
		body, _ := r.GetBody()
		if err := json.NewDecoder(body).Decode(&request); err != nil || request.DryRun {
			return previews[min(before, len(previews)-1)], err
		}
		*started = request
		return api.MinorUpgradeResponse{Operation: 7}, nil
	})
	return f, started
}

func TestUpgradeStartsThePlanThatWasShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, started := upgradable(t, outdated)
		got := ctltest.Typing(f, "yes\n").Run(t.Context(), "upgrade", "--minor")
		shown, _, _ := strings.Cut(got.Stdout, "Operation 7:")
		want := `Minor upgrade of cluster demo:

  NODE  ROLE     RUNS   INSTALLED  REPLACED FILES
  a     primary  15.17  15.18      postgres
  b     standby  15.17  15.18      postgres
  c     standby  15.17  15.18      postgres

Steps, in order:

  1. restart PostgreSQL on node b
  2. restart PostgreSQL on node c
  3. switch over from a to b, or to a standby that is further ahead by then; a then starts with the installed binaries, as a standby

Clients during the switchover: clients of the poolers wait.

Upgrade now?
Type yes to confirm: 
`
		if diff := cmp.Diff(want, shown); diff != "" {
			t.Error(diff)
		}
		if got.Code != 0 || started.Confirmed == nil || !started.Confirmed.Equal(outdated.Plan) {
			t.Errorf("%+v after %+v", got, started)
		}
	})
}

func TestUpgradeOutcomes(t *testing.T) {
	type previews = []api.MinorUpgradeResponse
	rejected := api.MinorUpgradeResponse{Plan: minorupgrade.Plan{Primary: "a", Rejections: state.Reasons{{Message: "b is too far behind"}}}}
	for _, c := range []struct {
		rule            string
		previews        previews
		starts          bool
		code            int
		outcome, stderr string
	}{
		{"every server is current", previews{{}}, false, 0, follow.Nothing, "Nothing to do"},
		{"the plan is rejected", previews{rejected}, false, 1, follow.Rejected, "b is too far behind"},
		{"packages were just installed", previews{{}, rejected, outdated}, true, 0, follow.Done, "Waiting up to"},
		{"an upgrade is in progress", previews{{Operation: 7}}, false, 0, follow.Done, "Operation 7:"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, started := upgradable(t, c.previews...)
			got := ctltest.Operator{Cluster: f}.Run(t.Context(), "upgrade", "--minor", "--auto-approve", "-o", "json")
			var result follow.OperationResult
			ctltest.DecodeOnly(t, got.Stdout, &result)
			if got.Code != c.code || result.Outcome != c.outcome || (started.Confirmed != nil) != c.starts ||
				!strings.Contains(got.Stderr, c.stderr) {
				t.Errorf("%s: %+v", c.rule, got)
			}
		})
	}
}

func TestUpgradeWaitsForAWindowUnlessNow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		preview, waiting := outdated, ctltest.Operation7("")
		preview.Window = &state.WindowWait{Window: "nightly", Until: time.Now()}
		waiting.Progress.Run.Window = preview.Window
		f, started := upgradable(t, preview)
		f.Always("GET /operations/7", waiting)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "upgrade", "--minor", "--auto-approve", "-o", "json")
		var result follow.OperationResult
		ctltest.DecodeOnly(t, got.Stdout, &result)
		if got.Code != 0 || started.Now || result.Outcome != follow.Waiting || result.Window == nil {
			t.Errorf("%+v after %+v", got, started)
		}

		preview.Operation = 7
		f, started = upgradable(t, preview)
		if got = (ctltest.Operator{Cluster: f}).Run(t.Context(), "upgrade", "--minor", "--auto-approve", "--now"); got.Code != 0 || !started.Now {
			t.Errorf("--now for a waiting upgrade: %+v after %+v", got, started)
		}
	})
}
