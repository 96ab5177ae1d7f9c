package render

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
)

func TestStatusSourceShowsRejectedCommitFirst(t *testing.T) {
	var out strings.Builder
	statusSource(&out, &gitsync.Status{
		State: gitsync.Failed, Reason: "commit 50a5a57d28 is rejected: invalid", CommitInfo: state.Commit{ID: "8e3e4a4000"},
	}, nil, Style{})
	want := "  source failed   commit 50a5a57d28 is rejected: invalid\n    current commit 8e3e4a4000"
	if !strings.HasPrefix(out.String(), want) {
		t.Errorf("got %q, want the prefix %q", out.String(), want)
	}
}

func TestSourceBeginsWithTheReasonForItsState(t *testing.T) {
	s := gitsync.Status{State: gitsync.OutOfSync, Reason: "commit 8e3e4a4000 is being rolled out"}
	want := "Source: commit 8e3e4a4000 is being rolled out\n  state       out of sync\n"
	if got := Source(api.SourceResponse{Source: s}, Style{}); !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want the prefix %q", got, want)
	}
}

func TestARejectionIsPrintedOnce(t *testing.T) {
	const cause = "the extension no_such is not installed"
	source := gitsync.Status{State: gitsync.Failed, Reason: "commit 50a5a57d28 is rejected: " + cause}
	condition := state.Condition{Code: health.SourceFailed, Severity: state.Failure, Message: source.Reason}
	blocked := state.Condition{Code: "plan_blocked", Severity: state.Failure, Message: cause}
	plan := planner.Plan{Blocked: []planner.Blocker{{Reason: cause, Rejected: true}}}
	for _, out := range []string{
		Status(status.Status{Source: &source, Conditions: health.List{condition}}, Style{}),
		Status(status.Status{Source: &source, Conditions: health.List{condition, blocked}}, Style{}),
		Status(status.Status{Source: &source}, Style{}),
		Source(api.SourceResponse{Source: source, Pending: &plan}, Style{}),
		Source(api.SourceResponse{Source: source}, Style{}),
	} {
		if got := strings.Count(out, cause); got != 1 {
			t.Errorf("the reason appears %d times:\n%s", got, out)
		}
	}
}

func TestStatusListsTheReasonsForAnApproval(t *testing.T) {
	source := gitsync.Status{
		State: gitsync.AwaitingApproval, Reason: "one line", HeadInfo: state.Commit{ID: "50a5a57d28"},
		Effects: []string{"renames role app to clerk", "locks out app"},
	}
	const want = `  source awaiting approval   commit 50a5a57d28 needs approval, because it
    - renames role app to clerk
    - locks out app
    to apply it: ramctrl source approve 50a5a57d28
`
	if got := Status(status.Status{Source: &source}, Style{}); !strings.Contains(got, want) {
		t.Errorf("got:\n%s\nwant these lines:\n%s", got, want)
	}
}
