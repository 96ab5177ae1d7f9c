package sim

import (
	"errors"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

// The backup lacks commits that the node has confirmed, so its promise must not count until it has caught up (S2).
func TestACloneFromABackupLosesNoCommitInAFailover(t *testing.T) {
	for seed := range uint64(5) {
		w := newConverged(t, seed, "a b c; archive; clone_from=backup")
		w.TakeBackup()
		job := state.Job{Kind: state.JobBackup, Repository: "main", Node: "a"}
		w.mustPropose(state.Command{BeginJob: &state.BeginJob{Job: job}})
		w.mustPropose(state.Command{EndJob: &state.EndJob{
			ID: w.Record.LastOperation, Outcome: state.OutcomeDone,
			Result: state.JobResult{Catalog: &state.Catalog{Backups: []state.CatalogBackup{{ID: "only"}}}},
		}})
		w.InjectFault(HostDies, "c")
		writes := w.commitMore(t)

		b := w.byName["b"]
		generation := b.disk.generation
		b.terminateServer()
		b.disk.rewinding = true
		w.runUntil(t, "b has new data", func() bool { return b.disk.generation > generation })
		if b.has(writes[len(writes)-1]) {
			t.Fatalf("b was not cloned from the backup\n%s", w.Transcript(40))
		}
		w.InjectFault(HostDies, "a")
		w.InjectFault(HostStarts, "c")
		if err := errors.Join(w.Run(1000, 0), w.Recover(12000)); err != nil {
			t.Fatal(err)
		}
		w.checkPrimaryHas(t, writes)
	}
}
