package operator

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

type fixedLeader struct{ obs state.Observed }

func (l fixedLeader) Leads() bool { return true }

func (l fixedLeader) Barrier(context.Context) state.Observed { return l.obs }

func (l fixedLeader) ReadyToDecide() bool               { return true }
func (l fixedLeader) Observed() state.Observed          { return l.obs }
func (l fixedLeader) Plan(_ *spec.Cluster) planner.Plan { return planner.Plan{} }

// roleTokens implements a server's other dependencies. It accepts any token whose secret is the name of a role.
type roleTokens struct{}

func (roleTokens) HolderOf(secret string) (access.Holder, error) {
	return access.Holder{Token: "x", Role: access.Role(secret)}, nil
}
func (roleTokens) Leads() bool                                     { return true }
func (roleTokens) StillLeads() bool                                { return true }
func (roleTokens) Forward(http.ResponseWriter, *http.Request) bool { return false }
func (roleTokens) Audit(api.AuditEntry)                            {}

// serve starts an API server with the services for cfg, which runs until the test ends.
func serve(t *testing.T, cfg Config) *httptest.Server {
	var tokens roleTokens
	handler := (&httpapi.Server{Backend: New(cfg).Backend(), Access: tokens, Forward: tokens, Audit: tokens}).Handler()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server
}

// A spec can name executables and libraries. A client that may not apply it must not be able to run them through a
// plan.
func TestOnlyAnAdminsPlanIsTriedOnTheHosts(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	fsm := statestore.NewFSM()
	fsm.Set(w.Record)
	obs := state.Observed{Nodes: map[string]state.NodeView{}}
	for name, a := range w.Record.Assignments {
		obs.Nodes[name] = state.NodeView{Reported: true, Reachable: true, Report: state.Report{
			Node:       name,
			Server:     pg.Server{State: pg.ServerRunning},
			AgentFacts: state.AgentFacts{AppliedSerial: a.Serial},
		}}
	}
	var mu sync.Mutex // guards tried
	var tried []string
	try := func(what string) {
		mu.Lock()
		defer mu.Unlock()
		tried = append(tried, what)
	}
	server := serve(t, Config{
		Store: statestore.Store{FSM: fsm}, Leader: fixedLeader{obs},
		Calls: Calls{
			CheckHost: func(context.Context, string, *spec.Cluster) (state.HostCheck, error) {
				try("hosts")
				return state.HostCheck{}, nil
			},
			TryStart: func(context.Context, string, state.Assignment) (string, error) {
				try("start")
				return "", nil
			},
			PrimaryOnly: noPrimaryOnly,
		},
	})
	want := *w.Record.Spec
	want.Postgres.Parameters = map[string]string{"shared_preload_libraries": "evil"}
	for _, role := range access.Roles() {
		tried = nil
		client, err := api.NewClient(api.ClientConfig{Addrs: []string{server.URL}, Token: string(role)})
		if err != nil {
			t.Fatal(err)
		}
		resp, err := api.PlanRoute.Call(t.Context(), client, api.PlanRequest{Spec: &want})
		if err != nil {
			t.Fatal(err)
		}
		if role == access.Admin {
			if !slices.Contains(tried, "hosts") || !slices.Contains(tried, "start") {
				t.Errorf("an admin's plan ran only the checks %q", tried)
			}
			continue
		}
		warns := strings.Contains(strings.Join(resp.Plan.Warnings, "\n"), "host checks were skipped: that needs a token with the role admin")
		if len(tried) > 0 || !warns || len(resp.Plan.Changes) == 0 {
			t.Errorf("the plan of the role %s tried %q: %+v", role, tried, resp.Plan)
		}
	}
}

func TestAPlanWarnsOfAnEarlierRevision(t *testing.T) {
	history := []state.Revision{{Number: 4, Digest: "x"}, {Number: 5, Digest: "y"}, {Number: 6, Digest: "x"}, {Number: 7, Digest: "z"}}
	for digest, want := range map[string]uint64{"x": 6, "y": 5, "z": 0, "new": 0} {
		if got := earlierRevision(history, digest); got != want {
			t.Errorf("%s is revision %d, want %d", digest, got, want)
		}
	}
}

func TestAPlanStatesThatItsChangeNeedsApproval(t *testing.T) {
	for name, rule := range map[string]struct {
		next           string
		watched, waits bool
	}{
		"a removed node":      {next: "a b", watched: true, waits: true},
		"a routine change":    {next: "a b c; max_connections=200", watched: true},
		"no change":           {next: "a b c", watched: true},
		"only manual changes": {next: "a b"},
	} {
		w := reconciletest.ConvergedWorld(t, "a b c")
		fsm, obs := statestore.NewFSM(), w.Observed()
		fsm.Set(w.Record)
		view := obs.Nodes["a"]
		view.Report.WatchesSpec = rule.watched
		obs.Nodes["a"] = view
		server := serve(t, Config{Store: statestore.Store{FSM: fsm}, Leader: fixedLeader{obs}})
		client, err := api.NewClient(api.ClientConfig{Addrs: []string{server.URL}, Token: string(access.Viewer)})
		if err != nil {
			t.Fatal(err)
		}
		resp, err := api.PlanRoute.Call(t.Context(), client, api.PlanRequest{Spec: reconciletest.MustSpec(t, rule.next)})
		if err != nil || (len(resp.Approval) > 0) != rule.waits {
			t.Errorf("%s: got %q, %v", name, resp.Approval, err)
		}
	}
}
