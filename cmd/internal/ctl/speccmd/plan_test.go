package speccmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
)

func TestPlanFromASavedState(t *testing.T) {
	f := planning(t)
	f.Always("GET /observed", api.ObservedFile{Format: api.ObservedFormat, Record: &state.Record{
		Format: state.RecordFormat, Cluster: "demo",
	}})
	path := filepath.Join(t.TempDir(), "now.json")
	if got := (ctltest.Operator{Cluster: f}).Run(t.Context(), "plan", "--save-observed", path); got.Code != 0 || got.Stdout != planText {
		t.Fatalf("%+v", got)
	}
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "plan", "--observed", path)
	if got.Code != 2 || !strings.Contains(got.Stderr, "has no applied spec") {
		t.Errorf("%+v", got)
	}
}

func TestHistoryListsAndShows(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /history", []state.Revision{
		{Number: 1, Digest: "sha256:0123456789abcdef", By: "ann@desk", At: time.Date(2026, 11, 20, 12, 0, 0, 0, time.UTC), Message: "first"},
		{Number: 2, Digest: "sha256:fedcba9876543210", By: "bob@desk", At: time.Date(2026, 11, 21, 12, 0, 0, 0, time.UTC), Message: "more\x1b[2J memory"},
	})
	f.Always("GET /history/2", state.Revision{Number: 2, Spec: ctltest.Spec(), Source: "# as written"})
	f.Always("GET /history/1", state.Revision{Number: 1, Spec: ctltest.Spec()})
	o := ctltest.Operator{Cluster: f}
	want := `REV  ACCEPTED             BY        DIGEST        MESSAGE
  1  2026-11-20 12:00:00  ann@desk  0123456789ab  first
  2  2026-11-21 12:00:00  bob@desk  fedcba987654  more[2J memory
`
	if got := o.Run(t.Context(), "history"); got.Stdout != want {
		t.Errorf("%s\nwant\n%s", got.Stdout, want)
	}
	if got := o.Run(t.Context(), "history", "2"); got.Stdout != "# as written\n" {
		t.Errorf("%+v", got)
	}
	if got := o.Run(t.Context(), "history", "1"); !strings.HasPrefix(got.Stdout, "cluster \"demo\" {\n") {
		t.Errorf("%+v", got)
	}
}

func TestRollbackAppliesTheOldSpec(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		f.Always("GET /history/2", state.Revision{Number: 2, Spec: ctltest.Spec(), Source: "# two\n"})
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "rollback", "2", "--auto-approve")
		var request api.ApplyRequest
		f.Sent("POST /apply", &request)
		if got.Code != 0 || request.Cause != state.TriggerRollback || request.Source != "# two\n" || request.Message != "rollback to revision 2" {
			t.Errorf("%+v, request %+v", got, request)
		}
		if diff := cmp.Diff(ctltest.Spec(), request.Spec); diff != "" {
			t.Error(diff)
		}
	})
}

func TestPlanLocatesRejectedObjects(t *testing.T) {
	path := filepath.Join(t.TempDir(), "orders.hcl")
	const text = `cluster "demo" {
  postgres { version = 15 }
  node "a" { host = "10.0.0.11" }
  database "orders" {
    extension "postgis" {}
  }
}
`
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	f := newCluster(t)
	f.Always("POST /plan", api.PlanResponse{Spec: ctltest.Spec(), Plan: planner.Plan{Blocked: []planner.Blocker{
		{Object: "database orders", Rejected: true, Reason: "encoding"},
		{Object: "extension orders.postgis", Rejected: true, Reason: "not installed"},
	}}})
	for _, command := range []string{"plan", "apply"} {
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), command, path)
		if got.Code != 1 || !strings.Contains(got.Stdout, "orders.hcl:4:") || !strings.Contains(got.Stdout, "orders.hcl:5:") {
			t.Errorf("%s: %+v", command, got)
		}
	}
}

func TestFailedExportOfTheBaseLeavesNoFiles(t *testing.T) {
	repo := gittest.New(t)
	repo.Write("cluster.hcl", "# exported before the failure")
	repo.Commit("first")
	tooLong := strings.Repeat("x", 300)
	repo.Git("update-index", "--add", "--cacheinfo", "100644", repo.Git("rev-parse", "HEAD:cluster.hcl"), tooLong)
	commit := repo.Git("commit-tree", "-m", "second", repo.Git("write-tree"))
	temporary := t.TempDir()
	t.Setenv("TMPDIR", temporary)

	_, err := exportBase(t.Context(), filepath.Join(repo.Dir, "cluster.hcl"), commit)
	if err == nil || !strings.Contains(err.Error(), "export xxx") {
		t.Errorf("got %v, want the error of the file that cannot be written", err)
	}
	if left, err := os.ReadDir(temporary); err != nil || len(left) != 0 {
		t.Errorf("the temporary directory has %v, %v; want an empty directory", left, err)
	}
}
