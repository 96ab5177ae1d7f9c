package status_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
	"github.com/ramhq/ram/spec"
)

func TestAProblemIsOpenUntilItEnds(t *testing.T) {
	job := &state.Job{Kind: state.JobBackup, Schedule: "nightly"}
	failed := state.Operation{ID: 1, Job: job, Outcome: state.OutcomeFailed}
	sync := func(severity state.Severity) state.Event {
		return state.Event{Kind: state.EventSync, Topic: state.TopicSyncQuorum, Severity: severity}
	}
	down := state.Event{Kind: state.EventNode, Topic: state.TopicRamd, Severity: state.Warning, Node: "b", Message: "node b does not respond"}
	for name, c := range map[string]struct {
		event      state.Event
		begin, end func(*state.Record)
	}{
		"a node is reachable again": {event: down, end: func(r *state.Record) {
			r.Events = append(r.Events, state.Event{Kind: state.EventNode, Topic: state.TopicRamd, Severity: state.Info, Node: "b"})
		}},
		"a node leaves": {event: down, end: func(r *state.Record) { delete(r.Members, "b") }},
		"the archive is removed": {
			event: state.Event{Kind: state.EventArchive, Topic: state.TopicArchive, Severity: state.Warning, Node: "a"},
			begin: func(r *state.Record) { r.Spec.Archive = &spec.Archive{} }, end: func(r *state.Record) { r.Spec.Archive = nil },
		},
		"writes no longer wait": {event: sync(state.Failure), end: func(r *state.Record) {
			r.Events = append(r.Events, state.Event{Kind: state.EventSync, Topic: state.TopicSyncQuorum, Severity: state.Info, Reason: state.EnoughStandbys})
		}},
		"the sync set is complete again": {
			event: sync(state.Warning),
			begin: func(r *state.Record) { r.Sync.Current.K = 0 }, end: func(r *state.Record) { r.Sync.Current.K = 1 },
		},
		"a failover completes": {
			event: state.Event{Kind: state.EventFailover, Severity: state.Warning},
			begin: func(r *state.Record) { r.Failover = &state.Failover{Kind: state.KindFailover} },
			end:   func(r *state.Record) { r.Failover = nil },
		},
		"a scheduled backup succeeds": {
			event: failed.JobEndEvent(),
			begin: func(r *state.Record) {
				r.Spec.Backups, r.Operations = []spec.Backup{{Name: "nightly"}}, []state.Operation{failed}
			},
			end: func(r *state.Record) {
				r.Operations = append(r.Operations, state.Operation{Job: job, Outcome: state.OutcomeDone})
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			rec := reconciletest.ConvergedWorld(t, "a b c").Record
			rec.Events = []state.Event{c.event}
			if c.begin != nil {
				c.begin(rec)
			}
			if open := status.OpenProblems(rec); len(open) != 1 || open[0] != c.event {
				t.Errorf("during the problem: %+v", open)
			}
			c.end(rec)
			if open := status.OpenProblems(rec); len(open) > 0 {
				t.Errorf("afterwards: %+v", open)
			}
		})
	}
}
