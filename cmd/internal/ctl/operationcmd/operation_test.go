package operationcmd

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// replaying returns an Operator for a cluster that returns each of the responses in turn, and then repeats the last.
func replaying(t *testing.T, responses ...api.OperationResponse) ctltest.Operator {
	f := ctltest.NewCluster(t, func(a *cli.App) []*cobra.Command { return []*cobra.Command{Command(a)} })
	f.Always("GET /operations", []state.Operation{responses[0].Operation, {ID: 8, Kind: "tls", Outcome: state.OutcomeDone}})
	f.On("GET /operations/7", func(before int, _ *http.Request) (any, error) { return responses[min(before, len(responses)-1)], nil })
	f.Always("POST /operations/cancel", responses[0].Operation)
	return ctltest.Operator{Cluster: f}
}

func TestFollowShowsPhasesAndSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := replaying(t, ctltest.Operation7(""), ctltest.Operation7(state.OutcomeDone)).Run(t.Context(), "operation", "follow")
		want := `Operation 7:
  start phase: working
  done  write and load the configuration of b [1.2s]
  done  phase: working [1.5s]
Done after 1.5s: the work has ended.
`
		if diff := cmp.Diff(ctltest.Outcome{Stdout: want}, got); diff != "" {
			t.Error(diff)
		}
	})
}

func TestFollowOutcomes(t *testing.T) {
	running, done, stuck := ctltest.Operation7(""), ctltest.Operation7(state.OutcomeDone), ctltest.Operation7("")
	stuck.Progress = api.RunResponse{Blocked: []planner.Blocker{{Node: "c", Reason: "node c is down"}}}
	effective := stuck
	effective.Operation.Phase.Outcome = state.OutcomeDone
	const next = "Follow it with: ramctrl operation follow 7. Cancel it with: ramctrl operation cancel 7"
	type responses = []api.OperationResponse
	for _, c := range []struct {
		rule            string
		responses       responses
		code            int
		outcome, stderr string
	}{
		{"a persistent problem", responses{stuck}, 1, follow.Blocked, "is stuck: node c is down\nThe cluster keeps retrying. " + next},
		{"a transient problem", responses{stuck, running, done}, 0, follow.Done, ""},
		{"a lost standby in the final phase", responses{effective}, 0, follow.Done, "Not all nodes are back yet: node c is down."},
		{"a timeout", responses{running}, 1, follow.TimedOut, "operation 7 did not finish before --timeout, and continues. " + next},
		{"a failure", responses{ctltest.Operation7(state.OutcomeFailed)}, 1, follow.Failed, "operation 7 (restore) failed: the work has ended"},
		{"a cancellation", responses{ctltest.Operation7(state.OutcomeCanceled)}, 1, follow.Canceled, "(restore) canceled"},
	} {
		synctest.Test(t, func(t *testing.T) {
			got := replaying(t, c.responses...).Run(t.Context(), "operation", "follow", "7", "--timeout", "1m", "-o", "json")
			var result follow.OperationResult
			ctltest.DecodeOnly(t, got.Stdout, &result)
			if got.Code != c.code || result.Outcome != c.outcome || !strings.Contains(got.Messages(), c.stderr) {
				t.Errorf("%s: %+v", c.rule, got)
			}
		})
	}
}

func TestInterruptLeavesAnOperationRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		o := replaying(t, ctltest.Operation7(""))
		got := o.Run(ctx, "operation", "follow")
		if got.Code != 1 || !strings.Contains(got.Stderr, "operation 7 continues") || o.Cluster.Made("POST /operations/cancel") > 0 {
			t.Errorf("%+v", got)
		}
	})
}

func TestCancelNeedsConfirmation(t *testing.T) {
	for typed, code := range map[string]int{"yes\n": 0, "no\n": 1} {
		f := replaying(t, ctltest.Operation7(state.OutcomeCanceled)).Cluster
		got := ctltest.Typing(f, typed).Run(t.Context(), "operation", "cancel", "7")
		var sent api.CancelOperationRequest
		f.Sent("POST /operations/cancel", &sent)
		if got.Code != code || sent.ID != 7 || sent.DryRun != (code == 1) {
			t.Errorf("%q: %+v after %+v", typed, got, sent)
		}
	}
}

func TestCancelDefaultsToTheOperationInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := replaying(t, ctltest.Operation7(""), ctltest.Operation7(state.OutcomeCanceled)).Cluster
		got := ctltest.Typing(f, "yes\n").Run(t.Context(), "operation", "cancel")
		var sent api.CancelOperationRequest
		f.Sent("POST /operations/cancel", &sent)
		if got.Code != 0 || sent.ID != 7 || sent.DryRun || !strings.Contains(got.Stdout, "Canceled after") {
			t.Errorf("%+v after %+v", got, sent)
		}
	})
}

func TestCancelChoosesTheOnlyOperationThatPermitsIt(t *testing.T) {
	committed := ctltest.Operation7("").Operation
	committed.Phase.Cancel = false
	backup := state.Operation{ID: 8, Kind: "backup", Phase: state.JobPhases[state.JobBackup], Job: &state.Job{}}
	if id, err := onlyCancelable([]state.Operation{committed, backup}); id != backup.ID || err != nil {
		t.Errorf("got %d, %v; want the backup", id, err)
	}
}

func TestListAndShow(t *testing.T) {
	for command, parts := range map[string][]string{
		"list": {"7  restore  work", "8  tls      done"},
		"show": {"Operation 7 (restore): do the work", "permits   ordinary planning, cancel", "running   phase: working"},
	} {
		got := replaying(t, ctltest.Operation7("")).Run(t.Context(), "operation", command)
		for _, part := range parts {
			if !strings.Contains(got.Stdout, part) {
				t.Errorf("%s does not contain %q: %+v", command, part, got)
			}
		}
	}
}

func TestABackupIsNotMistakenForAnotherOperation(t *testing.T) {
	o := replaying(t, ctltest.Operation7(""))
	backup := state.Operation{ID: 8, Kind: "backup", Phase: state.JobPhases[state.JobBackup], Job: &state.Job{}}
	o.Cluster.Always("GET /operations", []state.Operation{ctltest.Operation7("").Operation, backup})
	if got := o.Run(t.Context(), "operation", "show"); !strings.Contains(got.Stdout, "Operation 7") {
		t.Errorf("show: %+v", got)
	}
	got := o.Run(t.Context(), "operation", "cancel", "--auto-approve")
	if got.Code != 1 || !strings.Contains(got.Stderr, "specify the ID") || o.Cluster.Made("POST /operations/cancel") > 0 {
		t.Errorf("cancel: %+v", got)
	}
	got = o.Run(t.Context(), "operation", "list", "--kind", "backup")
	if !strings.Contains(got.Stdout, "8  backup") || strings.Contains(got.Stdout, "restore") {
		t.Errorf("list: %+v", got)
	}
}
