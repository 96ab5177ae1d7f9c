package sourcecmd

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/gitsync"
	"github.com/ramhq/ram/reconcile/state"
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
				Source: gitsync.Status{State: gitsync.OutOfSync, Override: c.override}, Pending: &reconcile.Plan{},
			})
			f.Always("POST /source/resume", nil)
			got := ctltest.Operator{Cluster: f, Input: c.input}.Run(t.Context(), append([]string{"source", "resume"}, c.flags...)...)
			if got.Code != 1-c.resumed || f.Made("POST /source/resume") != c.resumed || !strings.Contains(got.Stdout+got.Stderr, c.want) {
				t.Errorf("%+v after %q", got, f.Calls())
			}
		})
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
