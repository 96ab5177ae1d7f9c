package gitsync_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// cluster is a simulated cluster that follows a branch. The test drives the leader's loop.
type cluster struct {
	*testing.T
	w       *sim.World
	now     time.Time
	commits int
	head    gitsync.Candidate
	level   string // require_approval_for of the next commits
	// startFails makes the dry run on b fail. plans counts the plans that were computed for commits.
	startFails bool
	plans      int
}

// newCluster returns a cluster that is synced with commit 1, whose spec is text in the notation of package sim.
func newCluster(t *testing.T, text, level string) *cluster {
	s := &cluster{T: t, w: reconciletest.ConvergedWorld(t, text), now: time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC), level: level}
	s.apply(text)
	s.want(gitsync.OutOfSync, 0, "no commit has been fetched")
	s.push(text)
	s.settle()
	s.want(gitsync.Synced, 1, "")
	return s
}

func id(n int) string { return strings.Repeat(fmt.Sprint(n), 40) }

func (s *cluster) spec(text string) *spec.Cluster {
	c := reconciletest.MustSpec(s, text)
	c.Source = new(spec.NewSource())
	c.Source.URL, c.Source.RequireApprovalFor = "file:///specs.git", s.level
	return c
}

// apply simulates ramctrl apply.
func (s *cluster) apply(text string) {
	s.Helper()
	if err := s.w.Accept(s.spec(text)); err != nil {
		s.Fatal(err)
	}
}

func (s *cluster) propose(u *state.UpdateSource) {
	s.Helper()
	if u == nil {
		return
	}
	if err := s.w.Propose(state.Command{By: "leader", UpdateSource: u}); err != nil {
		s.Fatal(err)
	}
}

// push makes the next commit the head, and fetches it.
func (s *cluster) push(text string, edits ...func(*gitsync.Candidate)) {
	s.Helper()
	s.commits++
	s.head = gitsync.Candidate{Commit: state.Commit{ID: id(s.commits), Author: "Ann", Subject: "change"}, Spec: s.spec(text)}
	for _, edit := range edits {
		edit(&s.head)
	}
	s.fetch()
}

func rewritten(c *gitsync.Candidate) { c.Rewritten = true }

func (s *cluster) decide() *state.UpdateSource {
	s.head.Base = s.w.Record.Source.Applied.ID
	return gitsync.Decide(s.w.Record, s.head, func(c *spec.Cluster, _ approval.Stage) planner.Plan {
		s.plans++
		plan := planner.Diff(c, s.w.Record, s.w.Observed())
		if s.startFails {
			return planner.Reject(plan, map[string]string{"b": "PostgreSQL would not start"})
		}
		return plan
	}, s.now)
}

// fetch processes the head, and checks that doing so again changes nothing.
func (s *cluster) fetch() {
	s.Helper()
	s.propose(s.decide())
	if again := s.decide(); again != nil {
		s.Fatalf("the same head causes a second update: %+v", again)
	}
}

func (s *cluster) track(observation string) {
	s.Helper()
	s.propose(gitsync.Track(s.w.Record, reconciletest.Observe(s, s.w, observation), s.now))
}

func (s *cluster) settle() {
	s.Helper()
	if err := s.w.Converge(400); err != nil {
		s.Fatal(err)
	}
	s.track("")
}

func (s *cluster) approve(commit int) {
	s.Helper()
	u, err := gitsync.Approve(s.w.Record, id(commit)[:7], nil, "admin")
	if err != nil {
		s.Fatal(err)
	}
	s.propose(u)
}

func (s *cluster) plan() planner.Plan {
	return planner.Diff(s.w.Record.Spec, s.w.Record, s.w.Observed())
}

// want checks the state, the number of the applied commit, and a part of the reason.
func (s *cluster) want(want gitsync.State, applied int, reason string) {
	s.Helper()
	got := gitsync.StatusOf(s.w.Record, s.w.Record.Spec.Source, s.plan(), s.now)
	if got.State != want || applied > 0 && got.Commit != id(applied) || !strings.Contains(got.Reason, reason) {
		s.Fatalf("got %s at %.7s (%s), want %s at %.7s (%s)", got.State, got.Commit, got.Reason, want, id(applied), reason)
	}
}

// wantCommit checks the outcome of a commit of a linear history.
func (s *cluster) wantCommit(commit int, want state.CommitState) {
	s.Helper()
	src := s.w.Record.Source
	in := gitsync.Ancestry{OfApplied: id(commit) <= src.Applied.ID, OfHead: id(commit) <= src.Head.ID}
	if got := gitsync.CommitStatusOf(s.w.Record, id(commit), in, s.plan(), s.now); got.State != want {
		s.Fatalf("commit %d is %s (%s), want %s", commit, got.State, got.Reason, want)
	}
}

func (s *cluster) wantWorkMem(want string) {
	s.Helper()
	if got := s.w.Record.Spec.Postgres.Parameters["work_mem"]; got != want {
		s.Fatalf("work_mem is %q, want %q", got, want)
	}
}

func TestACommitBecomesARevision(t *testing.T) {
	s := newCluster(t, "a b c", spec.ApproveDestructive)
	s.wantCommit(2, state.CommitPending)
	s.push("a b c; max_connections=200")
	s.want(gitsync.OutOfSync, 2, "being rolled out")
	s.track("")
	s.wantCommit(2, state.CommitPending)
	s.settle()
	s.want(gitsync.Synced, 2, "")
	s.wantCommit(1, state.CommitSuccess)
	s.wantCommit(2, state.CommitSuccess)
	revision := s.w.Record.History[len(s.w.Record.History)-1]
	if revision.Origin == nil || revision.Origin.Commit != s.head.Commit {
		t.Errorf("the revision has the origin %+v", revision.Origin)
	}

	s.push("a b c; max_connections=200") // a commit for another cluster of the repository
	s.want(gitsync.Synced, 3, "")
	if s.w.Record.Revision != revision.Number {
		t.Error("a commit that does not change the spec created a revision")
	}
}

func TestRejectedCommitsChangeNothing(t *testing.T) {
	for reason, edit := range map[string]func(*gitsync.Candidate){
		"not signed":          func(c *gitsync.Candidate) { c.Invalid, c.Spec = "not signed", nil },
		`for cluster "other"`: func(c *gitsync.Candidate) { c.Spec.Name = "other" },
		"no source block":     func(c *gitsync.Candidate) { c.Spec.Source = nil },
		"cannot be removed":   func(c *gitsync.Candidate) { c.Spec.Nodes = c.Spec.Nodes[1:] },
	} {
		t.Run(reason, func(t *testing.T) {
			s := newCluster(t, "a b c", spec.ApproveDestructive)
			s.push("a b c; work_mem=8MB", edit)
			s.want(gitsync.Failed, 1, reason)
			s.wantWorkMem("")
			s.wantCommit(2, state.CommitFailure)
			s.wantCommit(1, state.CommitSuccess)
			s.push("a b c")
			s.want(gitsync.Synced, 3, "")
			s.wantCommit(2, state.CommitFailure)
		})
	}
}

func TestEffectsThatNeedApproval(t *testing.T) {
	const base = "a b c; slot=cdc"
	for _, c := range []struct{ level, next, effect string }{
		{spec.ApproveDestructive, base + "; max_connections=200", ""},
		{spec.ApproveDestructive, "a b c", "destroys replication slot cdc"},
		{spec.ApproveDestructive, "a b; slot=cdc", "destroys the data on node c"},
		{spec.ApproveDestructive, base + "; hba host all all 10.0.0.0/8 scram-sha-256", "changes postgres.hba, which is not routine"},
		{spec.ApproveDestructive, base + "; statement_timeout=1min", "statement_timeout, which was unlimited"},
		{spec.ApproveDestructive, base + "; shared_buffers=16MB", "shared_buffers to less than half"},
		{spec.ApproveDestructive, base + "; log_statement=ddl", ""},
		{spec.ApproveDestructive, base + "; max_connections=50", "can lock out clients"},
		{spec.ApproveDestructive, base + "; async", "recent commits can be lost"},
		{spec.ApproveDisruptive, base + "; statement_timeout=1s", "exceed the new statement_timeout"},
		{spec.ApproveDisruptive, base + "; work_mem=8MB", ""},
		{spec.ApproveDisruptive, base + "; max_connections=200", "restarts PostgreSQL"},
		{spec.ApproveDisruptive, "a b c(dir=/srv/new); slot=cdc", "restarts PostgreSQL"},
		{spec.ApproveAll, base + "; work_mem=8MB", "changes the spec"},
	} {
		t.Run(c.level+" "+c.next, func(t *testing.T) {
			s := newCluster(t, base, c.level)
			if c.effect != "" {
				s.level = spec.ApproveDestructive // a commit cannot relax the rules by which it is judged
			}
			s.push(c.next, func(next *gitsync.Candidate) {
				if c.effect != "" {
					next.Spec.Protect = []string{}
				}
			})
			if c.effect != "" {
				s.want(gitsync.AwaitingApproval, 1, c.effect)
				if s.plans != 1 {
					t.Errorf("a waiting commit was planned %d times", s.plans)
				}
				s.approve(2)
				s.fetch()
			}
			s.settle()
			s.want(gitsync.Synced, 2, "")
		})
	}
}

func TestADisruptionNeedsApprovalEvenIfItsStepsAreNotPlannedYet(t *testing.T) {
	for _, next := range []string{"a b c(dir=/srv/new)", "a b c(port=5433)", "a b c; max_connections=200"} {
		s := newCluster(t, "a b c", spec.ApproveDisruptive)
		head := gitsync.Candidate{Commit: state.Commit{ID: id(2)}, Base: id(1), Spec: s.spec(next)}
		s.propose(gitsync.Decide(s.w.Record, head, func(c *spec.Cluster, _ approval.Stage) planner.Plan {
			plan := planner.Diff(c, s.w.Record, s.w.Observed())
			plan.Steps = nil // as during a failover
			return plan
		}, s.now))
		s.want(gitsync.AwaitingApproval, 1, "restarts PostgreSQL")
	}
}

// The counterpart for roles and databases is in cmd/internal/catalog.
func TestARevertRestoresTheAssignments(t *testing.T) {
	restored := 0
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 46))
		pick := func(list ...string) string { return list[random.IntN(len(list))] }
		version := func() string {
			return "a " + pick("b c", "b c", "b(priority=0) c", "b c(port=5433)", "b c(dir=/srv/new)", "b c(work_mem=9MB)") +
				pick("", "; async") + pick("", "", "; slot=cdc") + pick("", "; work_mem=8MB", "; max_connections=200") +
				pick("", "; hba host all all 10.0.0.0/8 scram-sha-256") + pick("", "; report=postgres.hba")
		}
		first, second := version(), version()
		s := newCluster(t, first, spec.ApproveDestructive)
		describe := func() (text string) {
			for _, name := range slices.Sorted(maps.Keys(s.w.Record.Assignments)) {
				a := s.w.Record.Assignments[name]
				text += fmt.Sprintln(name, a.Role(), a.Server, a.Settings, a.HBA, a.Slots, a.DriftPolicy)
			}
			return text
		}
		before := describe()
		if s.push(second); len(s.w.Record.Source.Unapproved) > 0 {
			s.approve(2)
			s.fetch()
		}
		s.settle()
		if s.push(first); s.w.Record.Source.Rejection != "" {
			continue
		}
		if len(s.w.Record.Source.Unapproved) > 0 {
			s.approve(3)
			s.fetch()
		}
		s.settle()
		if restored++; describe() != before {
			t.Errorf("%q, %q and back (-before +after):\n%s", first, second, cmp.Diff(before, describe()))
		}
	}
	if restored < 5 {
		t.Errorf("only %d reverts were applied", restored)
	}
}

func TestARevertOfSeveralCommitsDoesNotReplaceAnObject(t *testing.T) {
	declare := func(db ...spec.Database) func(*gitsync.Candidate) {
		return func(c *gitsync.Candidate) { c.Spec.Databases = db }
	}
	s := newCluster(t, "a b", spec.ApproveDestructive)
	s.push("a b", declare(spec.Database{Name: "orders"}))
	s.approve(s.commits)
	s.fetch()
	s.push("a b", declare(spec.Database{Name: "shop", RenamedFrom: "orders"}))
	s.approve(3)
	s.fetch()
	s.push("a b", declare(spec.Database{Name: "store", RenamedFrom: "shop"}))
	s.approve(4)
	s.fetch()
	s.push("a b", declare(spec.Database{Name: "store"}))
	s.approve(s.commits)
	s.fetch()
	s.push("a b", declare(spec.Database{Name: "orders"}))
	s.want(gitsync.Failed, 5, `add renamed_from = "store"`)

	s.push("a b", declare(spec.Database{Name: "store", Ensure: spec.Absent}))
	s.approve(7)
	s.fetch()
	s.settle()
	s.push("a b")
	s.approve(8)
	s.fetch()
	s.push("a b", declare(spec.Database{Name: "store"}))
	s.want(gitsync.AwaitingApproval, 8, "declares database store again, which does not undo its drop")
}

func TestWeakerRulesForApprovalNeedApproval(t *testing.T) {
	s := newCluster(t, "a b c", spec.ApproveDestructive)
	s.push("a b c", func(c *gitsync.Candidate) { c.Spec.Protect = []string{spec.ProtectData} })
	s.want(gitsync.AwaitingApproval, 1, "changes protect")
	s.level = spec.ApproveDisruptive
	s.push("a b c")
	s.settle()
	s.want(gitsync.Synced, 3, "")
	s.level = spec.ApproveDestructive
	s.push("a b c")
	s.want(gitsync.AwaitingApproval, 3, "changes source.require_approval_for")
}

func TestAnApprovalIsBoundToTheCommitAndItsEffects(t *testing.T) {
	s := newCluster(t, "a b c; slot=cdc", spec.ApproveDestructive)
	s.push("a b c")
	if _, err := gitsync.Approve(s.w.Record, id(1), nil, "admin"); err == nil {
		t.Error("another commit was approved")
	}
	if _, err := gitsync.Approve(s.w.Record, id(2), []string{"destroys nothing"}, "admin"); err == nil {
		t.Error("a commit was approved with other effects")
	}
	s.approve(2)
	s.push("a b c; work_mem=8MB") // before the leader has acted on the approval
	s.want(gitsync.AwaitingApproval, 1, "slot cdc")

	s.approve(3)
	s.head.Spec.Nodes = s.head.Spec.Nodes[:2] // simulates a plan that has changed since the approval
	s.fetch()
	s.want(gitsync.AwaitingApproval, 1, "the data on node c")

	s.push("a b c; slot=cdc; work_mem=8MB") // supersedes the waiting commit
	s.settle()
	s.want(gitsync.Synced, 4, "")
}

func TestAForcePushNeedsApproval(t *testing.T) {
	for _, next := range []string{"a b c", "a b c; work_mem=8MB"} {
		s := newCluster(t, "a b c", spec.ApproveDestructive)
		s.push(next, rewritten)
		s.want(gitsync.AwaitingApproval, 1, "force-push")
		s.approve(2)
		s.fetch()
		s.settle()
		s.want(gitsync.Synced, 2, "")
	}
}

func TestOverride(t *testing.T) {
	overridden := func(t *testing.T) *cluster {
		s := newCluster(t, "a b c; work_mem=4MB", spec.ApproveDestructive)
		s.apply("a b c; work_mem=7MB")
		s.fetch()
		s.push("a b c; work_mem=4MB") // does not change this cluster's spec
		s.settle()
		s.want(gitsync.OutOfSync, 2, "overridden by")
		s.wantWorkMem("7MB")
		s.wantCommit(2, state.CommitPending)
		return s
	}
	for name, end := range map[string]struct {
		do      func(*cluster)
		workMem string
	}{
		"resume":                   {func(s *cluster) { s.propose(gitsync.Resume(s.w.Record, "admin")); s.fetch() }, "4MB"},
		"a commit with a change":   {func(s *cluster) { s.push("a b c; work_mem=5MB") }, "5MB"},
		"a commit of the override": {func(s *cluster) { s.push("a b c; work_mem=7MB") }, "7MB"},
		"a manual revert":          {func(s *cluster) { s.apply("a b c; work_mem=4MB") }, "4MB"},
	} {
		t.Run("ends with "+name, func(t *testing.T) {
			s := overridden(t)
			end.do(s)
			s.settle()
			s.want(gitsync.Synced, s.commits, "")
			s.wantWorkMem(end.workMem)
		})
	}
	t.Run("outlasts a commit that was waiting", func(t *testing.T) {
		s := newCluster(t, "a b c", spec.ApproveDestructive)
		s.propose(gitsync.Suspend(s.w.Record, state.Suspension{By: "ann", Until: s.now.Add(time.Hour)}))
		s.push("a b c; work_mem=5MB")
		s.apply("a b c; work_mem=7MB")
		s.now = s.now.Add(time.Hour)
		s.fetch()
		s.want(gitsync.OutOfSync, 1, "overridden by")
		s.wantWorkMem("7MB")
	})
	t.Run("is not undone destructively without approval", func(t *testing.T) {
		s := newCluster(t, "a b c", spec.ApproveDestructive)
		s.apply("a b c; slot=cdc")
		s.propose(gitsync.Resume(s.w.Record, "admin"))
		s.fetch()
		s.want(gitsync.AwaitingApproval, 1, "slot cdc")
	})
}

func TestSuspension(t *testing.T) {
	s := newCluster(t, "a b c", spec.ApproveDestructive)
	s.propose(gitsync.Suspend(s.w.Record, state.Suspension{By: "ann", Reason: "incident", Until: s.now.Add(time.Hour)}))
	s.push("a b c; work_mem=8MB")
	s.want(gitsync.StateSuspended, 1, "incident")
	s.now = s.now.Add(time.Hour)
	s.track("")
	s.fetch()
	s.want(gitsync.OutOfSync, 2, "being rolled out")
}

func TestADecisionFromAnOlderStateIsRejected(t *testing.T) {
	for name, intervene := range map[string]func(*cluster){
		"suspension": func(s *cluster) { s.propose(gitsync.Suspend(s.w.Record, state.Suspension{By: "ann"})) },
		"override":   func(s *cluster) { s.apply("a b c; work_mem=9MB") },
		"pause":      func(s *cluster) { s.w.Pause(true) },
	} {
		s := newCluster(t, "a b c", spec.ApproveDestructive)
		s.head = gitsync.Candidate{Commit: state.Commit{ID: id(2)}, Spec: s.spec("a b c; work_mem=8MB")}
		late := s.decide()
		intervene(s)
		if _, err := state.Transition(s.w.Record, state.Command{UpdateSource: late}); err == nil {
			t.Errorf("a commit was applied although a %s came first", name)
		}
	}
}

func TestAFetchFailureIsReportedOnce(t *testing.T) {
	s := newCluster(t, "a b c", spec.ApproveDestructive)
	s.propose(gitsync.FetchFailed(s.w.Record, "timeout after 1 ms", true, s.now))
	if u := gitsync.FetchFailed(s.w.Record, "timeout after 2 ms", true, s.now.Add(time.Minute)); len(u.Events) > 0 || u.Source.FetchError.Since != s.now {
		t.Errorf("a repeated failure returned %+v", u)
	}
	s.want(gitsync.Unreachable, 1, "timeout")
	s.wantCommit(1, state.CommitSuccess)
	s.propose(gitsync.FetchFailed(s.w.Record, "branch main: not found", false, s.now))
	s.want(gitsync.Failed, 1, "not found")
	s.fetch()
	s.want(gitsync.Synced, 1, "")
}

func TestAFailedDryRunIsNotRetried(t *testing.T) {
	s := newCluster(t, "a b c", spec.ApproveDestructive)
	s.startFails = true
	s.push("a b c; shared_buffers=1TB")
	s.startFails = false
	s.fetch()
	s.push("a b c; shared_buffers=1TB")
	s.want(gitsync.Failed, 1, "same spec as commit 2222222222")
	if s.plans != 1 {
		t.Errorf("the failed spec was planned %d times", s.plans)
	}
	s.propose(gitsync.Retry(s.w.Record, "ann"))
	s.fetch()
	s.want(gitsync.OutOfSync, 3, "being rolled out")
}

func TestAFailedRollout(t *testing.T) {
	const rejects = "b rejects shared_buffers"
	failed := func(t *testing.T) *cluster {
		s := newCluster(t, "a b c", spec.ApproveDestructive)
		s.push("a b c; shared_buffers=1TB")
		if err := s.w.Converge(400); err != nil { // the simulation's servers start with any settings
			t.Fatal(err)
		}
		s.track(rejects)
		s.want(gitsync.Failed, 2, "node b")
		s.wantCommit(1, state.CommitSuccess)
		s.wantCommit(2, state.CommitFailure)
		return s
	}
	t.Run("does not excuse a value below the last working one", func(t *testing.T) {
		s := failed(t)
		s.push("a b c; shared_buffers=16MB")
		s.want(gitsync.AwaitingApproval, 2, "shared_buffers to less than half")
	})
	t.Run("is superseded by a newer commit", func(t *testing.T) {
		s := failed(t)
		s.push("a b c")
		for range 4 { // b's reports still show the rejection until it has written its new files
			obs := reconciletest.Observe(t, s.w, rejects)
			view := obs.Nodes["b"]
			view.Report.WrittenSerial = s.w.Record.Assignments["b"].Serial - 1
			obs.Nodes["b"] = view
			s.propose(gitsync.Track(s.w.Record, obs, s.now))
			s.want(gitsync.OutOfSync, 3, "")
			s.w.Rounds(1)
		}
		s.settle()
		s.want(gitsync.Synced, 3, "")
		s.wantCommit(2, state.CommitFailure)
	})
	t.Run("ends if the cluster converges after a repair", func(t *testing.T) {
		s := failed(t)
		s.track("")
		s.want(gitsync.Synced, 2, "")
		s.wantCommit(2, state.CommitSuccess)
	})
	t.Run("is not applied again after a rollback", func(t *testing.T) {
		s := failed(t)
		s.apply("a b c")
		s.propose(gitsync.Resume(s.w.Record, "admin"))
		s.fetch()
		s.want(gitsync.Failed, 2, "node b")
		if len(s.w.Record.Spec.Postgres.Parameters) > 0 {
			t.Error("the failed spec was applied again")
		}
	})
}

func TestARolloutWaitsForTheWindowOfThePreviousRevision(t *testing.T) {
	s := newCluster(t, "a b c; window=0 2 29 2 * for 1h", spec.ApproveDestructive)
	s.push("a b c; max_connections=200")
	s.want(gitsync.AwaitingApproval, 1, "removes maintenance_window.w1")
	s.approve(2)
	s.fetch()
	s.w.Rounds(20)
	s.track("")
	s.want(gitsync.AwaitingWindow, 2, "maintenance window w1")
	s.wantCommit(1, state.CommitSuccess)
	s.wantCommit(2, state.CommitPending)
}

func TestACommitStopsWaitingWhenTheWindowOpens(t *testing.T) {
	const base = "a b; window=0 2 * * * for 2h"
	s := newCluster(t, base+"; statement_timeout=2min", spec.ApproveDestructive)
	head := gitsync.Candidate{Commit: state.Commit{ID: id(2)}, Base: id(1), Spec: s.spec(base + "; statement_timeout=1min")}
	fetchAt := func(now string, checks map[string]state.HostCheck) {
		obs := s.w.Observed()
		obs.Now = reconciletest.ParseTime(t, now)
		obs.HostChecks = checks
		plan := func(c *spec.Cluster, _ approval.Stage) planner.Plan { return planner.Diff(c, s.w.Record, obs) }
		s.propose(gitsync.Decide(s.w.Record, head, plan, obs.Now))
	}
	both := map[string]state.HostCheck{"a": {}, "b": {}}
	for range 2 {
		fetchAt("2026-01-31 01:00:00", both)
		s.want(gitsync.AwaitingApproval, 1, "maintenance window")
	}
	fetchAt("2026-01-31 02:10:00", map[string]state.HostCheck{"a": {}})
	s.want(gitsync.AwaitingApproval, 1, "maintenance window")
	fetchAt("2026-01-31 02:20:00", both)
	s.settle()
	s.want(gitsync.Synced, 2, "")
}

// Without the kinds, nothing shows that the reasons can end by themselves.
func TestACommitAwaitsApprovalIfTheFormatLacksTheKindsOfItsEffects(t *testing.T) {
	const base = "a b; window=0 2 * * * for 2h"
	s := newCluster(t, base+"; statement_timeout=2min", spec.ApproveDestructive)
	s.w.Record.Format = 8
	head := gitsync.Candidate{Commit: state.Commit{ID: id(2)}, Base: id(1), Spec: s.spec(base + "; statement_timeout=1min")}
	for _, now := range []string{"2026-01-31 01:00:00", "2026-01-31 02:20:00"} {
		obs := s.w.Observed()
		obs.Now = reconciletest.ParseTime(t, now)
		obs.HostChecks = map[string]state.HostCheck{"a": {}, "b": {}}
		plan := func(c *spec.Cluster, _ approval.Stage) planner.Plan { return planner.Diff(c, s.w.Record, obs) }
		s.propose(gitsync.Decide(s.w.Record, head, plan, obs.Now))
		s.want(gitsync.AwaitingApproval, 1, "maintenance window")
	}
	s.approve(2)
	s.head = head
	s.fetch()
	s.wantCommit(2, state.CommitPending)
	if got := s.w.Record.Source.Applied.ID; got != id(2) {
		t.Errorf("after the approval, commit %.7s is applied, want %.7s", got, id(2))
	}
}
