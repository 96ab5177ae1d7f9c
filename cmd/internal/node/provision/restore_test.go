package provision

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/jobs"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/nodetest"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/reconcile/state"
)

func TestARebuildDoesNotSilentlyFallBackToAnOlderBackup(t *testing.T) {
	_, repository := nodetest.EmptyRepository(t)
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

func TestRestoreChoosesABackupOfTheRightSystem(t *testing.T) {
	pr := &Provisioner{env: nodetest.UpgradedRepository(t)}
	between := state.RecoveryTarget{Time: time.Date(2026, 11, 21, 0, 0, 0, 0, time.UTC)}
	for _, rule := range []struct {
		name   string
		system pg.SystemID // zero for a new cluster
		major  int
		source state.RestoreSource
		want   string // an ID, or a part of the error
	}{
		{"a standby uses the current system", 18, 18, state.RestoreSource{Backup: "latest"}, nodetest.AfterUpgrade},
		{"a standby never uses an earlier system", 18, 18, state.RestoreSource{Backup: nodetest.BeforeUpgrade}, "into a new cluster"},
		{"a standby does not fall back to an earlier system for a target time", 18, 18, state.RestoreSource{Target: between}, "no backup leads to"},
		{"after a rollback the earlier system is used again", 15, 15, state.RestoreSource{Backup: "nightly"}, nodetest.BeforeUpgrade},
		{"a new cluster uses the newest backup", 0, 18, state.RestoreSource{Backup: "latest"}, nodetest.AfterUpgrade},
		{"an old version in the spec does not select old data", 0, 15, state.RestoreSource{}, "set version = 18"},
		{"a new cluster uses the system of its target time", 0, 15, state.RestoreSource{Target: between}, nodetest.BeforeUpgrade},
		{"a new cluster uses a named backup", 0, 15, state.RestoreSource{Backup: nodetest.BeforeUpgrade}, nodetest.BeforeUpgrade},
	} {
		t.Run(rule.name, func(t *testing.T) {
			a := state.Assignment{
				SystemID: rule.system,
				Data:     state.Data{Source: state.RestoreFrom(&rule.source)},
				Config:   state.Config{Server: state.Server{Version: rule.major}},
			}
			repository, err := pr.openSource(t.Context(), a)
			if err != nil {
				t.Fatal(err)
			}
			defer repository.Close()
			got, _, err := pr.chooseBackup(t.Context(), repository, a)
			if got.ID != rule.want && (err == nil || ident.ValidID(rule.want) == nil || !strings.Contains(err.Error(), rule.want)) {
				t.Errorf("chose %q, %v; want %q", got.ID, err, rule.want)
			}
		})
	}
}

func TestOnlyAStandbyGivesUpANamedBackupThatIsDamaged(t *testing.T) {
	pr := &Provisioner{env: nodetest.UpgradedRepository(t)}
	assignment := func(duty state.Duty, id string) state.Assignment {
		return state.Assignment{
			SystemID: 18, Duty: duty, Config: state.Config{Server: state.Server{Version: 18}},
			Data: state.Data{Source: state.RestoreFrom(&state.RestoreSource{Backup: id})},
		}
	}
	named := assignment(state.Follow{}.Duty(), nodetest.AfterUpgrade)
	repository, err := pr.openSource(t.Context(), named)
	if err != nil {
		t.Fatal(err)
	}
	defer repository.Close()
	if err := repository.SaveVerification(t.Context(), nodetest.AfterUpgrade, backup.Verification{Error: "a lost pack"}); err != nil {
		t.Fatal(err)
	}
	_, _, recorded := pr.chooseBackup(t.Context(), repository, named)
	for rule, c := range map[string]struct {
		a       state.Assignment
		failure error
		want    bool
	}{
		"recorded damage":   {named, recorded, true},
		"an outage":         {named, backup.ErrUnavailable, false},
		"the latest backup": {assignment(state.Follow{}.Duty(), state.BackupLatest), backup.ErrDamaged, false},
		"a primary":         {assignment(state.Primary{}.Duty(), nodetest.AfterUpgrade), backup.ErrDamaged, false},
	} {
		if got := needsOtherSource(c.a, c.failure); got != c.want {
			t.Errorf("%s: got %t after %v", rule, got, c.failure)
		}
	}
}

func TestPruneOfStandaloneAndKeptBackups(t *testing.T) {
	env, now := nodetest.UpgradedRepository(t), time.Now()
	r, pr := jobs.NewRunner(env, jobs.Config{}), &Provisioner{env: env}
	run := func(job state.Job) state.JobResult {
		t.Helper()
		job.Repository, job.Started = "main", now
		result, err := r.RunJob(t.Context(), job, func(string, pg.Bytes, pg.Bytes) {})
		if err != nil {
			t.Fatal(err)
		}
		return result
	}
	run(state.Job{Kind: state.JobKeep, Backup: nodetest.BeforeUpgrade, KeepUntil: now.Add(time.Hour)})
	result := run(state.Job{Kind: state.JobPrune, Standalone: []string{nodetest.BeforeUpgrade}})
	if b := result.Catalog.Backups[0]; !b.Standalone || !b.KeepUntil.Equal(now.Add(time.Hour)) || result.Segments != 1 {
		t.Errorf("backup %+v, and %d WAL files deleted", b, result.Segments)
	}
	a := state.Assignment{
		Data:   state.Data{Source: state.RestoreFrom(&state.RestoreSource{Backup: nodetest.BeforeUpgrade})},
		Config: state.Config{Server: state.Server{Version: 15}},
	}
	for system, wantOK := range map[pg.SystemID]bool{0: true, 15: false} { // a new cluster, and a standby
		a.SystemID = system
		repository, err := pr.openSource(t.Context(), a)
		if err != nil {
			t.Fatal(err)
		}
		defer repository.Close()
		if _, source, err := pr.chooseBackup(t.Context(), repository, a); (err == nil) != wantOK || wantOK && !source.Target.Immediate {
			t.Errorf("restoring it in system %s: %v", system, err)
		}
	}
	if result := run(state.Job{Kind: state.JobPrune, Delete: []string{nodetest.BeforeUpgrade}}); len(result.Deleted) > 0 || result.Warning == "" {
		t.Errorf("deleting a held backup: %+v", result)
	}
	run(state.Job{Kind: state.JobKeep, Backup: nodetest.BeforeUpgrade})
	if result := run(state.Job{Kind: state.JobPrune, Delete: []string{nodetest.BeforeUpgrade}}); len(result.Catalog.Backups) != 1 {
		t.Errorf("deleting it after the hold was cleared: %+v", result)
	}
}

func TestAJobWaitsUntilTheNodeHasCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var version atomic.Uint64
		var finished atomic.Bool
		env := nodetest.UpgradedRepository(t)
		env.CatchUp = local.NewCatchUp(func() *state.Record { return &state.Record{Version: version.Load()} })
		go func() {
			job := state.Job{Kind: state.JobKeep, Repository: "main", Backup: nodetest.AfterUpgrade}
			_, err := jobs.NewRunner(env, jobs.Config{}).RunJob(t.Context(), job, func(string, pg.Bytes, pg.Bytes) {})
			finished.Store(err == nil)
		}()
		check := func(when string, want bool) {
			time.Sleep(time.Minute)
			if finished.Load() != want {
				t.Errorf("%s, the job has finished: %t", when, !want)
			}
		}
		check("without a leader", false)
		env.CatchUp.SetLeaderVersion(9)
		version.Store(8)
		check("during the replay", false)
		version.Store(9)
		check("after the replay", true)
	})
}
