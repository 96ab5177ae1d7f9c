package speccmd

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

func newCluster(t *testing.T) *ctltest.Cluster { return ctltest.NewCluster(t, Commands) }

const planText = `Cluster demo, revision 3 -> 4:

  ~ postgres
      + parameters.work_mem = "8MB"  # reload

Steps:

  1. write and load the configuration of b

Plan: 0 to add, 1 to change, 0 to destroy; 1 step; writes continue.
`

const runText = `Applied revision 4. Run 7:
  done  write and load the configuration of b [1.2s]
Done: run 7 of revision 4 took 1.5s.
`

func TestApplyShowsThePlanAndFollowsTheRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "apply", "--auto-approve", "--message", "more memory")
		if diff := cmp.Diff(ctltest.Outcome{Stdout: planText + runText}, got); diff != "" {
			t.Error(diff)
		}
		var request api.ApplyRequest
		f.Sent("POST /apply", &request)
		want := api.ApplyRequest{
			By: "ann@desk", Message: "more memory", Cause: state.TriggerApply,
			Base: &planner.Base{Revision: 3, Observed: "x"},
		}
		if diff := cmp.Diff(want, request); diff != "" {
			t.Error(diff)
		}
	})
}

func TestApplySendsTheSpecWithItsText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		text := "cluster \"demo\" {\n  postgres { version = 15 }\n  node \"a\" { host = \"10.0.0.11\" }\n}\n"
		path := filepath.Join(t.TempDir(), "demo.hcl")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		f := planning(t)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "apply", "--auto-approve", "--detach", path)
		if got.Code != 0 {
			t.Fatalf("%+v", got)
		}
		var request api.ApplyRequest
		f.Sent("POST /apply", &request)
		if request.Source != text || request.Spec == nil || request.Spec.Name != "demo" {
			t.Errorf("source %q, spec %+v", request.Source, request.Spec)
		}
	})
}

func TestApplyNeedsConfirmation(t *testing.T) {
	destructive := onePlan("x")
	destructive.Summary.Destructive = true
	blocked := planner.Plan{Cluster: "demo", Blocked: []planner.Blocker{{Reason: "node b is unreachable"}}}
	rejected := onePlan("x")
	rejected.Blocked = []planner.Blocker{{Reason: "no major upgrades", Rejected: true}}
	no, short := "no\n", "y\n"
	cases := map[string]struct {
		plan     planner.Plan
		input    *string
		args     []string
		code     int
		wantText string
	}{
		"no terminal":        {onePlan("x"), nil, nil, 1, "add --auto-approve to skip the prompt"},
		"the user enters no": {onePlan("x"), &no, nil, 1, "not confirmed: nothing was changed"},
		"the user enters y":  {onePlan("x"), &short, nil, 1, "not confirmed: nothing was changed"},
		"a destructive plan": {destructive, nil, []string{"--auto-approve"}, 1, "add --allow-destroy to proceed"},
		"a rejected plan":    {rejected, nil, []string{"--auto-approve"}, 1, "the cluster rejected this spec"},
		"a blocked plan":     {blocked, nil, []string{"--auto-approve"}, 1, "nothing can be changed now"},
		"an empty plan":      {planner.Plan{Cluster: "demo", Revision: 3}, nil, nil, 0, ""},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := planning(t)
				f.Always("POST /plan", api.PlanResponse{Plan: c.plan, Spec: ctltest.Spec()})
				got := ctltest.Operator{Cluster: f, Input: c.input}.Run(t.Context(), append([]string{"apply"}, c.args...)...)
				if got.Code != c.code || !strings.Contains(got.Stderr, c.wantText) {
					t.Errorf("%+v, want code %d and %q", got, c.code, c.wantText)
				}
				if n := f.Made("POST /apply"); n != 0 {
					t.Errorf("got %d apply requests, want 0", n)
				}
			})
		})
	}
}

func TestApplyAfterConfirmation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		got := ctltest.Typing(f, "yes\n").Run(t.Context(), "apply")
		if got.Code != 0 || !strings.Contains(got.Stdout, "Type yes to confirm: \nApplied revision 4") {
			t.Errorf("%+v", got)
		}
	})
}

func TestApplyDestroysOnlyWithAllowDestroy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		plan := onePlan("x")
		plan.Summary.Destructive = true
		f.Always("POST /plan", api.PlanResponse{Plan: plan})
		f.Always("GET /spec", api.SpecResponse{Revision: 3, Spec: ctltest.Spec()})
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "apply", "--auto-approve", "--allow-destroy")
		var request api.ApplyRequest
		f.Sent("POST /apply", &request)
		if got.Code != 0 || !request.AllowDestroy || request.Spec != nil {
			t.Errorf("%+v, allow destroy %v, spec %v", got, request.AllowDestroy, request.Spec)
		}
	})
}

func TestAllowDestroyAppliesAWaitingWatchedSpec(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		waiting := ctltest.Spec()
		waiting.Name = "waiting"
		f.Always("GET /spec", api.SpecResponse{
			Revision: 3, Spec: ctltest.Spec(),
			Waiting: &state.ProposedSpec{Spec: waiting, Source: "as written", Reason: "watch on a: it destroys data"},
		})
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "apply", "--auto-approve", "--allow-destroy")
		var request api.ApplyRequest
		f.Sent("POST /apply", &request)
		if got.Code != 0 || request.Spec == nil || request.Spec.Name != "waiting" || request.Source != "as written" {
			t.Errorf("%+v, spec %+v from %q", got, request.Spec, request.Source)
		}
		if !strings.Contains(got.Stdout, "watch on a: it destroys data") {
			t.Errorf("the output lacks the reason for the wait: %q", got.Stdout)
		}
	})
}

// A stale plan is recomputed and shown again. The last plan shown is the one applied.
func TestApplyPlansAgainWhenThePlanIsStale(t *testing.T) {
	for name, newOperator := range map[string]func(*ctltest.Cluster) ctltest.Operator{
		"approved beforehand": func(f *ctltest.Cluster) ctltest.Operator { return ctltest.Operator{Cluster: f} },
		"prompts again":       func(f *ctltest.Cluster) ctltest.Operator { return ctltest.Typing(f, "yes\nyes\n") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := planning(t)
				f.On("POST /plan", func(before int, _ *http.Request) (any, error) {
					return api.PlanResponse{Plan: onePlan([]string{"old", "new"}[before])}, nil
				})
				f.On("POST /apply", func(before int, _ *http.Request) (any, error) {
					if before == 0 {
						return nil, ctltest.HTTPError{Status: http.StatusPreconditionFailed, Message: "the plan is stale"}
					}
					return api.ApplyResponse{Revision: 4, Run: 7}, nil
				})
				args := []string{"apply"}
				if name == "approved beforehand" {
					args = append(args, "--auto-approve")
				}
				got := newOperator(f).Run(t.Context(), args...)
				var request api.ApplyRequest
				f.Sent("POST /apply", &request)
				if got.Code != 0 || request.Base.Observed != "new" || strings.Count(got.Stdout, "Plan: 0 to add") != 2 {
					t.Errorf("%+v, base %+v", got, request.Base)
				}
			})
		})
	}
}

func TestApplyReportsOtherConflicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		f.On("POST /apply", func(int, *http.Request) (any, error) {
			return nil, ctltest.HTTPError{Status: http.StatusConflict, Message: "the cluster is paused: ramctrl resume"}
		})
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "apply", "--auto-approve")
		if got.Code != 1 || got.Stderr != "ramctrl: the cluster is paused: ramctrl resume\n" || f.Made("POST /apply") != 1 {
			t.Errorf("%+v", got)
		}
	})
}

// A saved plan is rejected if it differs from the cluster's plan for its spec.
func TestApplyVerifiesSavedPlan(t *testing.T) {
	for name, test := range map[string]struct {
		now      planner.Plan // the plan that the cluster returns when the file is applied
		applyErr error        // the response to the apply request
		applies  int
		want     string // the command's error message; empty if it succeeds
	}{
		"nothing has changed":                    {now: onePlan("x"), applies: 1},
		"the cluster has changed":                {now: onePlan("later"), want: "the saved plan is stale"},
		"the cluster changes at the last moment": {onePlan("x"), ctltest.HTTPError{Status: http.StatusConflict, Message: "made from another observation"}, 1, "made from another observation"},
		"a maintenance window has closed": {now: func() planner.Plan {
			p := onePlan("x")
			p.Steps[0].Deferred, p.Steps[0].WaitingFor = true, "a maintenance window"
			return p
		}(), applies: 1},
		"the file hides an interruption": {now: func() planner.Plan {
			p := onePlan("x")
			p.Steps[0].Interrupts = "writes"
			return p
		}(), want: "does not match its spec, so it was altered"},
		"the file shows other changes": {now: func() planner.Plan {
			p := onePlan("x")
			p.Changes = append(p.Changes, planner.Change{Action: planner.ActionUpdate, Object: "access"})
			return p
		}(), want: "does not match its spec, so it was altered"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := planning(t)
				path := filepath.Join(t.TempDir(), "next.plan")
				if got := (ctltest.Operator{Cluster: f}).Run(t.Context(), "plan", "--out", path); got.Code != 0 {
					t.Fatalf("%+v", got)
				}
				f.Always("POST /plan", api.PlanResponse{Plan: test.now})
				if test.applyErr != nil {
					f.On("POST /apply", func(int, *http.Request) (any, error) { return nil, test.applyErr })
				}
				got := ctltest.Operator{Cluster: f}.Run(t.Context(), "apply", "--auto-approve", path)
				if failed := got.Code != 0; failed != (test.want != "") || !strings.Contains(got.Stderr, test.want) ||
					f.Made("POST /apply") != test.applies {
					t.Errorf("%+v, applied %d times", got, f.Made("POST /apply"))
				}
				if test.applies == 0 {
					return
				}
				var request api.ApplyRequest
				f.Sent("POST /apply", &request)
				if diff := cmp.Diff(&planner.Base{Revision: 3, Observed: "x"}, request.Base); diff != "" || request.Spec.Name != "demo" {
					t.Errorf("%s spec %+v", diff, request.Spec)
				}
			})
		})
	}
}

func TestApplyJSONIsOneDocumentOnStandardOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "apply", "--auto-approve", "-o", "json")
		var result follow.RunResult
		ctltest.DecodeOnly(t, got.Stdout, &result)
		if got.Code != 0 || result.Outcome != follow.Done || result.Run != 7 || result.Revision != 4 ||
			result.Format != 1 || result.ElapsedMS != 1500 || len(result.Steps) != 1 || result.Plan == nil {
			t.Errorf("code %d, %+v", got.Code, result)
		}
		if !strings.Contains(got.Stderr, "Plan: 0 to add") || !strings.Contains(got.Stderr, "done  write and load the configuration of b") {
			t.Errorf("standard error lacks the progress: %s", got.Stderr)
		}
	})
}

func TestApplyJSONReportsWhyNothingWasApplied(t *testing.T) {
	destructive, rejected := onePlan("x"), onePlan("x")
	destructive.Summary.Destructive = true
	rejected.Blocked = []planner.Blocker{{Reason: "no major upgrades", Rejected: true}}
	blocked := planner.Plan{Cluster: "demo", Base: planner.Base{Revision: 3}, Blocked: []planner.Blocker{{Reason: "node b is unreachable"}}}
	for _, test := range []struct {
		plan planner.Plan
		want string
	}{{destructive, follow.Rejected}, {rejected, follow.Rejected}, {blocked, follow.Blocked}} {
		synctest.Test(t, func(t *testing.T) {
			f := planning(t)
			f.Always("POST /plan", api.PlanResponse{Plan: test.plan, Spec: ctltest.Spec()})
			got := ctltest.Operator{Cluster: f}.Run(t.Context(), "apply", "--auto-approve", "-o", "json")
			var result follow.RunResult
			ctltest.DecodeOnly(t, got.Stdout, &result)
			if got.Code != 1 || result.Outcome != test.want || result.Revision != 3 || result.Reason == "" || result.Plan == nil {
				t.Errorf("code %d, %+v", got.Code, result)
			}
		})
	}
}

func TestDetachReturnsImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "apply", "--auto-approve", "--detach")
		if got.Code != 0 || f.Made("GET /runs/7") != 0 || !strings.Contains(got.Stdout, "follow it with: ramctrl apply --follow 7") {
			t.Errorf("%+v", got)
		}
	})
}

func TestApplyReportsSupersededRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		f.Always("GET /runs/7", ctltest.Run7(state.RunSuperseded, state.StepPending))
		next := ctltest.Run7(state.RunDone, state.StepDone)
		next.Run.ID, next.Run.Revision = 8, 5
		f.Always("GET /runs/8", next)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "apply", "--auto-approve", "-o", "json")
		var result follow.RunResult
		ctltest.DecodeOnly(t, got.Stdout, &result)
		if got.Code != 1 || result.Outcome != follow.Superseded || result.Revision != 4 ||
			!strings.Contains(got.Stderr, "revision 4 was replaced by revision 5") {
			t.Errorf("code %d, %+v\n%s", got.Code, result, got.Stderr)
		}
	})
}

func TestApplyRejectsFlagsThatItWouldIgnore(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		if got := (ctltest.Operator{Cluster: f}).Run(t.Context(), "plan", "--out", "next.plan"); got.Code != 0 {
			t.Fatalf("%+v", got)
		}
		for _, args := range [][]string{
			{"--follow", "0"},
			{"--follow", "7", "next.plan"},
			{"--follow", "7", "--spec", "next.hcl"},
			{"--var", "size=2"},
			{"next.plan", "--var", "size=2"},
		} {
			got := ctltest.Operator{Cluster: f}.Run(t.Context(), append([]string{"apply"}, args...)...)
			if got.Code != 2 || f.Made("POST /apply")+f.Made("GET /runs/7") != 0 {
				t.Errorf("apply %q: %+v", args, got)
			}
		}
	})
}

func TestCtrlCAtPromptChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		ctx, cancel := context.WithCancel(t.Context())
		f.On("POST /plan", func(int, *http.Request) (any, error) {
			time.AfterFunc(time.Second, cancel)
			return api.PlanResponse{Plan: onePlan("x")}, nil
		})
		sys, stdin := idleTerminal()
		code := ctltest.Run(ctx, f, sys)
		_ = stdin.Close()
		if code != 1 || f.Made("POST /apply") != 0 {
			t.Errorf("code %d, %d requests to apply", code, f.Made("POST /apply"))
		}
	})
}

// idleTerminal returns an interactive terminal that never provides input.
func idleTerminal() (cli.System, io.Closer) {
	in, out := io.Pipe()
	return cli.System{Args: []string{"apply"}, Stdin: in, Stdout: io.Discard, Stderr: io.Discard, InteractiveIn: true}, out
}
