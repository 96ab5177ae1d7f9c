package localpg

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// newJobRunner returns a JobRunner without a server, and its empty repository "main".
func newJobRunner(t *testing.T) (JobRunner, *backup.Repository) {
	t.Helper()
	block := spec.NewRepository("main")
	block.URL = "file://" + t.TempDir()
	rec := &state.Record{
		Format: 1, Cluster: "test", ClusterID: "c1", SystemID: 7, Spec: &spec.Cluster{Repositories: []spec.Repository{block}},
	}
	env := environment{repositories: repositories.New(func() *state.Record { return rec }, t.TempDir())}
	r := JobRunner{environment: env, passwords: &passwordKeeper{environment: env}}
	repository, err := r.repositories.OpenForWriting(t.Context(), "main")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { repository.Close() })
	return r, repository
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

func TestARebuildDoesNotSilentlyFallBackToAnOlderBackup(t *testing.T) {
	_, repository := newJobRunner(t)
	older := backup.Entry{ID: "20261120T020000Z-nightly", Timeline: 1, StartLSN: 0x100, StopLSN: 0x200, SegmentSize: 1 << 20}
	latest := older
	latest.ID, latest.Started, latest.StopLSN = "20261121T020000Z-nightly", time.Now(), 5<<20
	err := errors.Join(repository.Publish(t.Context(), older), repository.Publish(t.Context(), latest),
		repository.SaveVerification(t.Context(), latest.ID, backup.Verification{Error: "an object is missing"}))
	if err != nil {
		t.Fatal(err)
	}
	for named, rejected := range map[string]bool{state.BackupLatest: true, older.ID: false} {
		a := state.Assignment{
			Duty: state.Primary{}.Duty(),
			Data: state.Data{Source: state.RestoreFrom(&state.RestoreSource{Backup: named})},
		}
		if err := checkGaps(t.Context(), repository, older, a); (err != nil) != rejected {
			t.Errorf("backup = %q: %v", named, err)
		}
	}
}
