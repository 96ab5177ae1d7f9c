package converged

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// propose encodes a command against one state and applies the entry to another, as a leader and a follower do.
func propose(t *testing.T, leader, follower *state.Record, cmd state.Command) *state.Record {
	t.Helper()
	entry, err := state.EncodeEntry(leader, cmd)
	if err != nil {
		t.Fatal(err)
	}
	next, err := state.ApplyEntry(follower, entry)
	if err != nil {
		t.Fatalf("%v: %s", err, entry)
	}
	return next
}

func bootstrapped(t *testing.T) *state.Record {
	t.Helper()
	none := &state.Record{}
	return propose(t, none, none, state.Command{Bootstrap: &state.Bootstrap{
		Cluster: "test", Members: []state.Member{{Name: "a", Incarnation: "1"}, {Name: "b", Incarnation: "1"}},
	}})
}

func event(message string) state.Command {
	return state.Command{At: time.Date(2026, 11, 22, 1, 2, 3, 0, time.UTC), By: "a", Progress: &state.Progress{
		Events: []state.Event{{Kind: state.EventNode, Severity: state.Info, Message: message}},
	}}
}

// A follower of another version may have different messages or rules. Its state must be identical anyway.
func TestFollowersApplyTheLeadersResult(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	leader := w.Record
	if leader.Format != state.RecordFormat {
		t.Fatalf("the cluster state has format %d", leader.Format)
	}
	entry, err := state.EncodeEntry(leader, event("seen by the leader"))
	if err != nil {
		t.Fatal(err)
	}
	other := []byte(strings.Replace(string(entry), "seen by the leader", "another text", 1))
	next, err := state.ApplyEntry(leader, other)
	if err != nil {
		t.Fatal(err)
	}
	if got := next.Events[len(next.Events)-1].Message; got != "another text" {
		t.Errorf("the event is %q, which is not the text in the entry", got)
	}
}

func TestAnEntryAppliesOnlyToItsBaseState(t *testing.T) {
	rec := bootstrapped(t)
	first, err := state.EncodeEntry(rec, event("first"))
	if err != nil {
		t.Fatal(err)
	}
	next := propose(t, rec, rec, event("second"))
	again, err := state.ApplyEntry(next, first)
	if !errors.Is(err, state.ErrSuperseded) {
		t.Errorf("got %v, want ErrSuperseded", err)
	}
	if again != next {
		t.Error("a rejected entry changed the cluster state")
	}
}

func TestEntriesOfOtherFormatsAreNotApplied(t *testing.T) {
	rec := bootstrapped(t)
	for _, entry := range []string{
		`{"format":99}`,
		`{"format":5}`,
		`{"format":6,"base":1,"invented":1}`,
		`{"format":6,"base":1,"changes":{"invented":1}}`,
		`{"format":6,"base":1,"changes":{"fields":{"invented":{"value":1}}}}`,
		`{"format":6,"base":1,"changes":{"fields":{"pause":{"value":{"invented":true}}}}}`,
	} {
		if next, err := state.ApplyEntry(rec, []byte(entry)); !errors.Is(err, state.ErrUnknownFormat) || next != rec {
			t.Errorf("%s: got %v, want ErrUnknownFormat and an unchanged state", entry, err)
		}
	}
	if _, err := state.ApplyEntry(rec, []byte(`{`)); err == nil || errors.Is(err, state.ErrUnknownFormat) {
		t.Errorf("an incomplete entry: %v", err)
	}
}

func TestFrequentJobsDisplaceNoOtherKindAndKeepEntriesSmall(t *testing.T) {
	rec, at := bootstrapped(t), time.Date(2026, 11, 22, 1, 2, 3, 0, time.UTC)
	begin := func(kind state.JobKind) state.Command {
		at = at.Add(time.Hour)
		return state.Command{At: at, BeginJob: &state.BeginJob{Job: state.Job{Kind: kind, Node: "a"}}}
	}
	run := func(kind state.JobKind) {
		rec = propose(t, rec, rec, begin(kind))
		rec = propose(t, rec, rec, state.Command{At: at, EndJob: &state.EndJob{ID: rec.LastOperation, Outcome: state.OutcomeDone}})
	}
	run(state.JobBackup)
	for range 99 {
		run(state.JobRestorePoint)
	}
	if ops := rec.Operations; len(ops) != 52 || ops[0].ID != 1 || ops[1].ID != 50 || ops[51].ID != 100 {
		t.Errorf("%d operations, beginning with %+v", len(ops), ops[:2])
	}
	if entry, err := state.EncodeEntry(rec, begin(state.JobRestorePoint)); err != nil || len(entry) > 2000 {
		t.Errorf("the entry has %d bytes: %v", len(entry), err)
	}
}
