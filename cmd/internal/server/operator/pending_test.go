package operator

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

// fetchedSource is a Git source whose status follows from the cluster state.
type fetchedSource struct {
	GitSource
	head *spec.Cluster
}

func (s *fetchedSource) Head() *spec.Cluster { return s.head }

func (*fetchedSource) Status(rec *state.Record, plan planner.Plan) *gitsync.Status {
	return gitsync.StatusOf(rec, &spec.Source{}, plan, time.Now())
}

// withParameter returns a copy of a spec with one more parameter.
func withParameter(c *spec.Cluster, name, value string) *spec.Cluster {
	changed := *c
	changed.Postgres.Parameters = map[string]string{name: value}
	maps.Insert(changed.Postgres.Parameters, maps.All(c.Postgres.Parameters))
	return &changed
}

// withWaitingCommit returns a cluster whose head commit sets a parameter, and awaits approval.
func withWaitingCommit(t *testing.T, name, value string) (Config, *fetchedSource) {
	t.Helper()
	source := &fetchedSource{}
	cfg := settled(t, func(rec *state.Record) {
		source.head = withParameter(rec.Spec, name, value)
		rec.Source = state.Source{
			Applied: state.Commit{ID: strings.Repeat("a", 40)}, Digest: rec.Spec.Digest(),
			Head: state.Commit{ID: strings.Repeat("b", 40), Author: "Ann"}, HeadDigest: source.head.Digest(),
			Unapproved: []string{"changes " + name},
		}
	})
	cfg.GitSource = source
	cfg.Calls.CheckHost = func(context.Context, string, *spec.Cluster) (state.HostCheck, error) {
		return state.HostCheck{}, nil
	}
	return cfg, source
}

// pendingFor returns the pending change as a role sees it, and its key.
func pendingFor(t *testing.T, cfg Config, role access.Role) (change api.PendingChange, key string) {
	t.Helper()
	client := clientOf(t, serve(t, cfg), role)
	change, err := api.PendingRoute.Call(t.Context(), client)
	if err != nil {
		t.Fatal(err)
	}
	overview, err := client.Overview(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	return change, overview.Pending
}

func TestOnlyAnAdminIsOfferedAnApproval(t *testing.T) {
	cfg, _ := withWaitingCommit(t, "work_mem", "64MB")
	for _, role := range access.Roles() {
		p, key := pendingFor(t, cfg, role)
		if p.Commit.Author != "Ann" || !slices.Equal(p.Reasons, []string{"changes work_mem"}) || key == "" {
			t.Errorf("%s: %+v, key %q", role, p, key)
		}
		if p.Plan == nil || len(p.Plan.Changes) != 1 || len(p.Plan.Steps) == 0 {
			t.Errorf("%s: plan %+v", role, p.Plan)
		}
		if (p.Approval != nil) != (role == access.Admin) {
			t.Errorf("%s: approval %+v", role, p.Approval)
		}
		if (p.Caveat == "") != (role == access.Admin) {
			t.Errorf("%s: caveat %q", role, p.Caveat)
		}
	}
}

func TestThatTheSpecChangesIsShownOnlyAsTheSoleReason(t *testing.T) {
	for want, effects := range map[string][]string{
		"changes the spec": {"changes the spec"},
		"locks out app":    {"locks out app", "changes the spec"},
	} {
		cfg, _ := withWaitingCommit(t, "work_mem", "64MB")
		rec := *cfg.Store.Record()
		rec.Source.Unapproved = slices.Clone(effects)
		cfg.Store.FSM.Set(&rec)
		p, _ := pendingFor(t, cfg, access.Admin)
		if !slices.Equal(p.Reasons, []string{want}) || !slices.Equal(p.Approval.Effects, effects) {
			t.Errorf("%q: the reasons are %q, and the approval covers %q", effects, p.Reasons, p.Approval.Effects)
		}
	}
}

func TestAnApprovalCoversOnlyWhatWasShown(t *testing.T) {
	for name, change := range map[string]func(*state.Source){
		"a newer commit":   func(s *state.Source) { s.Head.ID = strings.Repeat("b", 39) + "c" },
		"a further effect": func(s *state.Source) { s.Unapproved = append(slices.Clone(s.Unapproved), "locks out app") },
		"another effect":   func(s *state.Source) { s.Unapproved = []string{"locks out app"} },
	} {
		cfg, _ := withWaitingCommit(t, "work_mem", "64MB")
		shown, shownKey := pendingFor(t, cfg, access.Admin)
		rec := *cfg.Store.Record()
		change(&rec.Source)
		cfg.Store.FSM.Set(&rec)
		// There is no Raft group, so that proposing the approval would panic.
		err := api.ApproveCommitRoute.Call(t.Context(), clientOf(t, serve(t, cfg), access.Admin), *shown.Approval)
		if api.HTTPStatus(err) != http.StatusConflict {
			t.Errorf("after %s, the approval returns %v", name, err)
		}
		if _, key := pendingFor(t, cfg, access.Admin); key == shownKey {
			t.Errorf("after %s, the key is still %q", name, key)
		}
	}
}

func TestTheSpecOfANewerFetchIsNotShownUnderTheWaitingCommit(t *testing.T) {
	cfg, source := withWaitingCommit(t, "work_mem", "64MB")
	_, keyWithPlan := pendingFor(t, cfg, access.Admin)
	source.head = withParameter(cfg.Store.Record().Spec, "work_mem", "8MB")
	if p, key := pendingFor(t, cfg, access.Admin); p.Plan != nil || p.Approval != nil || key == keyWithPlan {
		t.Errorf("%+v, key %q; want no plan, no approval, and another key", p, key)
	}
}

func TestAPendingChangeHasNoSensitiveValue(t *testing.T) {
	const secret = "MARKER"
	commit, _ := withWaitingCommit(t, "my.password", secret)
	file := settled(t, func(rec *state.Record) {
		rec.PendingSpec = &state.ProposedSpec{Spec: withParameter(rec.Spec, "my.password", secret)}
	})
	for kind, cfg := range map[api.PendingKind]Config{api.PendingCommit: commit, api.PendingFile: file} {
		p, _ := pendingFor(t, cfg, access.Admin)
		text, _ := json.Marshal(p)
		if p.Kind != kind || strings.Contains(string(text), secret) || !strings.Contains(string(text), spec.Mask) {
			t.Errorf("%s: %s", kind, text)
		}
	}
}

func TestPendingChangesWithoutGit(t *testing.T) {
	if p, key := pendingFor(t, settled(t, func(*state.Record) {}), access.Admin); p.Kind != "" || key != "" {
		t.Errorf("a converged cluster has %+v, key %q", p, key)
	}
	paused := settled(t, func(rec *state.Record) {
		rec.Pause, rec.Spec = &state.Pause{By: "ann"}, withParameter(rec.Spec, "work_mem", "64MB")
	})
	p, key := pendingFor(t, paused, access.Admin)
	if p.Kind != api.PendingSteps || p.Command != "ramctrl resume" || len(p.Plan.Steps) == 0 || key == "" {
		t.Errorf("a paused cluster has %+v, key %q", p, key)
	}
}
