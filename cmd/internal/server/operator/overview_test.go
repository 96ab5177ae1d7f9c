package operator

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

type noNotifier struct{ Notifier }

func (noNotifier) Status(*state.Record) []status.ReceiverStatus { return nil }

func noPrimaryOnly(context.Context, string, struct{}) (pg.PrimaryOnly, error) {
	return pg.PrimaryOnly{}, nil
}

// settled returns the dependencies for a healthy three-node cluster. It first calls change to modify the cluster state.
func settled(t *testing.T, change func(*state.Record)) Config {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, "a b c")
	change(w.Record)
	fsm := statestore.NewFSM()
	fsm.Set(w.Record)
	cfg := Config{
		Repositories: repositories.New(fsm.Record, t.TempDir()),
		Store:        statestore.Store{FSM: fsm}, Leader: fixedLeader{w.Observed()}, Notifier: noNotifier{},
		Raft: func() status.RaftStatus {
			return status.RaftStatus{Leader: "a", Voters: []string{"a", "b", "c"}, HasQuorum: true}
		},
		Calls: Calls{PrimaryOnly: noPrimaryOnly, CheckLinks: noLinkChecks},
	}
	return cfg
}

func clientOf(t *testing.T, server *httptest.Server, role access.Role) *api.Client {
	t.Helper()
	client, err := api.NewClient(api.ClientConfig{Addrs: []string{server.URL}, Token: string(role)})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func TestOverviewShowsTheTopology(t *testing.T) {
	server := serve(t, settled(t, func(*state.Record) {}))
	o, err := clientOf(t, server, access.Viewer).Overview(t.Context(), 60)
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for _, n := range o.Nodes {
		if n.Streams {
			got[n.Name] = n.Upstream
		}
	}
	if diff := cmp.Diff(map[string]string{"b": "a", "c": "a"}, got); diff != "" {
		t.Errorf("upstreams (-want +got):\n%s", diff)
	}
	if len(o.Status.Survival) == 0 {
		t.Error("there is no survival table, from which the headline takes the redundancy")
	}
	if !strings.Contains(o.Verdict, "converged") || o.Tone != api.ToneGood || o.Pending != "" {
		t.Errorf("verdict %q, tone %q, pending %q", o.Verdict, o.Tone, o.Pending)
	}
}

// A pooled endpoint can be on a standby, where PostgreSQL's own port accepts no writes.
func TestOverviewShowsThePortThatClientsOfTheEndpointUse(t *testing.T) {
	for want, pooler := range map[string]*spec.Pooler{"db.example.org:5432": nil, "db.example.org:6432": {Port: 6432}} {
		server := serve(t, settled(t, func(rec *state.Record) {
			rec.Spec.Endpoint = &spec.Endpoint{Names: []string{"db.example.org"}, Command: []string{"/bin/true"}}
			rec.Spec.Pooler = pooler
		}))
		o, err := clientOf(t, server, access.Viewer).Overview(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		if o.Endpoint != want {
			t.Errorf("the endpoint is %q, want %q", o.Endpoint, want)
		}
	}
}

func TestOnlyOperatorsAreOfferedActions(t *testing.T) {
	server := serve(t, settled(t, func(*state.Record) {}))
	for _, role := range access.Roles() {
		o, err := clientOf(t, server, role).Overview(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		if want := role != access.Viewer; o.CanOperate != want {
			t.Errorf("%s: CanOperate is %t", role, o.CanOperate)
		}
	}
}

func TestResumeShowsEveryManuallyPromotedServer(t *testing.T) {
	cfg := settled(t, func(rec *state.Record) { rec.Pause = &state.Pause{By: "ann"} })
	obs := cfg.Leader.Observed()
	for _, name := range []string{"b", "c"} {
		node := obs.Nodes[name]
		node.Report.ManualPromotion = &pg.DivergedWAL{}
		obs.Nodes[name] = node
	}
	cfg.Leader = fixedLeader{obs}
	server := serve(t, cfg)
	client := clientOf(t, server, access.Operator)
	p, err := client.Preview(t.Context(), api.ActionResume, "")
	// There is no Raft group, so that proposing a change would panic.
	rejection := api.ResumeRoute.Call(t.Context(), client, api.ResumeRequest{})
	if err != nil || p.Prompt != "" || rejection == nil {
		t.Fatalf("preview: %+v, %v; resume: %v", p, err, rejection)
	}
	for _, choice := range []string{"--primary a", "--primary b", "--primary c"} {
		if !strings.Contains(p.Text, choice) || !strings.Contains(rejection.Error(), choice) {
			t.Errorf("%s is missing:\n%s\n%s", choice, p.Text, rejection)
		}
	}
}

// promotionLeader shows the commits of the manually promoted node b only after a barrier.
type promotionLeader struct{ fixedLeader }

func (l promotionLeader) Barrier(context.Context) state.Observed {
	obs, b := l.obs, l.obs.Nodes["b"]
	b.Report.Server.Recovery, b.Report.ManualPromotion = false, &pg.DivergedWAL{}
	obs.Nodes = maps.Clone(obs.Nodes)
	obs.Nodes["b"] = b
	return obs
}

func TestResumeDoesNotTrustAnObservationThatWasInProgress(t *testing.T) {
	cfg := settled(t, func(rec *state.Record) { rec.Pause = &state.Pause{By: "ann"} })
	cfg.Leader = promotionLeader{fixedLeader{cfg.Leader.Observed()}}
	// There is no Raft group, so that proposing a change would panic.
	err := New(cfg).Pause.Resume(t.Context(), api.ResumeRequest{})
	if err == nil || !strings.Contains(err.Error(), "--primary b") {
		t.Errorf("resume: %v", err)
	}
}

func TestPreviews(t *testing.T) {
	server := serve(t, settled(t, func(rec *state.Record) {
		rec.Pause = &state.Pause{By: "ann"}
		nightly := reconciletest.NightlyBackup()
		rec.Spec.Backups, rec.Spec.Repositories = []spec.Backup{nightly}, []spec.Repository{{Name: "main", URL: "file://" + t.TempDir()}}
	}))
	client := clientOf(t, server, access.Operator)
	for _, test := range []struct {
		action         api.Action
		node           string
		text, question string
	}{
		{api.ActionRestart, "b", "", "Restart PostgreSQL on b of cluster"},
		{api.ActionRestart, "a", "", "Clients of the primary a are disconnected"},
		{api.ActionPause, "", "", "it starts no steps, corrects no drift"},
		{api.ActionResume, "", "No changes", "Resume the cluster?"},
		{api.ActionSwitchover, "b", "Rejected:", ""},
		{api.ActionBackup, "", "", "Back up nightly on b, in the repository main?"},
	} {
		p, err := client.Preview(t.Context(), test.action, test.node)
		if err != nil || !strings.Contains(p.Text, test.text) || !strings.Contains(p.Prompt, test.question) || test.question == "" && p.Prompt != "" {
			t.Errorf("%s %s: %+v, %v", test.action, test.node, p, err)
		}
	}
	for action, node := range map[api.Action]string{api.ActionRestart: "missing", "dance": "", api.ActionBackup: "missing"} {
		if p, err := client.Preview(t.Context(), action, node); err == nil || api.HTTPStatus(err) == http.StatusInternalServerError {
			t.Errorf("%s %s: %+v, %v", action, node, p, err)
		}
	}
}
