package speccmd

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// failing returns a run whose step on node b keeps failing.
func failing(attempts int) api.RunResponse {
	resp := ctltest.Run7(state.RunRunning, state.StepRunning)
	resp.Problems = map[string]state.Problem{"b": {Text: "disk full", Attempts: attempts}}
	resp.Blocked = []planner.Blocker{{Node: "b", Reason: "node b: disk full"}}
	return resp
}

// waiting returns a run with no running step.
func waiting() api.RunResponse {
	resp := ctltest.Run7(state.RunRunning, state.StepPending)
	resp.Blocked = []planner.Blocker{{Node: "b", Reason: "ramd on node b does not answer"}}
	return resp
}

// responses is a timeline of the responses for a run. The field from is the second at which a response takes effect.
type responses []struct {
	from     int
	response any
}

func (s responses) at(second int) (any, error) {
	var last any
	for _, entry := range s {
		if entry.from <= second {
			last = entry.response
		}
	}
	if err, failed := last.(error); failed {
		return nil, err
	}
	return last, nil
}

func TestFollowOutcomes(t *testing.T) {
	running, done := ctltest.Run7(state.RunRunning, state.StepRunning), ctltest.Run7(state.RunDone, state.StepDone)
	noLeader := ctltest.HTTPError{Status: http.StatusServiceUnavailable, Message: "there is no leader"}
	superseded := ctltest.Run7(state.RunSuperseded, state.StepPending)
	doneBlocked := done
	doneBlocked.Blocked = []planner.Blocker{{Reason: "node c: occupied"}}
	unfinished := ctltest.Run7(state.RunDone, state.StepDropped)
	unfinished.Run.Steps[0].Started = time.Unix(1, 0)
	unfinished.Run.Steps[0].Incomplete = "node b does not answer"
	failedOver := ctltest.Run7(state.RunDone, state.StepDropped)
	failedOver.Run.Steps[0].Started = time.Unix(1, 0)
	failedOver.Failovers = []string{"node b became the primary: PostgreSQL on a has stopped"}
	cases := map[string]struct {
		script responses
		args   []string
		code   int
		stdout string
		stderr string
	}{
		"polling continues during a leader change": {
			script: responses{{0, running}, {2, noLeader}, {30, ctltest.ErrDown}, {60, running}, {61, done}},
			stdout: "the cluster is not responding, retrying: there is no leader\n  the cluster is responding again\n",
		},
		"a transient failure is not an error": {
			script: responses{{0, failing(5)}, {14, running}, {20, failing(3)}, {34, done}},
			stdout: "Done: run 7 of revision 4",
		},
		"a step with few failed attempts is not stuck": {
			script: responses{{0, failing(2)}, {300, done}},
			stdout: "!     node b: disk full\n",
		},
		"a step that keeps failing makes the run stuck": {
			script: responses{{0, running}, {5, failing(3)}},
			code:   1,
			stderr: "ramctrl: run 7 is stuck: node b: disk full\nThe cluster keeps retrying, and continues once this is resolved. Follow it again with: ramctrl apply --follow 7\n",
		},
		"a blocked run with no running step is stuck": {
			script: responses{{0, running}, {5, waiting()}},
			code:   1,
			stderr: "is stuck: ramd on node b does not answer",
		},
		"a run that ended with a blocker is not done": {
			script: responses{{0, doneBlocked}},
			code:   1,
			stderr: "is stuck: node c: occupied",
		},
		"a run that ended with an incomplete step is not done": {
			script: responses{{0, running}, {2, unfinished}},
			code:   1,
			stdout: "left  write and load the configuration of b (not completed)",
			stderr: "run 7 has ended: not completed: write and load the configuration of b: node b does not answer",
		},
		"a run that converged through a failover is done, and reports the failover": {
			script: responses{{0, running}, {2, failedOver}},
			stdout: "During this run, node b became the primary: PostgreSQL on a has stopped.\nDone: run 7",
		},
		"the successor of a superseded run is followed": {
			script: responses{{0, superseded}},
			stdout: "run 7 was superseded; following run 8, which has a new plan\n" +
				"  done  write and load the configuration of b [1.2s]\nDone: run 8 of revision 4",
		},
		"the timeout expires": {
			script: responses{{0, running}},
			args:   []string{"--timeout", "90s"},
			code:   1,
			stderr: "run 7 did not finish before --timeout, and continues. Follow it again with: ramctrl apply --follow 7",
		},
		"a run that is not known yet is polled again": {
			script: responses{{0, ctltest.HTTPError{Status: http.StatusNotFound, Message: "there is no run 7"}}, {2, done}},
			stdout: "Done",
		},
		"a run that stays unknown is an error": {
			script: responses{{0, ctltest.HTTPError{Status: http.StatusNotFound, Message: "there is no run 7"}}},
			code:   1,
			stderr: "ramctrl: there is no run 7\n",
		},
		"a long step is reported periodically": {
			script: responses{{0, running}, {25, done}},
			stdout: strings.Repeat("  ...   write and load the configuration of b [1.2s]\n", 2) + "  done  write",
		},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, begin := newCluster(t), time.Now()
				f.On("GET /runs/7", func(int, *http.Request) (any, error) { return c.script.at(int(time.Since(begin).Seconds())) })
				eight := done
				eight.Run.ID = 8
				f.Always("GET /runs/8", eight)
				got := ctltest.Operator{Cluster: f}.Run(t.Context(), append([]string{"apply", "--follow", "7"}, c.args...)...)
				if got.Code != c.code || !strings.Contains(got.Stdout, c.stdout) || !strings.Contains(got.Stderr, c.stderr) {
					t.Errorf("code %d, want %d\nstdout %q\nwant   %q\nstderr %q\nwant   %q", got.Code, c.code,
						got.Stdout, c.stdout, got.Stderr, c.stderr)
				}
			})
		})
	}
}

func TestCtrlCLeavesARunRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t)
		f.Always("GET /runs/7", ctltest.Run7(state.RunRunning, state.StepRunning))
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(5*time.Second, cancel)
		got := ctltest.Operator{Cluster: f}.Run(ctx, "apply", "--follow", "7")
		want := "ramctrl: stopped following; run 7 continues. Follow it again with: ramctrl apply --follow 7\n"
		if got.Code != 1 || got.Stderr != want {
			t.Errorf("%+v", got)
		}
	})
}

// On a terminal, the progress lines are redrawn in place.
func TestRunProgressIsRedrawnOnATerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := planning(t)
		var stdout bytes.Buffer
		sys := cli.System{
			Args: []string{"apply", "--auto-approve"}, Stdin: strings.NewReader(""), Stdout: &stdout, Stderr: io.Discard,
			LookupEnv:      func(name string) (string, bool) { return ctltest.Token, name == "RAM_TOKEN" },
			InteractiveOut: true, Size: func() (int, int) { return 80, 24 },
		}
		if code := ctltest.Run(t.Context(), f, sys); code != 0 {
			t.Fatalf("code %d: %s", code, stdout.String())
		}
		for _, want := range []string{"\x1b[32m+\x1b[0m", "\x1b[2A\x1b[J", "run 7: 0 of 1 step"} {
			if !strings.Contains(stdout.String(), want) {
				t.Errorf("no %q in %q", want, stdout.String())
			}
		}
	})
}

func TestAMajorUpgradeEndsWithWhatIsLeftToDo(t *testing.T) {
	for kind, isReported := range map[state.StepKind]bool{state.StepUpgrade: true, state.StepRestart: false} {
		f, run, after := newCluster(t), ctltest.Run7(state.RunDone, state.StepDone), ctltest.Status()
		run.Run.Steps[0].Kind = kind
		after.Conditions = []state.Condition{
			{Code: "repair_needed", Message: "an index may be wrong", Remedy: "ramctrl upgrade acknowledge"},
			{Code: "upgrade_not_finalized", Message: "a standby is old", Remedy: "ramctrl upgrade finalize"},
			{Code: "drift", Message: "it is unrelated"},
		}
		f.Always("GET /runs/7", run)
		f.Always("GET /status", after)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "apply", "--follow", "7")
		const want = "\nAn index may be wrong.\nNext: ramctrl upgrade acknowledge.\n\n" +
			"A standby is old.\nNext: ramctrl upgrade finalize.\n"
		if got.Code != 0 || strings.HasSuffix(got.Stdout, want) != isReported {
			t.Errorf("%s: %+v", kind, got)
		}
	}
}
