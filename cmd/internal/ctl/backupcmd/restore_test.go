package backupcmd

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/state"
)

// restoring returns a cluster whose restore succeeds immediately.
func restoring(t *testing.T) *ctltest.Cluster {
	f := newCluster(t)
	f.On("POST /backup/restore", func(int, *http.Request) (any, error) {
		return api.RestoreResponse{
			Operation: 7, Backup: twoBackups()[1], Target: state.RecoveryTarget{RestorePoint: "before-migration"}, Node: "a",
			Steps: []string{"stop PostgreSQL on a", "restore it"}, DataLoss: "everything after the restore point",
		}, nil
	})
	f.Always("GET /status", ctltest.Status())
	f.Always("GET /operations/7", ctltest.Operation7(state.OutcomeDone))
	return f
}

func TestRestoreShowsPlanAndProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := restoring(t)
		got := ctltest.Typing(f, "demo\n").Run(context.Background(), "backup", "restore", "--to-point", "before-migration")
		want := `Restore the whole cluster demo
  to          restore point before-migration
  backup      20261122T030000Z-daily in repository main, 1.2 GB, stored as 400 MB (3.0 : 1)
  finished    FINISHED
  verified    never: ramctrl backup verify 20261122T030000Z-daily
  restorable  unknown: the WAL in the repository could not be read
  primary     a

Steps:
  1. stop PostgreSQL on a
  2. restore it

THIS DATA IS LOST:
  ! everything after the restore point

This replaces the data of the whole cluster. Type its name, demo, to confirm: 
Operation 7: restore the cluster to restore point before-migration.
  done  write and load the configuration of b [1.2s]
  done  phase: working [1.5s]
Done after 1.5s: the work has ended.
`
		lines := strings.Split(got.Stdout, "\n")
		for i, line := range lines {
			if strings.HasPrefix(line, "  finished") {
				lines[i] = "  finished    FINISHED" // the age depends on the current date
			}
		}
		if diff := cmp.Diff(want, strings.Join(lines, "\n")); diff != "" || got.Code != 0 || got.Stderr != "" {
			t.Errorf("exit code %d, %s\n%s", got.Code, got.Stderr, diff)
		}
		var sent api.RestoreRequest
		f.Sent("POST /backup/restore", &sent)
		wanted := api.RestoreRequest{Repository: "main", Backup: dailyID, Target: state.RecoveryTarget{RestorePoint: "before-migration"}, Node: "a", By: "ann@desk"}
		if diff := cmp.Diff(wanted, sent); diff != "" || f.Made("POST /backup/restore") != 2 {
			t.Errorf("the preview differs from the request: %s", diff)
		}
	})
}

func TestRestoreNeedsTheNameOfTheCluster(t *testing.T) {
	for _, rule := range []struct {
		name     string
		typed    *string
		args     []string
		made     int
		wantText string
	}{
		{"no terminal", nil, nil, 1, "cannot prompt for confirmation without a terminal, so nothing was changed: add --auto-approve"},
		{"yes is not enough", new("yes\n"), nil, 1, "not confirmed: nothing was changed"},
		{"with --auto-approve", nil, []string{"--auto-approve", "--detach"}, 2, "Follow it with: ramctrl operation follow 7"},
		{"the cluster name", new("demo\n"), []string{"--detach"}, 2, "Operation 7 is in progress."},
	} {
		t.Run(rule.name, func(t *testing.T) {
			f := restoring(t)
			got := ctltest.Operator{Cluster: f, Input: rule.typed}.Run(t.Context(), append([]string{"backup", "restore"}, rule.args...)...)
			if f.Made("POST /backup/restore") != rule.made || (got.Code == 0) != (rule.made == 2) || !strings.Contains(got.Stdout+got.Stderr, rule.wantText) {
				t.Errorf("%+v", got)
			}
		})
	}
}

func TestRestoreRejectsUnreachableTargetBeforePrompt(t *testing.T) {
	f := restoring(t)
	f.Always("POST /backup/restore", nil)
	f.On("POST /backup/restore", func(int, *http.Request) (any, error) {
		return nil, ctltest.HTTPError{Status: http.StatusConflict, Message: "LSN 0/9000000 cannot be reached: what can be restored is LSN 0/5000100 to 0/7000000"}
	})
	got := ctltest.Typing(f, "demo\n").Run(t.Context(), "backup", "restore", "--to-lsn", "0/9000000")
	if got.Code != 1 || got.Stdout != "" || !strings.Contains(got.Stderr, "0/5000100 to 0/7000000") || f.Made("POST /backup/restore") != 1 {
		t.Errorf("%+v", got)
	}
}
