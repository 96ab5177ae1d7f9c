package gitsource

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
)

// memory is an in-memory Store and Leader.
type memory struct{ rec *state.Record }

func (m *memory) Record() *state.Record    { return m.rec }
func (m *memory) Changed() <-chan struct{} { return nil }
func (m *memory) ReadyToDecide() bool      { return true }
func (m *memory) Observed() state.Observed { return state.Observed{} }

func (m *memory) ProposeRecord(_ context.Context, cmd state.Command) (*state.Record, error) {
	next, err := state.Transition(m.rec, cmd)
	if err == nil {
		m.rec = next
	}
	return m.rec, err
}

// steppedLoop is a loop whose rounds the test runs, on a cluster that follows the fixture's repository.
type steppedLoop struct {
	*fixture
	*memory
	lead leadership
}

func newSteppedLoop(t *testing.T) *steppedLoop {
	l := &steppedLoop{fixture: newFixture(t), memory: &memory{rec: &state.Record{}}}
	l.propose(t, state.Command{Bootstrap: &state.Bootstrap{
		Cluster: "orders", ClusterID: "1", Members: []state.Member{{Name: "a", Incarnation: "1", Host: "10.0.0.1"}},
		Secrets: state.Secrets{AdminToken: "a", PeerToken: "p", Superuser: "s", Replication: "r"},
	}})
	l.lead = leadership{results: make(chan result, 1), Loop: New(Config{
		Reader: Reader{Dir: filepath.Join(gittest.TempDir(t), "git")}, Bootstrap: &l.rules, Store: l, Leader: l,
		Plan: func(_ context.Context, c *spec.Cluster, _ approval.Stage) planner.Plan {
			return planner.Plan{Base: planner.Diff(c, l.rec, l.Observed()).Base}
		},
		Audit: func(api.AuditEntry) {},
	})}
	l.writeSpec("orders", `path = "orders"`)
	l.Commit("first")
	l.sync(t)
	return l
}

func (l *steppedLoop) propose(t *testing.T, cmd state.Command) {
	t.Helper()
	if _, err := l.ProposeRecord(t.Context(), cmd); err != nil {
		t.Fatal(err)
	}
}

// sync fetches the head commit and processes it.
func (l *steppedLoop) sync(t *testing.T) {
	l.lead.Sync()
	for l.lead.round(t.Context()); l.lead.cancel != nil; l.lead.round(t.Context()) {
		l.lead.receive(<-l.lead.results)
	}
}

func TestResumeDoesNotApplyARevertedCommit(t *testing.T) {
	l := newSteppedLoop(t)
	l.propose(t, state.Command{UpdateSource: gitsync.Suspend(l.rec, state.Suspension{By: "ann"})})
	l.writeSpec("orders", "path = \"orders\"\ninterval = \"2m\"")
	l.Commit("a mistake")
	l.sync(t)
	l.Git("revert", "--no-edit", "HEAD")
	l.propose(t, state.Command{UpdateSource: gitsync.Resume(l.rec, "ann")})
	l.sync(t)
	if s := l.rec.Source; l.rec.Revision != 1 || s.Applied.ID != l.Git("rev-parse", "HEAD") {
		t.Errorf("revision %d with the source %+v, want revision 1 at the revert", l.rec.Revision, s)
	}
}

func TestStatusOfStaleRecordIsFetching(t *testing.T) {
	l := newSteppedLoop(t)
	before := l.rec
	l.writeSpec("orders", "nonsense = 1")
	l.Commit("a mistake")
	l.sync(t)
	if s := l.lead.Status(before, planner.Plan{}); !s.Fetching {
		t.Errorf("the state %s from before the fetch is reported as final", s.State)
	}
	if s := l.lead.Status(l.rec, planner.Plan{}); s.Fetching || s.State != gitsync.Failed {
		t.Errorf("state %s and Fetching %t after the fetch, want %s and false", s.State, s.Fetching, gitsync.Failed)
	}
}

func TestAChangedSourceIsFetchedBeforeItIsAccepted(t *testing.T) {
	l := newSteppedLoop(t)
	wantRejected := func(reason string) {
		t.Helper()
		if l.sync(t); l.rec.Revision != 1 || !strings.Contains(l.rec.Source.Rejection, reason) {
			t.Fatalf("revision %d with the source %+v, want a rejection with %q", l.rec.Revision, l.rec.Source, reason)
		}
	}
	l.writeSpec("orders", "path = \"orders\"\nbranch = \"next\"")
	commit := l.Commit("follow another branch")
	l.sync(t)
	approve, err := gitsync.Approve(l.rec, commit, nil, "ann")
	if err != nil {
		t.Fatal(err)
	}
	l.propose(t, state.Command{UpdateSource: approve})
	wantRejected("the new source was not found: branch next")
	l.Git("branch", "next", "HEAD~1") // its spec would lead back to this branch
	wantRejected("push the new block there first")
	l.Git("branch", "--force", "next", "HEAD")
	if l.sync(t); l.rec.Spec.Source.Branch != "next" || l.rec.Source.Rejection != "" {
		t.Errorf("the source is %+v, want the branch next", l.rec.Source)
	}
}
