package localpg

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	beforeUpgrade = "20261120T020000Z-nightly"
	afterUpgrade  = "20261122T020000Z-nightly"
)

// upgradedRepository returns a runner for a cluster that was upgraded from system 15 to system 18. Each system has one
// backup, one segment and one history file.
func upgradedRepository(t *testing.T) JobRunner {
	block := spec.NewRepository("main")
	block.URL = "file://" + t.TempDir()
	rec := &state.Record{Cluster: "test", ClusterID: "c1", Spec: &spec.Cluster{Repositories: []spec.Repository{block}}}
	r := JobRunner{environment: environment{repositories: repositories.New(func() *state.Record { return rec }, t.TempDir())}}
	for i, id := range []string{beforeUpgrade, afterUpgrade} {
		major := 15 + 3*i
		rec.SystemID = pg.SystemID(major)
		repository, err := r.repositories.OpenForWriting(t.Context(), "main")
		if err != nil {
			t.Fatal(err)
		}
		defer repository.Close()
		err = repository.Publish(t.Context(), backup.Entry{
			ID: id, Name: "nightly", SystemID: rec.SystemID, Version: major, Timeline: 1, StartLSN: 1 << 20, SegmentSize: 1 << 20,
			Started: ident.Started(id), Finished: ident.Started(id).Add(time.Minute),
		})
		for _, name := range []string{"wal/00000001/0000000100000000/000000010000000000000001", "wal/history/00000002.history"} {
			w, createErr := repository.Create(t.Context(), name, backup.CreateOptions{})
			if createErr == nil {
				_, createErr = w.Commit()
			}
			err = errors.Join(err, createErr)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return r
}

func TestPruneDeletesWALOfEarlierSystem(t *testing.T) {
	r := upgradedRepository(t)
	for _, step := range []struct {
		delete   []string
		segments int
		left     []string
	}{{nil, 0, []string{beforeUpgrade, afterUpgrade}}, {[]string{beforeUpgrade}, 1, []string{afterUpgrade}}} {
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

func TestRestoreChoosesABackupOfTheRightSystem(t *testing.T) {
	r := upgradedRepository(t)
	between := state.RecoveryTarget{Time: time.Date(2026, 11, 21, 0, 0, 0, 0, time.UTC)}
	for _, rule := range []struct {
		name   string
		system pg.SystemID // zero for a new cluster
		major  int
		source state.RestoreSource
		want   string // an ID, or a part of the error
	}{
		{"a standby uses the current system", 18, 18, state.RestoreSource{Backup: "latest"}, afterUpgrade},
		{"a standby never uses an earlier system", 18, 18, state.RestoreSource{Backup: beforeUpgrade}, "into a new cluster"},
		{"a standby does not fall back to an earlier system for a target time", 18, 18, state.RestoreSource{Target: between}, "no backup leads to"},
		{"after a rollback the earlier system is used again", 15, 15, state.RestoreSource{Backup: "nightly"}, beforeUpgrade},
		{"a new cluster uses the newest backup", 0, 18, state.RestoreSource{Backup: "latest"}, afterUpgrade},
		{"an old version in the spec does not select old data", 0, 15, state.RestoreSource{}, "set version = 18"},
		{"a new cluster uses the system of its target time", 0, 15, state.RestoreSource{Target: between}, beforeUpgrade},
		{"a new cluster uses a named backup", 0, 15, state.RestoreSource{Backup: beforeUpgrade}, beforeUpgrade},
	} {
		t.Run(rule.name, func(t *testing.T) {
			a := state.Assignment{
				SystemID: rule.system,
				Data:     state.Data{Source: state.RestoreFrom(&rule.source)},
				Config:   state.Config{Server: state.Server{Version: rule.major}},
			}
			repository, err := r.openSource(t.Context(), a)
			if err != nil {
				t.Fatal(err)
			}
			defer repository.Close()
			got, err := chooseBackup(t.Context(), repository, a)
			if got.ID != rule.want && (err == nil || ident.ValidID(rule.want) == nil || !strings.Contains(err.Error(), rule.want)) {
				t.Errorf("chose %q, %v; want %q", got.ID, err, rule.want)
			}
		})
	}
}

func TestNoWALIsArchivedOrFetchedForAnotherSystem(t *testing.T) {
	for _, rule := range []struct {
		name                        string
		service, assigned, observed pg.SystemID
		want                        wal.Role
	}{
		{"a standby of the current system", 18, 18, 18, wal.Standby},
		{"a standby that stays on the old version", 15, 15, 15, wal.Standby},
		{"the data directory has not been replaced yet", 18, 18, 15, wal.NoRole},
		{"the service has not been restarted yet", 15, 18, 18, wal.NoRole},
	} {
		t.Run(rule.name, func(t *testing.T) {
			ar := &Archive{environment: upgradedRepository(t).environment, latest: &latest{}, lease: &Lease{}}
			ar.latest.setAssignment(state.Assignment{
				SystemID: rule.assigned,
				Duty:     state.Follow{Upstream: &state.Upstream{}}.Duty(),
			})
			ar.observedSystem.Store(uint64(rule.observed))
			s := &walService{archive: ar, repositories: ar.repositories}
			s.repositories.System = rule.service
			if got := s.role(); got != rule.want {
				t.Errorf("the role is %d, want %d", got, rule.want)
			}
			if rule.want == wal.NoRole {
				if _, err := s.fetch(t.Context(), "00000002.history"); !errors.Is(err, wal.ErrNoRole) {
					t.Errorf("fetch returned %v", err)
				}
			}
		})
	}
}

func TestPruneOfStandaloneAndKeptBackups(t *testing.T) {
	r, now := upgradedRepository(t), time.Now()
	run := func(job state.Job) state.JobResult {
		t.Helper()
		job.Repository, job.Started = "main", now
		result, err := r.RunJob(t.Context(), job, func(string, pg.Bytes, pg.Bytes) {})
		if err != nil {
			t.Fatal(err)
		}
		return result
	}
	run(state.Job{Kind: state.JobKeep, Backup: beforeUpgrade, KeepUntil: now.Add(time.Hour)})
	result := run(state.Job{Kind: state.JobPrune, Standalone: []string{beforeUpgrade}})
	if b := result.Catalog.Backups[0]; !b.Standalone || !b.KeepUntil.Equal(now.Add(time.Hour)) || result.Segments != 1 {
		t.Errorf("backup %+v, and %d WAL files deleted", b, result.Segments)
	}
	a := state.Assignment{
		Data:   state.Data{Source: state.RestoreFrom(&state.RestoreSource{Backup: beforeUpgrade})},
		Config: state.Config{Server: state.Server{Version: 15}},
	}
	for system, wantOK := range map[pg.SystemID]bool{0: true, 15: false} { // a new cluster, and a standby
		a.SystemID = system
		repository, err := r.openSource(t.Context(), a)
		if err != nil {
			t.Fatal(err)
		}
		defer repository.Close()
		if e, err := chooseBackup(t.Context(), repository, a); (err == nil) != wantOK || wantOK && !sourceFor(a, e).Target.Immediate {
			t.Errorf("restoring it in system %s: %v", system, err)
		}
	}
	if result := run(state.Job{Kind: state.JobPrune, Delete: []string{beforeUpgrade}}); len(result.Deleted) > 0 || result.Warning == "" {
		t.Errorf("deleting a held backup: %+v", result)
	}
	run(state.Job{Kind: state.JobKeep, Backup: beforeUpgrade})
	if result := run(state.Job{Kind: state.JobPrune, Delete: []string{beforeUpgrade}}); len(result.Catalog.Backups) != 1 {
		t.Errorf("deleting it after the hold was cleared: %+v", result)
	}
}
