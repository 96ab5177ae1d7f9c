package agent_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/state"
)

func TestAnUnknownAssignmentIsRejectedUntilAValidOneFollows(t *testing.T) {
	for want, change := range map[string]func(*state.Assignment){
		"unknown duty":        func(a *state.Assignment) { a.Duty = state.Duty{Kind: "later"} },
		"unknown task":        func(a *state.Assignment) { a.Task.Kind = "later" },
		"unknown origin":      func(a *state.Assignment) { a.Data.Origin.Kind = "later" },
		"unknown data state":  func(a *state.Assignment) { a.Data.State = "later" },
		"unknown data source": func(a *state.Assignment) { a.Data.Source.Kind = "later" },
		"unknown TLS phase":   func(a *state.Assignment) { a.TLS = state.TLSRequired + 1 },
		"unknown upgrade stage": func(a *state.Assignment) {
			a.Task = state.Task{Kind: state.TaskUpgrade, Upgrade: &state.UpgradeTask{Stage: "later"}}
		},
	} {
		t.Run(want, func(t *testing.T) {
			h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
			run(t, h, l, func(a *agent.Agent) {
				wait(time.Minute)
				before, unknown := len(h.actions()), standby(3)
				change(&unknown)
				l.instruct(agent.Instructions{Assignment: unknown})
				wait(time.Minute)
				a.Assign(agent.Instructions{Assignment: standby(2)}) // a delayed push
				h.mu.Lock()
				h.state.Server = pg.Server{State: pg.ServerStopped} // the replaced assignment would start it
				h.mu.Unlock()
				wait(time.Minute)
				if got := h.actions()[before:]; len(got) > 0 {
					t.Errorf("the agent executed %v", got)
				}
				if r := l.lastReport(); r.ReceivedSerial() != 1 || r.Problem == nil || !strings.Contains(r.Problem.Text, want) {
					t.Errorf("the agent reports serial %d and the problem %+v", r.ReceivedSerial(), r.Problem)
				}
				l.instruct(agent.Instructions{Assignment: standby(4)})
				wait(time.Minute)
				if r := l.lastReport(); r.AppliedSerial != 4 || r.Problem != nil {
					t.Errorf("a valid assignment was not applied: %+v", r)
				}
			})
		})
	}
}

// These voters renew any lease, like those that have yet to apply a term.
func TestAPrimaryThatRejectsAnAssignmentRenewsOnlyAGrantedLease(t *testing.T) {
	unknownTask, unknownDuty := primary(2), primary(2)
	unknownTask.Task.Kind, unknownDuty.Duty = "later", state.Duty{Kind: "later"}
	deposed := unknownDuty
	deposed.Term++
	for _, test := range []struct {
		name        string
		first, next state.Assignment
		renews      bool
	}{
		{"an unknown task", primary(1), unknownTask, true},
		{"an unknown task after a restart of ramd", state.Assignment{}, unknownTask, true},
		{"an unknown duty in its term", primary(1), unknownDuty, true},
		{"an unknown duty in a later term", primary(1), deposed, false},
		{"an unknown duty after a restart of ramd", state.Assignment{}, unknownDuty, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			h, l := newHost(), &leader{reply: agent.Instructions{Assignment: test.first}}
			h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1}
			h.state.Server = pg.Server{State: pg.ServerRunning, Guarded: true, PID: 100}
			run(t, h, l, func(*agent.Agent) {
				wait(time.Minute)
				l.instruct(agent.Instructions{Assignment: test.next})
				wait(time.Minute)
				h.mu.Lock()
				defer h.mu.Unlock()
				if renews := h.leaseEnd.After(time.Now()); renews != test.renews {
					t.Errorf("the server has a lease: %t, want %t", renews, test.renews)
				}
			})
		})
	}
}
