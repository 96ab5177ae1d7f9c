package render

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
)

func TestStatusSourceShowsRejectedCommitFirst(t *testing.T) {
	var out strings.Builder
	statusSource(&out, &gitsync.Status{
		State: gitsync.Failed, Reason: "commit 50a5a57d28 is rejected: invalid", CommitInfo: state.Commit{ID: "8e3e4a4000"},
	}, Style{})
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
