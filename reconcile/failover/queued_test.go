package failover_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestWorkQueuedForAStandbyIsCanceledByItsPromotion(t *testing.T) {
	for _, rule := range []struct {
		name     string
		trigger  state.Trigger
		nodes    []string
		assigned bool // the restart is in the assignment already
		// canceled is the step that the run reports as incomplete, and left is the request that remains.
		canceled string
		left     state.Request
	}{
		{"a requested restart", state.TriggerRestart, []string{"b"}, false, "restart/b", state.Request{}},
		{"an assigned restart", state.TriggerRestart, []string{"b"}, true, "restart/b", state.Request{}},
		{"a requested clone", state.TriggerReinit, []string{"b"}, false, "clone/b", state.Request{}},
		{"unless the primary was to restart too", state.TriggerRestart, []string{"a", "b"}, true, "", state.Request{Restart: true}},
	} {
		t.Run(rule.name, func(t *testing.T) {
			s := newCluster(t, "a b c", "c lsn 0/10", "a")
			s.rec = reconciletest.Apply(t, s.rec, state.Command{RequestAction: &state.RequestAction{Trigger: rule.trigger, Nodes: rule.nodes}})
			if rule.assigned {
				restart := reconciletest.WithRestart(s.rec, "b").Assignments["b"]
				s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginStep: &state.BeginStep{
					Change: state.StateChange{Revision: s.rec.Revision, Assignments: []state.Assignment{restart}},
				}})
			}
			s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: failover.BeginRequested(s.rec, state.KindFailover, "b", failover.Consent{})})
			s.runAgents()
			if line := s.next(); !strings.HasPrefix(line, "choose b") {
				t.Fatal(line)
			}
			if restart, started := s.rec.Assignments["b"].Restart, s.obs.Nodes["b"].Report.StartedSerial; restart > started {
				t.Errorf("the new primary is restarted: serial %d, started for %d", restart, started)
			}
			canceled := ""
			for _, step := range s.rec.Run.Steps {
				if step.Incomplete != "" {
					canceled += step.ID
				}
			}
			if left := s.rec.Requests["b"]; left != rule.left || canceled != rule.canceled {
				t.Errorf("requested: %+v, canceled: %q", left, canceled)
			}
		})
	}
}

// The agent of a primary would otherwise restore that backup if it lost its data before the promotion.
func TestAChosenStandbyIsNoLongerAssignedABackup(t *testing.T) {
	s := newCluster(t, "a b c", "c lsn 0/10", "a")
	rebuilt := s.rec.Assignments["b"]
	rebuilt.Serial++
	rebuilt.Data.Source = state.RestoreFrom(&state.RestoreSource{Repository: "main", Backup: "x"})
	s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginStep: &state.BeginStep{
		Change: state.StateChange{Revision: s.rec.Revision, Assignments: []state.Assignment{rebuilt}},
	}})
	begin := failover.BeginRequested(s.rec, state.KindFailover, "b", failover.Consent{})
	s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: begin})
	s.runAgents()
	if line := s.next(); !strings.HasPrefix(line, "choose b") {
		t.Fatal(line)
	}
	if source := s.rec.Assignments["b"].Restore(); source != nil {
		t.Errorf("the new primary is assigned backup %s", source.Backup)
	}
}
