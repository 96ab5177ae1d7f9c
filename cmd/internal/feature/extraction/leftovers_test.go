package extraction

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestOnlyExpiredDumpsAreRemoved(t *testing.T) {
	n := pgtest.New(t, "a")
	expired, recent, foreign := n.DataDir()+".ram-dump-1", n.DataDir()+".ram-dump-2", n.DataDir()+".dump"
	for path, hours := range map[string]time.Duration{expired: 25, recent: 23, foreign: 25} {
		written := time.Now().Add(-hours * time.Hour)
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, written, written)); err != nil {
			t.Fatal(err)
		}
	}
	job := state.Operation{ID: 1, Scope: state.Scope{Node: "a"}, Phase: state.JobPhases[state.JobExtract]}
	for _, step := range []struct {
		rule   string
		active []state.Operation
		want   []string
	}{
		{"during a job", []state.Operation{job}, []string{foreign, expired, recent}},
		{"without a job", nil, []string{foreign, recent}},
	} {
		var x extractor
		x.env.Node = "a"
		x.env.Repositories.Record = func() *state.Record { return &state.Record{Operations: step.active} }
		if err := x.removeExpiredDumps(n.Instance); err != nil {
			t.Fatal(err)
		}
		left, _ := filepath.Glob(n.DataDir() + ".*")
		if diff := cmp.Diff(step.want, left); diff != "" {
			t.Errorf("files %s (-want +got):\n%s", step.rule, diff)
		}
	}
}
