package failovercmd

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/state"
)

func newCluster(t *testing.T) *ctltest.Cluster { return ctltest.NewCluster(t, Commands) }

// failingOver returns a cluster in term 4 whose primary a is replaced immediately.
func failingOver(t *testing.T, cause state.FailoverKind, to string) *ctltest.Cluster {
	f := newCluster(t)
	p := dryrun.Preview{
		Format: 1, Kind: cause, Term: 4, Primary: "a", To: to, Clients: "sessions on a end",
		Nodes: []dryrun.PreviewNode{{Node: to, LSN: 0x5000060, Chosen: true, Note: "it is the furthest"}},
	}
	f.Always("GET /preflight/"+string(cause), p)
	f.Always("POST /"+string(cause), api.FailoverResponse{Operation: 7, Term: 5, OldPrimary: "a", Target: to, Event: 40, Preview: p})
	f.Always("GET /operations/7", ctltest.Operation7(state.OutcomeDone))
	return f
}

func TestSwitchoverShowsItsPreviewAndFollowsTheOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := failingOver(t, state.KindSwitchover, "b")
		got := ctltest.Typing(f, "yes\n").Run(context.Background(), "switchover", "--to", "b")
		want := `Switchover: primary a -> b

  NODE  LSN        LAG  NOTE
  b     0/5000060  0 B  it is the furthest

Clients: sessions on a end.
No acknowledged write is lost.

Make node b the primary instead of a?
Type yes to confirm: 
Operation 7:
  done  write and load the configuration of b [1.2s]
  done  phase: working [1.5s]
Done after 1.5s: the work has ended.
`
		if got.Code != 0 || got.Stderr != "" {
			t.Errorf("exit code %d, %s", got.Code, got.Stderr)
		}
		if diff := cmp.Diff(want, got.Stdout); diff != "" {
			t.Error(diff)
		}
		var sent api.FailoverRequest
		f.Sent("POST /switchover", &sent)
		if sent.To != "b" || sent.By != "ann@desk" || sent.Term == nil || *sent.Term != 4 {
			t.Errorf("unexpected request %+v", sent)
		}
	})
}

func TestConfirmedSwitchoverRequestsTheNodeThatWasShown(t *testing.T) {
	for _, tc := range []struct {
		cause  state.FailoverKind
		flags  []string
		wantTo string
	}{
		{state.KindSwitchover, nil, "b"},
		{state.KindSwitchover, []string{"--auto-approve"}, ""},
		{state.KindFailover, nil, ""}, // a target could make a failover lose more data
	} {
		synctest.Test(t, func(t *testing.T) {
			f := failingOver(t, tc.cause, "b")
			got := ctltest.Typing(f, "yes\n").Run(context.Background(), append([]string{string(tc.cause)}, tc.flags...)...)
			var sent api.FailoverRequest
			f.Sent("POST /"+string(tc.cause), &sent)
			if got.Code != 0 || sent.To != tc.wantTo {
				t.Errorf("%s %v: exit code %d, requested node %q, want %q", tc.cause, tc.flags, got.Code, sent.To, tc.wantTo)
			}
		})
	}
}

func TestFailoverNeedsConfirmation(t *testing.T) {
	rejected := func(f *ctltest.Cluster) {
		f.Always("GET /preflight/switchover", dryrun.Preview{Kind: state.KindSwitchover, Primary: "a", Rejections: state.Reasons{{Message: "node b is 144 MB behind"}}})
	}
	for _, rule := range []struct {
		name     string
		prepare  func(*ctltest.Cluster)
		typed    *string
		args     []string
		wantText string
	}{
		{"no terminal", nil, nil, nil, "cannot prompt for confirmation without a terminal, so nothing was changed: add --auto-approve"},
		{"declined", nil, new("no\n"), nil, "not confirmed: nothing was changed"},
		{"empty input", nil, new(""), nil, "not confirmed: nothing was changed"},
		{"a rejection despite approval", rejected, nil, []string{"--auto-approve"}, "the cluster rejected this switchover"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			f := failingOver(t, state.KindSwitchover, "b")
			if rule.prepare != nil {
				rule.prepare(f)
			}
			got := ctltest.Operator{Cluster: f, Input: rule.typed}.Run(context.Background(), append([]string{"switchover"}, rule.args...)...)
			if got.Code != 1 || !strings.Contains(got.Stderr, rule.wantText) || f.Made("POST /switchover") != 0 {
				t.Errorf("exit code %d, %s", got.Code, got.Stderr)
			}
		})
	}
}

func TestFailoverShowsDataLossBeforePrompt(t *testing.T) {
	f := failingOver(t, state.KindFailover, "b")
	f.On("GET /preflight/failover", func(_ int, r *http.Request) (any, error) {
		if r.URL.Query().Get("accept_data_loss") != "true" || r.URL.Query().Get("to") != "b" {
			t.Errorf("unexpected query %s", r.URL.RawQuery)
		}
		return dryrun.Preview{
			Kind: state.KindFailover, Term: 4, Primary: "a", To: "b",
			Loss: &dryrun.Loss{Bytes: 96, AtMost: true, Text: "at most 96 B of WAL"}, Warnings: []string{"commits wait"},
		}, nil
	})
	got := ctltest.Typing(f, "no\n").Run(context.Background(), "failover", "--to", "b", "--accept-data-loss")
	for _, part := range []string{"ACKNOWLEDGED WRITES MAY BE LOST:\n  ! at most 96 B of WAL", "Warnings:\n  ! commits wait", "Make node b the primary, and accept the data loss described above?"} {
		if !strings.Contains(got.Stdout, part) {
			t.Errorf("%q is not in\n%s", part, got.Stdout)
		}
	}
}
