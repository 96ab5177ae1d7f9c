package planner_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// holder is a state of the cluster, or the phases of one kind of operation that have the same locks.
type holder struct {
	name  string
	locks state.Locks
	rec   *state.Record
	owner state.OperationKind
}

func unlockedRecord() *state.Record {
	return &state.Record{
		Format: state.RecordFormat, Spec: &spec.Cluster{}, Primary: "a", Members: map[string]state.Member{"a": {}, "b": {}},
	}
}

func lockHolders(t *testing.T) []holder {
	paused, failingOver, released := unlockedRecord(), unlockedRecord(), unlockedRecord()
	paused.Pause, failingOver.Failover, released.Spec.ReleaseTo = &state.Pause{}, &state.Failover{OldPrimary: "a"}, "plain"
	rebuilding := unlockedRecord()
	rebuilding.Requests = map[string]state.Request{"b": {Reinit: true, Restore: &state.RestoreSource{}}}
	holders := []holder{
		{name: state.Paused.Name, locks: state.Paused.Locks, rec: paused},
		{name: state.FailingOver.Name, locks: state.FailingOver.Locks, rec: failingOver},
		{name: state.Released.Name, locks: state.Released.Locks, rec: released, owner: state.Released.Owner},
		{name: state.Rebuilding.Name, locks: state.Rebuilding.Locks, rec: rebuilding},
	}
	add := func(name string, owner state.OperationKind, start state.Command) {
		rec, err := state.Transition(unlockedRecord(), start)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		holders = append(holders, holder{name, rec.Operations[0].Phase.Locks, rec, owner})
	}
	for _, kind := range planner.OperationKinds {
		first := len(holders)
		for _, phase := range kind.Phases {
			if i := slices.IndexFunc(holders[first:], func(h holder) bool { return h.locks == phase.Locks }); i >= 0 {
				holders[first+i].name += ", " + phase.Name
			} else if phase.Locks != (state.Locks{}) {
				add(fmt.Sprintf("%s: %s", kind.Name, phase.Name), kind.Name, startIn(kind.Name, phase))
			}
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(state.JobPhases)) {
		job := state.Job{Kind: kind, Node: "a", Extraction: &state.Extraction{}}
		add(string(kind), "", state.Command{BeginJob: &state.BeginJob{Job: job}})
	}
	return holders
}

func startIn(kind state.OperationKind, phase state.Phase) state.Command {
	return state.Command{Operate: &state.StateChange{Operation: &state.OperationUpdate{Kind: kind, Phase: phase}}}
}

// lockedOut reports whether Transition rejects a command because of a lock. Any other error fails the test.
func lockedOut(t *testing.T, rec *state.Record, cmd state.Command) bool {
	t.Helper()
	_, err := state.Transition(rec, cmd)
	_, conflict := errors.AsType[*state.Conflict](err)
	if err != nil && !conflict {
		t.Fatal(err)
	}
	return conflict
}

func TestTransitionEnforcesTheLocksOfEveryRequest(t *testing.T) {
	commands := map[state.Claim]state.Command{
		state.ToChange:      {BeginStep: &state.BeginStep{}},
		state.ToFailOver:    {BeginFailover: &state.BeginFailover{Failover: state.Failover{OldPrimary: "a", Phase: state.PhaseChoose}}},
		state.ToOperate:     startIn("other", state.Phase{Name: "open"}),
		state.ToStartJob:    {BeginJob: &state.BeginJob{Job: state.Job{Node: "a"}}},
		state.ToScheduleJob: {BeginJob: &state.BeginJob{Job: state.Job{Node: "a", Schedule: "nightly"}}},
		state.ToPause:       {Pause: &state.SetPause{Paused: true}},
		state.ToRelease:     {AcceptSpec: &state.AcceptSpec{Spec: &spec.Cluster{ReleaseTo: "plain"}}},
	}
	repeats := map[string]state.Claim{state.Paused.Name: state.ToPause, state.Released.Name: state.ToRelease}
	for _, h := range lockHolders(t) {
		for claim, cmd := range commands {
			want := h.locks.Excludes(claim) && repeats[h.name] != claim // a repeated request changes nothing
			if got := lockedOut(t, h.rec, cmd); got != want {
				t.Errorf("%q during %q: rejected = %t, want %t", claim.Name, h.name, got, want)
			}
		}
	}
}

func TestAPhaseIsEnteredOnlyWithItsLocks(t *testing.T) {
	holders := lockHolders(t)
	for _, h := range holders {
		rec := *h.rec
		rec.Operations = append(slices.Clone(rec.Operations), state.Operation{ID: 9, Kind: "other"})
		for _, next := range holders {
			enter := state.OperationUpdate{ID: 9, Phase: state.Phase{Name: "next", Locks: next.locks}}
			got := lockedOut(t, &rec, state.Command{Operate: &state.StateChange{Operation: &enter}})
			if want := h.locks.Excludes(state.Claim{Locks: next.locks}); got != want {
				t.Errorf("the locks of %q during %q: rejected = %t, want %t", next.name, h.name, got, want)
			}
		}
	}
}

func TestWhichJobsRunTogether(t *testing.T) {
	kinds := []state.JobKind{
		state.JobBackup, state.JobVerify, state.JobKeep, state.JobPrune, state.JobExtract, state.JobRestorePoint,
	}
	// Rows and columns are in the order of kinds. Two jobs conflict if they have the same repository (r), the same node
	// (n), either of them (x), or never (-). The verifications have the same backup, which is not the one that is pruned.
	conflicts := []string{
		"x-rr--",
		"-x--n-",
		"r-rr--",
		"r-rrr-",
		"-n-rn-",
		"------",
	}
	scopes := map[state.Scope]string{
		{Repository: "main", Node: "a"}: "rnx", {Repository: "main", Node: "b"}: "rx",
		{Repository: "other", Node: "a"}: "nx", {Repository: "other", Node: "b"}: "",
	}
	begin := func(kind state.JobKind, s state.Scope) state.Command {
		return state.Command{BeginJob: &state.BeginJob{Job: state.Job{
			Kind: kind, Repository: s.Repository, Node: s.Node, Extraction: &state.Extraction{},
		}}}
	}
	for i, first := range kinds {
		running := reconciletest.Apply(t, unlockedRecord(), begin(first, state.Scope{Repository: "main", Node: "a"}))
		cancel := state.StateChange{Operation: running.Operations[0].CancelJob("ann")}
		stopping := reconciletest.Apply(t, running, state.Command{Operate: &cancel})
		for j, second := range kinds {
			for scope, applies := range scopes {
				want, cmd := strings.Contains(applies, conflicts[i][j:j+1]), begin(second, scope)
				if lockedOut(t, running, cmd) != want || lockedOut(t, stopping, cmd) != want {
					t.Errorf("%s in %v during %s: want rejected = %t", second, scope, first, want)
				}
			}
		}
	}
}

func TestAVerificationProtectsOnlyItsBackup(t *testing.T) {
	begin := func(job state.Job) state.Command { return state.Command{BeginJob: &state.BeginJob{Job: job}} }
	verify := begin(state.Job{Kind: state.JobVerify, Repository: "main", Node: "a", Backup: "v"})
	for _, tc := range []struct {
		job       state.Job
		conflicts bool
	}{
		{state.Job{Kind: state.JobPrune, Repository: "main", Delete: []string{"u", "v"}}, true},
		{state.Job{Kind: state.JobPrune, Repository: "main", Standalone: []string{"v"}}, true},
		{state.Job{Kind: state.JobPrune, Repository: "main", Delete: []string{"u"}, Standalone: []string{"w"}}, false},
		{state.Job{Kind: state.JobPrune, Repository: "other", Delete: []string{"v"}}, false},
		{state.Job{Kind: state.JobVerify, Repository: "main", Backup: "v"}, true},
		{state.Job{Kind: state.JobVerify, Repository: "main", Backup: "w"}, false},
		{state.Job{Kind: state.JobKeep, Repository: "main", Backup: "v"}, false},
	} {
		tc.job.Node = "b"
		other := begin(tc.job)
		for _, order := range [][2]state.Command{{verify, other}, {other, verify}} {
			if got := lockedOut(t, reconciletest.Apply(t, unlockedRecord(), order[0]), order[1]); got != tc.conflicts {
				t.Errorf("%+v during %+v: rejected = %t", order[1].BeginJob.Job, order[0].BeginJob.Job, got)
			}
		}
	}
}

func TestARebuildFromABackupAndPruningExcludeEachOther(t *testing.T) {
	reinit := func(source *state.RestoreSource) state.Command {
		return state.Command{RequestAction: &state.RequestAction{Trigger: state.TriggerReinit, Nodes: []string{"b"}, Restore: source}}
	}
	prune := func(repository string) state.Command {
		return state.Command{BeginJob: &state.BeginJob{Job: state.Job{Kind: state.JobPrune, Repository: repository, Node: "a"}}}
	}
	idle, source := unlockedRecord(), &state.RestoreSource{Repository: "main"}
	idle.Spec = &spec.Cluster{Nodes: []spec.Node{spec.NewNode("b", 2)}, Archive: &spec.Archive{Repository: "wal"}}
	assigned := func(data state.Data) *state.Record {
		rec := *idle
		rec.Assignments = map[string]state.Assignment{"b": {Duty: state.Follow{}.Duty(), Data: data}}
		return &rec
	}
	fetching := assigned(state.Data{State: state.DataCatchingUp, Source: state.RestoreFrom(source)})
	for _, repository := range []string{"main", "wal", "other"} {
		for name, stage := range map[string]struct {
			rec    *state.Record
			locked string
		}{
			"requested":           {reconciletest.Apply(t, idle, reinit(source)), "main wal"},
			"fetching":            {fetching, "main wal"},
			"replaying":           {assigned(state.Data{State: state.DataCatchingUp}), "wal"},
			"caught up":           {assigned(state.Data{}), ""},
			"replaced by a clone": {reconciletest.Apply(t, fetching, reinit(nil)), ""},
		} {
			if got := lockedOut(t, stage.rec, prune(repository)); got != strings.Contains(stage.locked, repository) {
				t.Errorf("%s: pruning %s is rejected = %t", name, repository, got)
			}
		}
		if got := lockedOut(t, reconciletest.Apply(t, idle, prune(repository)), reinit(source)); got != (repository != "other") {
			t.Errorf("a rebuild while %s is pruned: rejected = %t", repository, got)
		}
	}
}

// The document has the result for every pair, so a change of any rule must be reviewed there.
func TestLockTableIsUpToDate(t *testing.T) {
	const file, begin, end = "../DESIGN.md", "<!-- begin locks -->\n", "<!-- end locks -->"
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(page), begin)
	have, after, found := strings.Cut(rest, end)
	if !found {
		t.Fatalf("%s has no lock table", file)
	}
	want := lockTables(lockHolders(t))
	if *update {
		if err := os.WriteFile(file, []byte(before+begin+want+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if diff := cmp.Diff(have, want); diff != "" {
		t.Errorf("run make golden (-document +code):\n%s", diff)
	}
}

func lockTables(holders []holder) string {
	var out strings.Builder
	out.WriteString("| Request | Exclusive | Shared |\n|---|---|---|\n")
	for _, c := range state.RequestClaims {
		fmt.Fprintf(&out, "| %s | %s | %s |\n", c.Name, c.Locks.Exclusive, c.Locks.Shared)
	}
	out.WriteString("\n| | Holder | Exclusive | Shared | Excludes the requests | Conflicts with |\n|---|---|---|---|---|---|\n")
	for i, h := range holders {
		var requests, rows []string
		for _, c := range state.RequestClaims {
			if !h.rec.Admits(c) {
				requests = append(requests, c.Name)
			}
		}
		for j, other := range holders {
			if !h.rec.Admits(state.Claim{Locks: other.locks, Owner: other.owner}) {
				rows = append(rows, fmt.Sprint(j+1))
			}
		}
		fmt.Fprintf(&out, "| %d | %s | %s | %s | %s | %s |\n", i+1, h.name, h.locks.Exclusive, h.locks.Shared,
			strings.Join(requests, ", "), strings.Join(rows, ", "))
	}
	return out.String()
}
