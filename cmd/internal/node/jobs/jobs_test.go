package jobs

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/node/nodetest"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// newJobRunner returns a Runner without a server, and its empty repository "main".
func newJobRunner(t *testing.T) (Runner, *backup.Repository) {
	t.Helper()
	env, repository := nodetest.EmptyRepository(t)
	return Runner{env: env, watches: &sync.Map{}, heap: &heap{}}, repository
}

func TestABackupThatIsCanceledAfterItWasPublishedSucceeds(t *testing.T) {
	r, repository := newJobRunner(t)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	job := state.Job{ID: 7, Kind: state.JobBackup, Repository: "main", Name: "nightly", Started: time.Now()}
	if _, err := r.RunJob(canceled, job, func(string, pg.Bytes, pg.Bytes) {}); !errors.Is(err, context.Canceled) {
		t.Errorf("before the backup is published: %v, want a cancellation", err)
	}
	entry := backup.Entry{
		ID: "20261120T020000Z-nightly", Job: job.ID, Name: job.Name, Timeline: 1, StartLSN: 0x100, SegmentSize: 1 << 20,
		ClusterID: "c1", Started: job.Started, Finished: time.Now(),
	}
	if err := repository.Publish(t.Context(), entry); err != nil {
		t.Fatal(err)
	}
	result, err := r.RunJob(canceled, job, func(string, pg.Bytes, pg.Bytes) {})
	if err != nil || result.Backup != entry.ID || result.Catalog == nil || len(result.Catalog.Backups) != 1 {
		t.Errorf("got %+v, %v; want the backup and a catalog that lists it", result, err)
	}
}

func TestPruneResumesAKilledPruneJob(t *testing.T) {
	r, repository := newJobRunner(t)
	const deleted, expired, kept = "20261120T020000Z-nightly", "20261121T020000Z-nightly", "20261122T020000Z-nightly"
	for _, id := range []string{expired, kept} {
		if err := repository.Publish(t.Context(), backup.Entry{ID: id, Timeline: 1, StartLSN: 0x100, SegmentSize: 1 << 20, Finished: time.Now()}); err != nil {
			t.Fatal(err)
		}
	}
	job := state.Job{Kind: state.JobPrune, Repository: "main", Delete: []string{deleted, expired}}
	result, err := r.RunJob(t.Context(), job, func(string, pg.Bytes, pg.Bytes) {})
	if err != nil || result.Catalog == nil || len(result.Catalog.Backups) != 1 || result.Catalog.Backups[0].ID != kept {
		t.Errorf("got %+v, %v; want a catalog with only the kept backup", result, err)
	}
}

func TestBackupOfJobFindsUnreportedBackup(t *testing.T) {
	begun := time.Date(2026, 12, 1, 2, 0, 0, 0, time.UTC)
	job := state.Job{ID: 7, Kind: state.JobBackup, Name: "nightly", Started: begun}
	whole := backup.Entry{ID: "20261201T020001Z-nightly", ClusterID: "c1", Job: 7, Name: "nightly", Started: begun.Add(time.Second)}
	for name, test := range map[string]struct {
		change func(*backup.Entry)
		found  bool
	}{
		"the same job":                           {func(*backup.Entry) {}, true},
		"a clock that is a little behind":        {func(e *backup.Entry) { e.Started = begun.Add(-time.Second) }, true},
		"another job":                            {func(e *backup.Entry) { e.Job = 6 }, false},
		"a job of the lost cluster":              {func(e *backup.Entry) { e.ClusterID = "c0" }, false},
		"another name":                           {func(e *backup.Entry) { e.Name = "weekly" }, false},
		"damaged":                                {func(e *backup.Entry) { e.Damaged = "truncated" }, false},
		"a job before the cluster was recovered": {func(e *backup.Entry) { e.Started = begun.AddDate(0, -1, 0) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			e := whole
			test.change(&e)
			got, found := backupOfJob([]backup.Entry{{ID: "20261130T020000Z-nightly", Job: 5, Name: "nightly"}, e}, "c1", job)
			if found != test.found || found && got.ID != whole.ID {
				t.Errorf("found %q, %t; want %t", got.ID, found, test.found)
			}
		})
	}
}

func TestPruneDeletesWALOfEarlierSystem(t *testing.T) {
	r := Runner{env: nodetest.UpgradedRepository(t), watches: &sync.Map{}, heap: &heap{}}
	for _, step := range []struct {
		delete   []string
		segments int
		left     []string
	}{
		{nil, 0, []string{nodetest.BeforeUpgrade, nodetest.AfterUpgrade}},
		{[]string{nodetest.BeforeUpgrade}, 1, []string{nodetest.AfterUpgrade}},
	} {
		job := state.Job{Kind: state.JobPrune, Repository: "main", Delete: step.delete}
		result, err := r.RunJob(t.Context(), job, func(string, pg.Bytes, pg.Bytes) {})
		if err != nil {
			t.Fatal(err)
		}
		var left []string
		for _, b := range result.Catalog.Backups {
			left = append(left, b.ID)
		}
		if !cmp.Equal(left, step.left) || result.Segments != step.segments {
			t.Errorf("deleting %q left %q and deleted %d WAL files", step.delete, left, result.Segments)
		}
	}
}

func TestANewBackupIsWithdrawnFromTheRepositoryOfAnotherCluster(t *testing.T) {
	r, repository := newJobRunner(t)
	const earlier, taken = "20261120T020000Z-nightly", "20261121T020000Z-nightly"
	for _, id := range []string{earlier, taken} {
		entry := backup.Entry{ID: id, Timeline: 1, StartLSN: 0x100, SegmentSize: 1 << 20, Finished: time.Now()}
		if err := repository.Publish(t.Context(), entry); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.checkOwner(t.Context(), repository, earlier); err != nil {
		t.Errorf("the backup of the owner: %v", err)
	}
	r.env.Repositories.Record = func() *state.Record { return &state.Record{ClusterID: "c2"} }
	if err := r.checkOwner(t.Context(), repository, taken); !errors.Is(err, backup.ErrForeign) {
		t.Errorf("the backup of another cluster: %v, want ErrForeign", err)
	}
	if left, err := repository.Backups(t.Context()); err != nil || len(left) != 1 || left[0].ID != earlier {
		t.Errorf("the catalog has %+v, %v; want only the backup of the owner", left, err)
	}
}

func TestOnlyDamageThatTwoSurveysFindIsReported(t *testing.T) {
	// Each letter is a damaged object, and each word the result of a survey. "!" is an error.
	for surveys, want := range map[string]string{
		"-":                   "",
		"a -":                 "",
		"a a":                 "a",
		"ab b":                "b",
		"a bc c":              "c",
		"a b c d e f g h i j": "!",
	} {
		results := strings.Fields(surveys)
		damage, err := confirmedDamage(func() (found []state.Damage, _ error) {
			for _, object := range strings.Trim(results[0], "-") {
				found = append(found, state.Damage{Object: string(object)})
			}
			results = results[1:]
			return found, nil
		})
		got := ""
		for _, d := range damage {
			got += d.Object
		}
		if err != nil {
			got = "!"
		}
		if got != want || len(results) > 0 {
			t.Errorf("surveys %q: got %q with %d surveys left, want %q", surveys, got, len(results), want)
		}
	}
}

// publish adds backups of the block nightly, one for each day, and returns their entries.
func publish(t *testing.T, repository *backup.Repository, days ...int) (entries []backup.Entry) {
	t.Helper()
	for _, day := range days {
		at := time.Date(2026, 11, day, 2, 0, 0, 0, time.UTC)
		e := backup.Entry{
			ID: at.Format("20060102T150405Z-nightly"), Name: "nightly", Timeline: 1, StartLSN: 0x100, SegmentSize: 1 << 20,
			Started: at, Finished: at,
		}
		if err := repository.Publish(t.Context(), e); err != nil {
			t.Fatal(err)
		}
		entries = append(entries, e)
	}
	return entries
}

var damagedPack = backup.Verification{At: time.Now(), Fault: backup.FaultObjects, Error: "a pack is damaged"}

func TestRetentionConsidersDamageThatTheClusterStateLacks(t *testing.T) {
	r, repository := newJobRunner(t)
	block := spec.Backup{Name: "nightly", Repository: "main", Schedule: "0 2 * * *", Timezone: "UTC", Keep: spec.Keep{Last: 1}}
	r.env.Record().Spec.Backups = []spec.Backup{block}
	all := publish(t, repository, 20, 21, 22)
	if err := repository.SaveVerification(t.Context(), all[2].ID, damagedPack); err != nil {
		t.Fatal(err)
	}
	for _, job := range []state.Job{{Standalone: []string{all[1].ID}}, {Delete: []string{all[0].ID, all[1].ID}}} {
		job.Kind, job.Repository, job.Schedule, job.Started = state.JobPrune, "main", "nightly", time.Now()
		if _, err := r.RunJob(t.Context(), job, func(string, pg.Bytes, pg.Bytes) {}); err != nil {
			t.Fatal(err)
		}
	}
	left, err := repository.Backups(t.Context())
	if err != nil || len(left) != 2 || left[0].ID != all[1].ID || left[0].Retention.Standalone {
		t.Errorf("the repository has %+v, %v; want the damaged backup, and the one before it with its WAL", left, err)
	}
}

func TestASuccessReplacesOnlyDamageFromBeforeTheVerification(t *testing.T) {
	r, repository := newJobRunner(t)
	atStart := publish(t, repository, 20)[0]
	if err := repository.SaveVerification(t.Context(), atStart.ID, damagedPack); err != nil {
		t.Fatal(err)
	}
	// The second verification begins with the damage that was recorded during the first.
	for _, wantPassed := range []bool{false, true} {
		_, fault := r.saveVerification(t.Context(), repository, atStart, state.JobResult{Backup: atStart.ID}, backup.Verification{}, nil)
		stored, err := repository.Backup(t.Context(), atStart.ID)
		if err != nil || (fault == nil) != wantPassed || stored.Verification.OK != wantPassed {
			t.Errorf("the verification returns %v, and stores %+v, %v; want passed = %t", fault, stored.Verification, err, wantPassed)
		}
		atStart = stored
	}
}
