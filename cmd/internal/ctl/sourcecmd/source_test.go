package sourcecmd

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
)

func TestResumePromptsBeforeUndoingAnOverride(t *testing.T) {
	override := &state.Override{By: "ann", Revision: 4}
	yes, no := "yes\n", "no\n"
	for _, c := range []struct {
		name     string
		override *state.Override
		input    *string
		flags    []string
		resumed  int
		want     string
	}{
		{"no override", nil, nil, nil, 1, "Source"},
		{"confirmed", override, &yes, nil, 1, "undoes the manual change of revision 4"},
		{"declined", override, &no, nil, 0, "Not applied from commit"},
		{"no terminal", override, nil, nil, 0, "add --auto-approve"},
		{"auto-approved", override, nil, []string{"--auto-approve"}, 1, "revision 4 by ann"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := ctltest.NewCluster(t, Commands)
			f.Always("GET /source", api.SourceResponse{
				Source: gitsync.Status{State: gitsync.OutOfSync, Override: c.override}, Pending: &planner.Plan{},
			})
			f.Always("POST /source/resume", nil)
			got := ctltest.Operator{Cluster: f, Input: c.input}.Run(t.Context(), append([]string{"source", "resume"}, c.flags...)...)
			if got.Code != 1-c.resumed || f.Made("POST /source/resume") != c.resumed || !strings.Contains(got.Stdout+got.Stderr, c.want) {
				t.Errorf("%+v after %q", got, f.Calls())
			}
		})
	}
}

// awaitingApproval returns a cluster in which a commit awaits approval.
func awaitingApproval(t *testing.T, commit string) *ctltest.Cluster {
	f := ctltest.NewCluster(t, Commands)
	f.Always("GET /source", api.SourceResponse{
		Source: gitsync.Status{State: gitsync.AwaitingApproval, Head: commit, Effects: []string{"drops database store"}},
	})
	f.Always("POST /source/approve", nil)
	return f
}

func TestApproveResolvesARevisionOfTheClone(t *testing.T) {
	repo := gittest.New(t)
	repo.Write("orders.hcl", "# first")
	repo.Commit("first")
	repo.Write("orders.hcl", "# second")
	head := repo.Commit("second")
	t.Chdir(repo.Dir)
	for revision, want := range map[string]int{"HEAD": 0, "main": 0, "HEAD~1": 1, "missing": 2} {
		f := awaitingApproval(t, head)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "source", "approve", revision, "--auto-approve")
		if approved := f.Made("POST /source/approve") > 0; got.Code != want || approved != (want == 0) {
			t.Errorf("%s: %+v after %q, want exit code %d", revision, got, f.Calls(), want)
		}
	}
}

func TestApproveChecksTheRoleBeforeThePrompt(t *testing.T) {
	f := awaitingApproval(t, "50a5a57d28")
	f.Always("GET /overview", api.Overview{Token: "bob", Role: api.Operator})
	f.On("POST /source/approve", func(int, *http.Request) (any, error) {
		return nil, api.Errorf(http.StatusForbidden, "token bob has the role operator")
	})
	got := ctltest.Typing(f, "yes\n").Run(t.Context(), "source", "approve", "50a5a57")
	if got.Code != 1 || got.Stdout != "" || !strings.Contains(got.Stderr, "token bob has the role operator") {
		t.Errorf("%+v", got)
	}
	f.Always("POST /source/approve", nil)
	f.Always("GET /overview", api.Overview{Token: "ann", Role: api.Admin})
	if got := ctltest.Typing(f, "yes\n").Run(t.Context(), "source", "approve", "50a5a57"); got.Code != 0 {
		t.Errorf("%+v", got)
	}
}

func TestWaitNamesAFailedCommitOnce(t *testing.T) {
	for reason, want := range map[string]string{
		"commit 50a5a57d28 is rejected: invalid": "commit 50a5a57d28 is rejected: invalid",
		"commit 8e3e4a4000 is rejected: invalid": "commit 50a5a57 is not applied: commit 8e3e4a4000 is rejected: invalid",
	} {
		f := ctltest.NewCluster(t, Commands)
		f.Always("GET /source/commits/50a5a57", gitsync.CommitStatus{State: state.CommitFailure, Reason: reason})
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "source", "wait", "--commit", "50a5a57")
		if got.Code != 1 || got.Stderr != "ramctrl: "+want+"\n" {
			t.Errorf("%+v, want %q", got, want)
		}
	}
}

func TestWaitReportsItsTimeout(t *testing.T) {
	f := ctltest.NewCluster(t, Commands)
	f.Always("GET /source/commits/50a5a57", gitsync.CommitStatus{State: state.CommitPending, Reason: "not fetched"})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "source", "wait", "--commit", "50a5a57", "--timeout", "1ms")
	if got.Code != 1 || !strings.Contains(got.Stderr, "timed out after 1ms of waiting for commit 50a5a57") {
		t.Errorf("%+v", got)
	}
}

func TestWaitAwaitsTheTokenOfANewCluster(t *testing.T) {
	for _, c := range []struct {
		name, timeout string
		ramdRuns      bool
		code          int
		want          string
	}{
		{"the cluster forms", "10m", true, 0, "is applied on all nodes"},
		{"the cluster does not form in time", "10s", true, 1, "ramd on this host has not joined a cluster yet"},
		{"no ramd will write the file", "10m", false, 1, "could not read the token"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				if c.ramdRuns {
					if err := statedir.WriteJSON(statedir.RunningPath(dir), statedir.Running{Address: "127.0.0.1:8080"}); err != nil {
						t.Fatal(err)
					}
				}
				token := filepath.Join(dir, statedir.AdminToken)
				if err := os.WriteFile(token+".new", []byte(ctltest.Token), 0o600); err != nil {
					t.Fatal(err)
				}
				// As in ramd, the file appears with its content.
				defer time.AfterFunc(time.Minute, func() { _ = os.Rename(token+".new", token) }).Stop()
				f := ctltest.NewCluster(t, Commands)
				f.Always("GET /source/commits/50a5a57", gitsync.CommitStatus{State: state.CommitSuccess})
				got := ctltest.Operator{Cluster: f}.Run(t.Context(),
					"source", "wait", "--commit", "50a5a57", "--token-file", token, "--timeout", c.timeout)
				if got.Code != c.code || !strings.Contains(got.Stdout+got.Stderr, c.want) {
					t.Errorf("got %+v, want exit code %d and %q", got, c.code, c.want)
				}
			})
		})
	}
}
