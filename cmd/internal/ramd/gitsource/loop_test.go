package gitsource

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
)

// memory is the Store and the Leader of a loop whose rounds the test runs.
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

func TestResumeDoesNotApplyARevertedCommit(t *testing.T) {
	f, m := newFixture(t), &memory{rec: &state.Record{}}
	propose := func(cmd state.Command) {
		t.Helper()
		if _, err := m.ProposeRecord(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
	}
	propose(state.Command{Bootstrap: &state.Bootstrap{
		Cluster: "orders", ClusterID: "1", Members: []state.Member{{Name: "a", Incarnation: "1", Host: "10.0.0.1"}},
		Secrets: state.Secrets{AdminToken: "a", PeerToken: "p", Superuser: "s", Replication: "r"},
	}})
	l := leadership{results: make(chan result, 1), Loop: New(Config{
		Reader: Reader{Dir: filepath.Join(gittest.TempDir(t), "git")}, Bootstrap: &f.rules, Store: m, Leader: m,
		Plan: func(_ context.Context, c *spec.Cluster) reconcile.Plan {
			return reconcile.Plan{Base: reconcile.Diff(c, m.rec, m.Observed()).Base}
		},
		Audit: func(api.AuditEntry) {},
	})}
	sync := func() {
		l.Sync()
		for l.round(t.Context()); l.cancel != nil; l.round(t.Context()) {
			l.receive(<-l.results)
		}
	}
	f.writeSpec("orders", `path = "orders"`)
	f.Commit("first")
	sync()

	propose(state.Command{UpdateSource: gitsync.Suspend(m.rec, state.Suspension{By: "ann"})})
	f.writeSpec("orders", "path = \"orders\"\ninterval = \"2m\"")
	f.Commit("a mistake")
	sync()
	f.Git("revert", "--no-edit", "HEAD")
	propose(state.Command{UpdateSource: gitsync.Resume(m.rec, "ann")})
	sync()
	if s := m.rec.Source; m.rec.Revision != 1 || s.Applied.ID != f.Git("rev-parse", "HEAD") {
		t.Errorf("revision %d with the source %+v, want revision 1 at the revert", m.rec.Revision, s)
	}
}
