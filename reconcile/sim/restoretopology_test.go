package sim

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func restoreOn(node string) Starter {
	return func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
		source := state.RestoreSource{Target: state.RecoveryTarget{Immediate: true}}
		return restore.Start(rec, obs, restore.Request{Source: source, Node: node})
	}
}

// restoreUntil starts a restore to the end of the backup, and runs until it has entered a phase.
func (w *World) restoreUntil(t *testing.T, node, phase string) {
	t.Helper()
	w.runUntil(t, "the restore is accepted", func() bool { return w.Operate(restoreOn(node)) == nil })
	w.runUntil(t, "the restore is in "+phase, func() bool { return w.latestOperation().Phase.Name == phase })
}

func TestCommitsAfterARestoreWithTooFewStagedStandbys(t *testing.T) {
	const zones = "a(zone=x) b(zone=x) c(zone=y) d(zone=y) "
	for _, rule := range []struct {
		name, layout, lost string
		degrade, waits     bool
		// members is the sync set under which commits resume, and event a part of the warning about it.
		members, event string
	}{
		{name: "they wait", layout: "a b w(witness)", lost: "b", waits: true},
		{name: "they wait for a second standby", layout: "a b c; k=2", lost: "b", waits: true},
		{name: "degrading is reported", layout: "a b w(witness)", lost: "b", degrade: true, event: "REPLICATION IS OFF"},
		{name: "a WAL witness confirms them", layout: "a b w(wal)", lost: "b", members: "w"},
		{name: "a WAL witness precedes degrading", layout: "a b w(wal)", lost: "b", degrade: true, members: "w"},
		{name: "a WAL witness precedes a stand-in", layout: zones + "w(wal,zone=z)", lost: "c d", members: "w"},
		{name: "a stand-in is reported", layout: zones + "w(witness,zone=z)", lost: "c d", members: "b", event: "only in zone x"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := newConverged(t, 1, rule.layout)
			if next := copySpec(w.Record.Spec); rule.degrade {
				next.Replication.OnStandbyLoss = spec.OnStandbyLossDegrade
				if err := w.Accept(&next); err != nil {
					t.Fatal(err)
				}
			}
			w.TakeBackup()
			for name := range strings.FieldsSeq(rule.lost) {
				w.crashHost(w.byName[name])
			}
			w.restoreUntil(t, "a", "start-primary")
			isSync := func(e state.Event) bool {
				isAlert := e.Topic == state.Topic(state.CodeWritesBlocked)
				return e.Kind == state.EventSync && !isAlert
			}
			before, _ := w.Record.LastEventOf(isSync)
			w.runFor(t, 1000)
			if waits := len(w.acks.all) == 0; waits != rule.waits {
				t.Fatalf("commits wait: %t\n%s", waits, w.Transcript(60))
			}
			if members := strings.Join(w.Record.Sync.Current.Members, " "); !rule.waits && members != rule.members {
				t.Errorf("the sync set has %q, want %q", members, rule.members)
			}
			after, _ := w.Record.LastEventOf(isSync)
			if reported := after.At.After(before.At); reported != (rule.event != "") || !strings.Contains(after.Message, rule.event) {
				t.Errorf("the last event is %+v, want %q\n%s", after, rule.event, w.Transcript(60))
			}
			w.checkPrimaryHas(t, slices.Clone(w.acks.all))
			w.awaitCommits(t)
		})
	}
}

func TestASiteTakesOverDuringARestore(t *testing.T) {
	for _, phase := range []string{"stage", "stop-writes", "activate", "start-primary"} {
		t.Run(phase, func(t *testing.T) {
			forSiteSeeds(t, func(t *testing.T, w *World, seed uint64) {
				w.TakeBackup()
				w.awaitCommits(t)
				w.runFor(t, 50)
				w.restoreUntil(t, "b", phase)
				founder, entered, id := w.byName["d"], len(w.records)-1, w.Record.LastOperation
				w.runUntil(t, "the site has that phase", func() bool { return founder.ramd.applied >= entered })
				w.runFor(t, int(seed%4))
				w.powerOffSite(t, "east")
				kept := w.takeOver(t, founder)
				committed := w.Record.MinGeneration > 0
				if op, _ := w.Record.Operation(id); !committed && op.Outcome != state.OutcomeCanceled {
					t.Errorf("the takeover has not canceled the restore: %+v", op)
				}
				w.awaitCommits(t)
				w.checkPrimaryHas(t, kept)
				w.checkActiveSite(t, "west")
				if op, _ := w.Record.Operation(id); op.InProgress() || w.IsRestored() != committed {
					t.Errorf("committed: %t, restored: %t, %+v\n%s", committed, w.IsRestored(), op, w.Transcript(100))
				}
			})
		})
	}
}

func TestOnlyARestoreThatSupersedesAnotherMayChangeTheSite(t *testing.T) {
	forSiteSeeds(t, func(t *testing.T, w *World, _ uint64) {
		w.TakeBackup()
		if err := w.Operate(restoreOn("d")); err == nil || !strings.Contains(err.Error(), "active site") {
			t.Fatalf("a restore in the passive site: %v", err)
		}
		w.restoreUntil(t, "b", "activate")
		w.crashHost(w.byName["b"])
		w.restoreUntil(t, "d", "start-primary")
		if set := w.Record.Sync.Current; set.K > 0 && !slices.Equal(set.Members, []string{"e", "f"}) {
			t.Errorf("the first sync set is %+v", set)
		}
		w.awaitCommits(t)
		w.checkActiveSite(t, "west")
	})
}

// The restore has made the site active, but its votes have not moved yet.
func TestTheSiteOfTheRestoredPrimaryTakesOver(t *testing.T) {
	forSiteSeeds(t, func(t *testing.T, w *World, _ uint64) {
		w.TakeBackup()
		w.restoreUntil(t, "b", "activate")
		w.restoreUntil(t, "d", "activate")
		w.runUntil(t, "the site has the commit", func() bool { return w.byName["d"].appliedRecord().Primary == "d" })
		w.powerOffSite(t, "east")
		w.takeOver(t, w.byName["d"])
		w.awaitCommits(t)
		w.checkActiveSite(t, "west")
		if log := w.Transcript(10_000); strings.Count(log[strings.Index(log, "the host dies"):], " a: clone has completed") > 1 {
			t.Errorf("node a was cloned with the generation of the first restore, and then again:\n%s", log)
		}
	})
}

// A restore that supersedes a committed one can be canceled, after which the primary of the first one starts.
func TestCommitsWaitForAStandbyAfterASupersedingRestoreIsCanceled(t *testing.T) {
	w := newConverged(t, 1, "a b c")
	w.TakeBackup()
	w.restoreUntil(t, "a", "activate")
	w.runUntil(t, "the primary has the restored data", func() bool { return w.byName["a"].disk.generation >= w.Record.MinGeneration })
	noError(t, w.Operate(func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
		return restore.Start(rec, obs, restore.Request{Node: "a"})
	}))
	noError(t, w.Operate(Cancel(restore.Name)))
	noError(t, w.Recover(6000))
	w.awaitCommits(t)
}
