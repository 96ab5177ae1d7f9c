package operator

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestARestoreAcceptsItsReportedRange(t *testing.T) {
	now := time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	at := func(ago time.Duration) state.RecoveryTarget { return state.RecoveryTarget{Time: now.Add(-ago)} }
	archived := api.RecoveryRange{From: 0x100, To: 0x200, Since: now.Add(-time.Hour), Until: now.Add(-10 * time.Minute)}
	untilNow := archived
	untilNow.UntilNow = true
	for _, rule := range []struct {
		name   string
		target state.RecoveryTarget
		window api.RecoveryRange
		want   string // part of the reason; empty if it is accepted
	}{
		{"archived WAL", at(30 * time.Minute), archived, ""},
		{"unarchived WAL", at(time.Minute), archived, "LSN 0/100 to 0/200, about 2026-11-22T11:00:00Z to 2026-11-22T11:50:00Z"},
		{"a later LSN in unarchived WAL", state.RecoveryTarget{LSN: 0x300}, archived, "LSN 0/100 to 0/200"},
		{"WAL that the primary has yet to archive", at(time.Minute), untilNow, ""},
		{"a later LSN that the primary has yet to archive", state.RecoveryTarget{LSN: 0x300}, untilNow, ""},
		{"the future", at(-time.Minute), untilNow, "is in the future; the recovery range is LSN 0/100 (about 2026-11-22T11:00:00Z) to the present"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			got := unreachable(rule.target, &rule.window, now)
			if (got == "") != (rule.want == "") || !strings.Contains(got, rule.want) {
				t.Errorf("unexpected reason %q", got)
			}
		})
	}
}

func TestRestoreIsRejectedUnlessTheWALLeadsToItsTarget(t *testing.T) {
	noon := time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	byTime := state.RecoveryTarget{Time: noon}
	damaged := wal.Chain{Damage: errors.New("truncated"), To: 0x300}
	intact := wal.Chain{To: 0x300, LastTransaction: wal.TransactionEnd{LSN: 0x258, End: 0x280, Time: noon.Add(-time.Minute)}}
	for _, c := range []struct {
		rule     string
		target   state.RecoveryTarget
		chain    wal.Chain
		untilNow bool
		want     string // part of the reason; empty if it is accepted
	}{
		{"a commit after the time", byTime, wal.Chain{Reached: true}, false, ""},
		{"no commit after the time", byTime, intact, false, "ends at LSN 0/280, at 2026-11-22T11:59:00Z"},
		{"a commit that the primary will add", byTime, intact, true, ""},
		{"a commit that may be in unread segments", byTime, wal.Chain{Unread: 1}, false, ""},
		{"the end of an intact archive", state.RecoveryTarget{}, intact, false, ""},
		{"the end of a damaged archive", state.RecoveryTarget{}, damaged, true, "after LSN 0/300 is unusable (truncated)"},
		{"an LSN after damage", state.RecoveryTarget{LSN: 0x400}, damaged, true, "--to-backup-end"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			got := chainProblem(c.target, c.chain, c.untilNow, false)
			if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestARestoreFromACopyOfTheWALWarnsOfItsBacklog(t *testing.T) {
	c := &spec.Cluster{Archive: &spec.Archive{Repository: "main", CopyTo: []string{"near", "far"}}}
	report := &state.ArchiveReport{Destinations: []state.DestinationReport{{Name: "near"}, {Name: "far", Backlog: 4, Oldest: time.Hour}}}
	for _, rule := range []struct {
		name, repository string
		report           *state.ArchiveReport
		want             string
	}{
		{"the first repository is no copy", "main", report, ""},
		{"a copy that is behind", "far", report, "lacks 4 files, the oldest for 1h"},
		{"a restore does not wait for a copy", "near", report, "may lack"},
		{"the primary does not report", "far", nil, "may lack"},
	} {
		if got := copyWarning(c, rule.report, rule.repository); (got == "") != (rule.want == "") || !strings.Contains(got, rule.want) {
			t.Errorf("%s: got %q, want %q", rule.name, got, rule.want)
		}
	}
}

func TestARestoreWaitsOnlyForWALThatItMayNeed(t *testing.T) {
	const gap = "000000010000000000000005"
	toLSN := state.RecoveryTarget{LSN: 0x100}
	for _, rule := range []struct {
		name, gap       string
		target          state.RecoveryTarget
		abandoned, want bool
	}{
		{name: "the end of the archive", want: true},
		{name: "the end of the archive, whose gap was accepted", gap: gap},
		{name: "a target", target: toLSN, want: true},
		{name: "a gap after the target", target: toLSN, gap: gap},
		{name: "the end of the backup", target: state.RecoveryTarget{Immediate: true}},
		{name: "an abandoned timeline", abandoned: true},
	} {
		chosen := chosenBackup{window: &api.RecoveryRange{Gap: rule.gap}, abandoned: rule.abandoned}
		if got := chosen.needsLatestWAL(rule.target); got != rule.want {
			t.Errorf("%s: got %t, want %t", rule.name, got, rule.want)
		}
	}
}

func TestARestoreWithoutAnArchiveWarnsOfAnotherToolsBackups(t *testing.T) {
	for command, want := range map[string]bool{"": false, "pgbackrest archive-push %p": true} {
		rec := &state.Record{Spec: spec.NewCluster("test")}
		rec.Spec.Nodes = []spec.Node{{Name: "a"}}
		rec.Spec.Postgres.Parameters = map[string]string{spec.ArchiveCommand: command}
		_, warnings := new(RestoreService).undoOrWarn(t.Context(), rec)
		if got := strings.Contains(strings.Join(warnings, "\n"), "take a new backup with that tool"); got != want {
			t.Errorf("with archive_command %q, the warnings are %q", command, warnings)
		}
	}
}

func TestTheDryRunOfARestoreWarnsOfAReservedHost(t *testing.T) {
	rec := *reconciletest.ConvergedWorld(t, "a b c").Record
	rec.Reservation = &state.Reservation{Node: "b"}
	fsm := statestore.NewFSM()
	fsm.Set(&rec)
	s := RestoreService{
		store:            statestore.Store{FSM: fsm},
		callCheckRestore: func(context.Context, string, state.Assignment) (string, error) { return "", nil },
	}
	resp, err := s.submit(t.Context(), state.StateChange{}, restore.Request{Node: "a"}, api.RestoreResponse{}, true)
	if err != nil || len(resp.Warnings) != 1 || !strings.Contains(resp.Warnings[0], "node b may go down") {
		t.Errorf("got the warnings %q, and %v", resp.Warnings, err)
	}
}
