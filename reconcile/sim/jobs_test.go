package sim_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// jobSpec returns a spec that keeps one backup, and verifies it at 01:00.
func jobSpec(t *testing.T) *spec.Cluster {
	desired := parse(t, operationSpec+"; archive")
	b := reconciletest.NightlyBackup()
	b.Repository = "main"
	b.Schedule = "0 0 1 1 *" // no test reaches that date
	b.Keep = spec.Keep{Last: 1}
	b.Verify = &spec.Verify{Schedule: "0 1 * * *"}
	desired.Backups = []spec.Backup{b}
	return desired
}

// withJobs returns a converged world that runs jobs, and has a first backup. Retention keeps that one, because it begins
// the period of the schedule.
func withJobs(t *testing.T, seed uint64) *sim.World {
	t.Helper()
	w := sim.New(seed, jobSpec(t))
	accept(t, w, jobSpec(t))
	converge(t, w)
	w.TakeBackup()
	w.AllowJobs()
	backUp(t, w)
	return w
}

// startJob returns the ID of a new job, once that is admitted.
func startJob(t *testing.T, w *sim.World, kind state.JobKind, node string) uint64 {
	t.Helper()
	runUntil(t, w, "the start of the job", func() bool { return w.StartJob(kind, node) == nil })
	return w.Record.LastOperation
}

func awaitJob(t *testing.T, w *sim.World, id uint64, want state.Outcome) (op state.Operation) {
	t.Helper()
	runUntil(t, w, "the end of the job", func() bool {
		op, _ = w.Record.Operation(id)
		return !op.InProgress()
	})
	if op.Outcome != want {
		t.Fatalf("%+v, want the outcome %s\n%s", op, want, w.Transcript(100))
	}
	return op
}

func backUp(t *testing.T, w *sim.World) (backup string) {
	t.Helper()
	return awaitJob(t, w, startJob(t, w, state.JobBackup, "a"), state.OutcomeDone).Job.Result.Backup
}

// awaitVerification returns the next verification that is in progress.
func awaitVerification(t *testing.T, w *sim.World) (op *state.Operation) {
	t.Helper()
	runUntil(t, w, "a verification", func() bool {
		op = w.Record.ActiveOperation(state.OperationKind(state.JobVerify))
		return op != nil
	})
	return op
}

// beginEndlessVerification returns a scheduled verification that does not end unless it is stopped.
func beginEndlessVerification(t *testing.T, w *sim.World) *state.Operation {
	t.Helper()
	w.HoldVerifications(true)
	w.SetClock(time.Hour)
	return awaitVerification(t, w)
}

func TestRetentionOmitsTheBackupOfAVerificationUntilItsNodeIsLost(t *testing.T) {
	w := withJobs(t, 1)
	verified := backUp(t, w)
	verification := beginEndlessVerification(t, w)
	expired := backUp(t, w)
	backUp(t, w)
	isStored := func(id string) bool { return slices.Contains(w.StoredBackups(), id) }
	runUntil(t, w, "the deletion of another backup", func() bool { return !isStored(expired) })
	if !isStored(verified) {
		t.Fatalf("%s was deleted\n%s", verified, w.Transcript(100))
	}

	w.InjectFault(sim.HostDies, verification.Job.Node)
	awaitJob(t, w, verification.ID, state.OutcomeFailed)
	runUntil(t, w, "the deletion of its backup", func() bool { return !isStored(verified) })
}

func TestOperationsDisplaceAVerificationWhichIsThenRepeated(t *testing.T) {
	for name, operate := range map[string]func(*testing.T, *sim.World){
		"restore": func(t *testing.T, w *sim.World) {
			if err := w.Operate(restoreOf(restore.Request{Source: backupEnd})); err != nil {
				t.Fatal(err)
			}
			advanceRestore(t, w, restorePhase("rejoin"))
		},
		"major-upgrade": func(t *testing.T, w *sim.World) {
			desired := jobSpec(t)
			desired.Postgres.Version = 18
			accept(t, w, desired)
			runUntil(t, w, "the start of the new version", inPhase(w, "start-primary"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := withJobs(t, 1)
			displaced := beginEndlessVerification(t, w)
			operate(t, w)
			if op := awaitJob(t, w, displaced.ID, state.OutcomeCanceled); !strings.Contains(op.Message, name) {
				t.Errorf("the message is %q", op.Message)
			}

			runUntil(t, w, "a healthy cluster", func() bool { return w.Record.Run == nil })
			w.SetClock(time.Hour + 5*time.Minute)
			w.HoldVerifications(false)
			awaitJob(t, w, awaitVerification(t, w).ID, state.OutcomeDone)
		})
	}
}

func TestAnUpgradeDisplacesNoVerificationBeforeItsWindowOpens(t *testing.T) {
	w := withJobs(t, 1)
	verification := beginEndlessVerification(t, w)
	desired := jobSpec(t)
	desired.Postgres.Version = 18
	desired.MaintenanceWindows = []spec.MaintenanceWindow{
		{Name: "night", Schedule: "0 2 * * *", Duration: spec.Duration(time.Hour), Timezone: "UTC"},
	}
	accept(t, w, desired)
	runUntil(t, w, "the wait", inPhase(w, "wait"))
	if err := w.Run(500, 0); err != nil {
		t.Fatal(err)
	}
	if op, _ := w.Record.Operation(verification.ID); !op.Phase.Cancel {
		t.Fatalf("the verification is %+v", op)
	}
	w.SetClock(2 * time.Hour)
	awaitJob(t, w, verification.ID, state.OutcomeCanceled)
}

func runRandomJobs(w *sim.World) error {
	w.AllowRestores()
	return w.Run(2500, 30)
}

func TestRandomJobsAmongRestoresAndFaults(t *testing.T) {
	for seed := range seeds(t, 10, 8) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			w := withJobs(t, seed)
			if err := runRandomJobs(w); err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(w.Recover(convergeTicks), w.CheckReplay()); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// mutateVerifications returns the mutation that changes each verification in progress.
func mutateVerifications(change func(*state.Record, *state.Operation)) sim.Mutation {
	return sim.Mutation{Transition: func(rec *state.Record) {
		rec.Operations = slices.Clone(rec.Operations)
		for i, op := range rec.Operations {
			if op.IsVerifying() {
				rec.Operations[i].Job = new(*op.Job)
				change(rec, &rec.Operations[i])
			}
		}
	}}
}

// delayVerifications hides the result of a verification from the leader until a later listing has been recorded.
func delayVerifications(rec *state.Record, obs *state.Observed) {
	for name, view := range obs.Nodes {
		view.Report.Jobs = slices.DeleteFunc(slices.Clone(view.Report.Jobs), func(r state.JobReport) bool {
			op, _ := rec.Operation(r.ID)
			listing := r.Result.Catalog
			return op.IsVerifying() && listing != nil && !rec.Catalogs["main"].At.After(listing.At)
		})
		obs.Nodes[name] = view
	}
}

func TestBrokenRulesOfJobsAreDetected(t *testing.T) {
	ranAlone := mutateVerifications(func(rec *state.Record, op *state.Operation) { op.Job.CatalogAt = rec.Catalogs["main"].At })
	ranAlone.Observed = delayVerifications
	for violation, mutation := range map[string]sim.Mutation{
		"reads it":          mutateVerifications(func(_ *state.Record, op *state.Operation) { op.Job.Repository = "other" }),
		"the catalog lacks": ranAlone,
		"replaces the data while": mutateVerifications(func(_ *state.Record, op *state.Operation) {
			op.Phase = state.Phase{Name: "run"}
		}),
		"the newest verified backup": {TrustCatalog: true, Transition: func(rec *state.Record) {
			catalog := state.Catalog{At: rec.Catalogs["main"].At}
			for _, b := range rec.Catalogs["main"].Backups {
				b.VerifiedAt = time.Time{}
				catalog.Backups = append(catalog.Backups, b)
			}
			rec.Catalogs = map[string]state.Catalog{"main": catalog}
		}},
	} {
		t.Run(violation, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(60) {
				w := withJobs(t, seed)
				w.Mutate(mutation)
				err := runRandomJobs(w)
				if err != nil && strings.Contains(strings.SplitN(err.Error(), "\n", 2)[0], violation) {
					t.Log("seed", seed)
					return
				}
			}
			t.Error("no seed detects it")
		})
	}
}
