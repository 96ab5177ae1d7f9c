package render

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

var (
	noon  = time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	atTwo = Style{Now: noon.Add(2 * time.Hour)}
)

// daily returns a backup that finished at noon, modified by change.
func daily(change func(*api.BackupInfo)) api.BackupInfo {
	b := api.BackupInfo{
		CatalogBackup: state.CatalogBackup{
			ID: "20261122T115930Z-daily", Name: "daily", Node: "b", Started: noon.Add(-30 * time.Second), Finished: noon,
			Timeline: 2, StartLSN: 0x5000028, StopLSN: 0x5000100, Size: 1200 * pg.MB, Stored: 400 * pg.MB,
			SystemID: 7300000000000000001, Added: 400 * pg.MB, Method: "full",
		},
		Repository: "main", Cluster: "demo", Role: "standby", Version: "15.10",
		Compression: "zstd", Encrypted: true, Parts: 3, By: "schedule",
	}
	change(&b)
	return b
}

func verifiedAtOne(b *api.BackupInfo) {
	b.VerifiedAt = noon.Add(time.Hour)
	b.Verification = &api.BackupVerification{At: b.VerifiedAt, Node: "c", OK: true, Took: 12 * time.Second, LSN: 0x5000100, Timeline: 2, Pages: 153_600, Indexes: 41}
}

func TestBackupsMarksBrokenBackups(t *testing.T) {
	list := []api.BackupInfo{
		daily(func(*api.BackupInfo) {}),
		daily(func(b *api.BackupInfo) { b.ID, b.Invalid = "20261122T115931Z-daily", "part-00002.tar.zst is damaged" }),
		daily(func(b *api.BackupInfo) { b.ID = "20261122T115932Z-daily"; verifiedAtOne(b) }),
		daily(func(b *api.BackupInfo) {
			b.ID, b.Node, b.Unauthenticated = "20261122T115933Z-daily", "\x1b[2Jx", true
			b.VerifiedAt = noon
		}),
	}
	want := `ID                      NAME   FINISHED                        SIZE   ADDED  TIMELINE  NODE  VERIFIED  NOTE
20261122T115930Z-daily  daily  2026-11-22 12:00:00 (2h ago)  1.2 GB  400 MB         2  b     never
20261122T115931Z-daily  daily  2026-11-22 12:00:00 (2h ago)  1.2 GB  400 MB         2  b     never     BROKEN: part-00002.tar.zst is damaged
20261122T115932Z-daily  daily  2026-11-22 12:00:00 (2h ago)  1.2 GB  400 MB         2  b     1h ago
20261122T115933Z-daily  daily  2026-11-22 12:00:00 (2h ago)  1.2 GB  400 MB         2  [2Jx  never     NOT AUTHENTIC: it was written by an earlier version of ram, without the key, or with a different key
`
	got := Backups(list, atTwo)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestBackupsNamesRepositoriesWhenThereAreSeveral(t *testing.T) {
	list := []api.BackupInfo{daily(func(*api.BackupInfo) {}), daily(func(b *api.BackupInfo) { b.Repository = "offsite" })}
	got := Backups(list, atTwo)
	if !strings.HasPrefix(got, "REPOSITORY  ID") || !strings.Contains(got, "\noffsite     20261122T115930Z-daily") {
		t.Errorf("%s", got)
	}
}

func TestBackupShowsVerificationAndRestorableTimes(t *testing.T) {
	detail := api.BackupDetail{
		BackupInfo: daily(verifiedAtOne),
		Objects:    []api.BackupObject{{Name: "backups/20261122T115930Z-daily/part-00001.tar.zst.age", Stored: 400 * pg.MB, Plain: 1200 * pg.MB, SHA256: "ab12"}},
		Range:      &api.RecoveryRange{From: 0x5000100, To: 0x7000000, Timeline: 3, Since: noon, Until: noon.Add(100 * time.Minute), Gap: "000000030000000000000009"},
	}
	want := `Backup 20261122T115930Z-daily in repository main
  name        daily
  cluster     demo, system identifier 7300000000000000001
  taken       2026-11-22 12:00:00 (2h ago), took 30s, by schedule
  from        b, a standby
  PostgreSQL  15.10, timeline 2
  WAL         0/5000028 to 0/5000100
  size        1.2 GB, stored as 400 MB (3.0 : 1), 3 parts, compression zstd, encrypted
  added       400 MB, a full backup
  verified    2026-11-22 13:00:00 (1h ago): restored on c to 0/5000100 in 12s, 153600 page checksums verified, 41 indexes verified
  restorable  from 2026-11-22 12:00:00 (0/5000100) to about 2026-11-22 13:40:00 (0/7000000), timeline 3
              not to a later time, because WAL file 000000030000000000000009 is missing or damaged

  OBJECT                                                   SIZE  IN REPO  SHA-256
  backups/20261122T115930Z-daily/part-00001.tar.zst.age  1.2 GB   400 MB  ab12
`
	if diff := cmp.Diff(want, Backup(detail, true, atTwo)); diff != "" {
		t.Error(diff)
	}
}

func TestBackupReportsMissingData(t *testing.T) {
	for rule, c := range map[string]struct {
		change   func(*api.BackupDetail)
		wantText string
	}{
		"not verified": {func(*api.BackupDetail) {}, "verified    never: ramctrl backup verify 20261122T115930Z-daily"},
		"a failed verification": {func(b *api.BackupDetail) {
			b.Verification = &api.BackupVerification{At: noon, Node: "c", Error: "page 7 is damaged"}
		}, "FAILED 2026-11-22 12:00:00 (2h ago) on c: page 7 is damaged"},
		"broken":                   {func(b *api.BackupDetail) { b.Invalid = "part 1 is missing" }, "BROKEN      part 1 is missing"},
		"on an abandoned timeline": {func(b *api.BackupDetail) { b.OnAbandonedTimeline = true }, "ABANDONED   on a timeline that a later restore"},
		"unknown recovery range":   {func(*api.BackupDetail) {}, "restorable  unknown"},
		"no later WAL": {
			func(b *api.BackupDetail) { b.Range = &api.RecoveryRange{From: 0x5000100, To: 0x5000100, Since: noon} },
			"only to 2026-11-22 12:00:00 (0/5000100), the end of the backup",
		},
		"the primary archives the rest": {
			func(b *api.BackupDetail) {
				b.Range = &api.RecoveryRange{From: 0x5000100, To: 0x5000100, Since: noon, Until: noon, Timeline: 1, UntilNow: true}
			},
			"from 2026-11-22 12:00:00 (0/5000100) to the present; archived so far",
		},
		"not encrypted": {func(b *api.BackupDetail) { b.Encrypted, b.Parts = false, 1 }, ", 1 part, compression zstd, not encrypted"},
	} {
		t.Run(rule, func(t *testing.T) {
			detail := api.BackupDetail{BackupInfo: daily(func(*api.BackupInfo) {})}
			c.change(&detail)
			got := Backup(detail, false, atTwo)
			if !strings.Contains(got, c.wantText) || strings.Contains(got, "SHA-256") {
				t.Errorf("no %q in\n%s", c.wantText, got)
			}
		})
	}
}

func TestOperationShowsItsJob(t *testing.T) {
	text := Operation(api.OperationResponse{
		Operation:   state.Operation{ID: 7, Kind: "backup", Job: &state.Job{Schedule: "daily", Attempt: 2, Note: "no standby"}},
		JobProgress: &state.JobReport{Phase: "backing up", Done: 400 * pg.MB, Total: 1200 * pg.MB, For: 8 * time.Second},
	}, atTwo)
	want := `  schedule  daily, attempt 2
  progress  backing up, 400 MB of 1.2 GB, 50 MB/s, 17s left
  note      no standby
`
	if !strings.Contains(text, want) {
		t.Error(text)
	}
}

func TestRestoreShowsTheDataLoss(t *testing.T) {
	resp := api.RestoreResponse{
		Backup: daily(func(*api.BackupInfo) {}), Target: state.RecoveryTarget{Time: noon.Add(time.Hour)}, Node: "a",
		Range: &api.RecoveryRange{From: 0x5000100, To: 0x7000000, Timeline: 2, Since: noon, Until: noon.Add(100 * time.Minute)},
		Steps: []string{"stop PostgreSQL on a", "restore it"}, DataLoss: "everything that was written after 13:00",
		Warnings: []string{"WAL archiving fails"},
	}
	want := `Restore the whole cluster demo
  to          2026-11-22 13:00:00 UTC (2026-11-22 14:00:00 CET on this machine)
  backup      20261122T115930Z-daily in repository main, 1.2 GB, stored as 400 MB (3.0 : 1)
  finished    2026-11-22 13:00:00 (2h ago)
  verified    never: ramctrl backup verify 20261122T115930Z-daily
  restorable  from 2026-11-22 13:00:00 (0/5000100) to about 2026-11-22 14:40:00 (0/7000000), timeline 2
  primary     a

Steps:
  1. stop PostgreSQL on a
  2. restore it

Warning: WAL archiving fails

THIS DATA IS LOST:
  ! everything that was written after 13:00
`
	style := Style{Now: atTwo.Now, Zone: time.FixedZone("CET", 3600)}
	if diff := cmp.Diff(want, Restore("demo", resp, style)); diff != "" {
		t.Error(diff)
	}
}

func TestStatusOfBackups(t *testing.T) {
	last := daily(verifiedAtOne).CatalogBackup
	for rule, c := range map[string]struct {
		backups *status.BackupStatus
		want    string
	}{
		"no repository": {nil, ""},
		"nothing yet":   {&status.BackupStatus{}, "\nBackups\n  last        none yet: ramctrl backup create\n"},
		"before a claim": {
			&status.BackupStatus{Archive: &state.ArchiveReport{Failure: "run ramctrl backup claim", Failing: time.Minute}},
			"\nBackups\n  last        none yet: resolve the failure of the archive first\n" +
				"  archive     no WAL is waiting; failing for 1m: run ramctrl backup claim\n",
		},
		"never verified": {
			&status.BackupStatus{Last: &last},
			"\nBackups\n  last        20261122T115930Z-daily, 2h ago, 1.2 GB, stored as 400 MB (3.0 : 1)\n  verified    never: ramctrl backup verify\n",
		},
		"every line": {
			&status.BackupStatus{
				Last: &last, LastVerified: last.VerifiedAt,
				Archive: &state.ArchiveReport{Backlog: 3, Bytes: 48 * pg.MB, Oldest: 90 * time.Second, Failure: "connection refused", Failing: 80 * time.Second},
				Running: []status.RunningJob{{
					Operation: state.Operation{ID: 12, Summary: "back up daily on b"},
					Progress:  &state.JobReport{Phase: "backing up", Done: 400 * pg.MB, Total: 1200 * pg.MB, For: 8 * time.Second},
				}},
				Next:   []status.Upcoming{{What: "back up daily", At: noon.Add(15 * time.Hour)}, {What: "verify daily", At: noon.Add(100 * time.Hour)}},
				Failed: &state.Operation{Summary: "verify ID-7 on c", Finished: noon, Message: "disk full"},
			},
			`
Backups
  last        20261122T115930Z-daily, 2h ago, 1.2 GB, stored as 400 MB (3.0 : 1)
  verified    1h ago
  archive     3 files of WAL (48 MB) not archived yet, the oldest for 1m; failing for 1m: connection refused
  now         operation 12, back up daily on b: backing up, 400 MB of 1.2 GB, 50 MB/s, 17s left
  next        back up daily in 13h (2026-11-23 03:00:00)
              verify daily in 4d (2026-11-26 16:00:00)
  failed      verify ID-7 on c, 2h ago: disk full
`,
		},
	} {
		t.Run(rule, func(t *testing.T) {
			var out strings.Builder
			statusBackups(&out, c.backups, atTwo)
			if diff := cmp.Diff(c.want, out.String()); diff != "" {
				t.Error(diff)
			}
			whole := Status(status.Status{Backups: c.backups}, atTwo)
			if !strings.Contains(whole, c.want) {
				t.Errorf("the status does not contain the backup section:\n%s", whole)
			}
		})
	}
}

func TestJobPhase(t *testing.T) {
	for want, c := range map[string]struct {
		report *state.JobReport
		rate   float64
	}{
		"not started yet":                      {nil, 0},
		"starting":                             {&state.JobReport{}, 0},
		"backing up, 16 MB":                    {&state.JobReport{Phase: "backing up", Done: 16 * pg.MB}, 0},
		"backing up, 0 B of 16 MB":             {&state.JobReport{Phase: "backing up", Total: 16 * pg.MB}, 0},
		"backing up, 16 MB of 16 MB, 4.0 MB/s": {&state.JobReport{Phase: "backing up", Done: 16 * pg.MB, Total: 16 * pg.MB}, 4 << 20},
		"restoring, 1.0 MB of 1.0 TB, 1 B/s, 1000h00m left": {&state.JobReport{Phase: "fetch", Done: pg.MB, Total: pg.TB}, 1},
		"checking pages, 1.0 MB of 2.0 MB":                  {&state.JobReport{Phase: "pages", Done: pg.MB, Total: 2 * pg.MB}, 0},
		"checking indexes, 12 of 45":                        {&state.JobReport{Phase: "indexes", Done: 12, Total: 45}, 3},
	} {
		if got := JobPhase(c.report, c.rate); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestJobPhaseDone(t *testing.T) {
	got := []string{JobPhaseDone("backing up", 31<<20), JobPhaseDone("recover", 0), JobPhaseDone("indexes", 100)}
	if diff := cmp.Diff([]string{"backing up, at 31 MB/s", "recovering", "checking indexes"}, got); diff != "" {
		t.Error(diff)
	}
}

func TestAge(t *testing.T) {
	for d, want := range map[time.Duration]string{
		-time.Hour: "0s", 59 * time.Second: "59s", 90 * time.Second: "1m", 47 * time.Hour: "47h", 50 * time.Hour: "2d",
	} {
		if got := Age(d); got != want {
			t.Errorf("%s: %s, want %s", d, got, want)
		}
	}
}
