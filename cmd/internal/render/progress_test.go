package render

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

func cloning(done pg.Bytes, current state.StepState) api.RunResponse {
	return api.RunResponse{
		Run: state.Run{ID: 7, Steps: []state.RunStep{
			{ID: "clone/b", From: "a", Kind: state.StepClone, Node: "b", Summary: "clone b from a", State: current},
			{ID: "sync/a", Kind: state.StepSync, Node: "a", Summary: "commits wait for any 1 of b", State: state.StepPending},
			{ID: "join/d", Kind: state.StepJoin, Node: "d", Summary: "node d joins the cluster", State: state.StepPending},
		}},
		Elapsed:     9 * time.Second,
		StepElapsed: []time.Duration{8 * time.Second, 0, 0},
		Activities:  map[string]state.Activity{"b": {Step: state.StepClone, Done: done, Total: 1229 * pg.MB}},
		Waits:       map[string]string{"join/d": "ramd start --node d on 10.0.0.14"},
	}
}

func TestProgressInALog(t *testing.T) {
	var out bytes.Buffer
	p := NewProgress(&out, ProgressConfig{Every: 10 * time.Second})
	now := time.Unix(0, 0)
	for i := range 25 {
		p.Update(now.Add(time.Duration(i)*time.Second), Run(cloning(pg.Bytes(i)*50*pg.MB, state.StepRunning)))
	}
	p.Lost(now, errors.New("there is no leader"))
	p.Lost(now, errors.New("there is no leader"))
	failing := cloning(0, state.StepRunning)
	failing.Problems = map[string]state.Problem{"b": {Text: "disk full", Attempts: 2}}
	failing.Blocked = []planner.Blocker{{Node: "b", Reason: "node b: disk full"}}
	p.Update(now, Run(failing))
	p.Update(now.Add(3*time.Second), Run(failing))
	p.Update(now.Add(4*time.Second), Run(failing))
	done := cloning(0, state.StepDone)
	done.Run.Steps[1].State = state.StepDropped
	p.Update(now, Run(done))
	p.End()
	want := `  wait  node d joins the cluster: waits for ramd start --node d on 10.0.0.14
  ...   clone b from a, 500 MB of 1.2 GB [8.0s]
  ...   clone b from a, 1000 MB of 1.2 GB [8.0s]
  the cluster is not responding, retrying: there is no leader
  the cluster is responding again
  !     node b: disk full
  done  clone b from a [8.0s]
  skip  commits wait for any 1 of b (no longer needed)
`
	if diff := cmp.Diff(want, out.String()); diff != "" {
		t.Error(diff)
	}
}

func TestLogHasOneLinePerStep(t *testing.T) {
	var out bytes.Buffer
	p := NewProgress(&out, ProgressConfig{Every: 10 * time.Second})
	planned := state.RunStep{ID: "configure/b", Kind: state.StepConfigure, Summary: "configure b"}
	added := state.RunStep{ID: "restart/b", Kind: state.StepRestart, Summary: "restart b", Reason: "port changes", Added: true}
	now := time.Unix(0, 0)
	update := func(waits string, states ...state.StepState) {
		steps := []state.RunStep{planned, added}[:len(states)]
		for i := range steps {
			steps[i].State = states[i]
		}
		now = now.Add(time.Second)
		p.Update(now, Run(api.RunResponse{Run: state.Run{Steps: steps}, Waits: map[string]string{planned.ID: waits}}))
	}
	update("", state.StepRunning)
	update("another step", state.StepRunning)
	update("", state.StepRunning)
	update("", state.StepDone, state.StepRunning)
	update("", state.StepRunning, state.StepDone)
	update("", state.StepDone, state.StepDone)
	want := `  done  configure b [0.0s]
  done  restart b [0.0s]  # added to the plan: port changes
  done  configure b [0.0s]  # repeated, because it became necessary again
`
	if diff := cmp.Diff(want, out.String()); diff != "" {
		t.Error(diff)
	}
}

func TestProgressOnATerminal(t *testing.T) {
	var out bytes.Buffer
	width := 58
	p := NewProgress(&out, ProgressConfig{Live: true, Size: func() (int, int) { return width, 24 }})
	p.Update(time.Unix(0, 0), Run(cloning(412*pg.MB, state.StepRunning)))
	first := `  ...   clone b from a, 412 MB of 1.2 GB [8.0s]
  wait  node d joins the cluster: waits for ramd start -…
  run 7: 0 of 3 steps [9.0s]
`
	if diff := cmp.Diff(first, out.String()); diff != "" {
		t.Error(diff)
	}
	out.Reset()
	p.Update(time.Unix(1, 0), Run(cloning(0, state.StepDone)))
	second := "\x1b[3A\x1b[J" + `  done  clone b from a [8.0s]
  wait  node d joins the cluster: waits for ramd start -…
  run 7: 1 of 3 steps [9.0s]
`
	if diff := cmp.Diff(second, out.String()); diff != "" {
		t.Error(diff)
	}
	out.Reset()
	width = 80
	p.Lost(time.Unix(2, 0), errors.New("no leader"))
	p.End()
	if diff := cmp.Diff("\x1b[2A\x1b[J  the cluster is not responding, retrying: no leader [0.0s]\n\x1b[1A\x1b[J", out.String()); diff != "" {
		t.Error(diff)
	}
}

func TestProgressStaysWithinTheTerminal(t *testing.T) {
	resp := api.RunResponse{Run: state.Run{ID: 1}}
	for i := range 100 {
		node := fmt.Sprintf("n%d", i)
		resp.Run.Steps = append(resp.Run.Steps, state.RunStep{ID: "clone/" + node, Kind: state.StepClone, Node: node, State: state.StepRunning})
	}
	var out bytes.Buffer
	p := NewProgress(&out, ProgressConfig{Live: true, Size: func() (int, int) { return 80, 10 }})
	p.Update(time.Unix(0, 0), Run(resp))
	if lines := strings.Count(out.String(), "\n"); lines > 9 || !strings.Contains(out.String(), "and 94 more") {
		t.Errorf("%d lines:\n%s", lines, out.String())
	}
}
