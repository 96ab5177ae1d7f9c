package backupcmd

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/ctl/operationcmd"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func newCluster(t *testing.T) *ctltest.Cluster {
	return ctltest.NewCluster(t, func(a *cli.App) []*cobra.Command { return []*cobra.Command{Command(a), operationcmd.Command(a)} })
}

const running state.Outcome = ""

const (
	dailyID  = "20261122T030000Z-daily"
	manualID = "20261122T101500Z-before-migration"
)

// job12 returns the response for job 12 on node b in the given state.
func job12(kind state.JobKind, outcome state.Outcome, seconds int, report *state.JobReport) api.OperationResponse {
	a := api.OperationResponse{
		Operation: state.Operation{
			ID: 12, Kind: state.OperationKind(kind), Phase: state.JobPhases[kind], Outcome: outcome,
			Job: &state.Job{ID: 12, Kind: kind, Repository: "main", Name: "daily", Backup: dailyID, Node: "b", By: "ann@desk"},
		},
		JobProgress: report, Elapsed: time.Duration(seconds) * time.Second,
	}
	if report != nil {
		report.ID, report.For = 12, a.Elapsed
	}
	return a
}

func copying(done pg.Bytes) *state.JobReport {
	return &state.JobReport{Phase: "backing up", Done: done, Total: 1200 * pg.MB}
}

// runningJob returns a cluster that is running backup job 12. Requests for the job get each of the responses or errors
// in turn, and then the last one repeatedly.
func runningJob(t *testing.T, responses ...any) *ctltest.Cluster {
	f := newCluster(t)
	f.Always("POST /backup", job12(state.JobBackup, running, 0, nil))
	f.On("GET /operations/12", func(before int, _ *http.Request) (any, error) {
		response := responses[min(before, len(responses)-1)]
		if err, failed := response.(error); failed {
			return nil, err
		}
		return response, nil
	})
	return f
}

func backupDone() api.OperationResponse {
	a := job12(state.JobBackup, state.OutcomeDone, 24, nil)
	a.Operation.Job.Result = state.JobResult{Backup: dailyID, Size: 1200 * pg.MB, Stored: 400 * pg.MB, Text: "in short"}
	return a
}

func TestACommandWaitsForADeletionOfBackups(t *testing.T) {
	for _, c := range []struct {
		rule     string
		conflict state.JobKind
		args     string
		call     string
		requests int
		want     string
	}{
		{"a job is requested again", state.JobPrune, "create", "POST /backup", 2, "the next response"},
		{"also with --detach", state.JobPrune, "create --detach", "POST /backup", 2, "the next response"},
		{"so is a restore", state.JobPrune, "restore --to-point p", "POST /backup/restore", 2, "the next response"},
		{"and an extraction", state.JobPrune, "extract --table t", "POST /backup/extract", 2, "the next response"},
		{"--timeout limits the wait", state.JobPrune, "create --timeout 10s", "POST /backup", 1, "nothing was started"},
		{"no other operation is awaited", state.JobVerify, "create", "POST /backup", 1, "operation 12 is in progress"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, end := newCluster(t), time.Now().Add(time.Minute)
				conflicting := func() api.OperationResponse {
					if time.Now().Before(end) {
						return job12(c.conflict, running, 1, nil)
					}
					return job12(c.conflict, state.OutcomeDone, 60, nil)
				}
				f.Always("GET /operations", []state.Operation{conflicting().Operation})
				f.On("GET /operations/12", func(int, *http.Request) (any, error) { return conflicting(), nil })
				f.On(c.call, func(int, *http.Request) (any, error) {
					if conflicting().Operation.InProgress() {
						return nil, api.Conflictf(state.CodeOperationInProgress, "operation 12 is in progress")
					}
					return nil, api.Conflictf(state.CodeConflict, "the next response")
				})
				got := ctltest.Operator{Cluster: f}.Run(t.Context(), strings.Fields("backup "+c.args)...)
				if f.Made(c.call) != c.requests || !strings.Contains(got.Stderr, c.want) {
					t.Errorf("%d requests: %+v", f.Made(c.call), got)
				}
			})
		})
	}
}

func TestACommandIsRepeatedIfTheDeletionHasJustEnded(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /operations", []state.Operation{job12(state.JobPrune, state.OutcomeDone, 60, nil).Operation})
	f.On("POST /backup", func(int, *http.Request) (any, error) {
		return nil, api.Conflictf(state.CodeOperationInProgress, "operation 12 is in progress")
	})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "create")
	if requests := f.Made("POST /backup"); requests != 2 {
		t.Errorf("%d requests, want 2: %+v", requests, got)
	}
}

func TestBackupCreateShowsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := job12(state.JobBackup, running, 0, nil)
		f := runningJob(t, first, job12(state.JobBackup, running, 3, nil), job12(state.JobBackup, running, 4, copying(0)), ctltest.ErrDown, job12(state.JobBackup, running, 12, copying(400*pg.MB)), backupDone())
		first.Operation.Job.Note = "no standby is available, so the backup is taken from the primary"
		f.Always("POST /backup", first)
		got := ctltest.Operator{Cluster: f}.Run(context.Background(), "backup", "create", "--name", "before-migration", "--from", "b", "--repository", "main", "--schedule", "daily")
		want := `Operation 12: back up daily on b.
Note: no standby is available, so the backup is taken from the primary.
  wait  node b: waiting for ramd to start the job
  start backing up, 0 B of 1.2 GB
  the cluster is not responding, retrying: could not reach ramd (127.0.0.1:8080: connection refused): check that ramd is running, or specify other nodes with --addr
  the cluster is responding again
  done  backing up, at 50 MB/s [20s]
Done after 24s: backup 20261122T030000Z-daily, 1.2 GB, stored as 400 MB (3.0 : 1).
`
		if diff := cmp.Diff(want, got.Stdout); diff != "" || got.Code != 0 || got.Stderr != "" {
			t.Errorf("exit code %d, %s\n%s", got.Code, got.Stderr, diff)
		}
		var sent api.CreateBackupRequest
		f.Sent("POST /backup", &sent)
		wanted := api.CreateBackupRequest{Schedule: "daily", Repository: "main", From: "b", Name: "before-migration", By: "ann@desk"}
		if diff := cmp.Diff(wanted, sent); diff != "" {
			t.Error(diff)
		}
	})
}

// A long transfer logs a line periodically, with the recent rate.
func TestBackupCreateShowsRateAndRemainingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		f := runningJob(t)
		f.On("GET /operations/12", func(int, *http.Request) (any, error) {
			seconds := int(time.Since(begin).Seconds())
			if seconds >= 24 {
				return backupDone(), nil
			}
			return job12(state.JobBackup, running, seconds, copying(pg.Bytes(seconds)*50*pg.MB)), nil
		})
		got := ctltest.Operator{Cluster: f}.Run(context.Background(), "backup", "create")
		for _, line := range []string{"  ...   backing up, 500 MB of 1.2 GB, 50 MB/s, 15s left [10s]\n", "  ...   backing up, 1000 MB of 1.2 GB, 50 MB/s, 5.0s left [20s]\n"} {
			if !strings.Contains(got.Stdout, line) {
				t.Errorf("no %q in\n%s", line, got.Stdout)
			}
		}
	})
}

func TestBackupCreateOutcomes(t *testing.T) {
	ended := func(current state.Outcome, change func(*state.Operation)) api.OperationResponse {
		a := job12(state.JobBackup, current, 3, nil)
		change(&a.Operation)
		return a
	}
	busy := job12(state.JobBackup, running, 1, copying(pg.MB))
	unknown := ctltest.HTTPError{Status: http.StatusNotFound, Message: "there is no operation 12"}
	for _, rule := range []struct {
		name      string
		responses []any
		args      []string
		code      int
		outcome   string
		wantText  string // on standard error
	}{
		{"done", []any{busy, backupDone()}, nil, 0, follow.Done, ""},
		{
			"failed",
			[]any{busy, ended(state.OutcomeFailed, func(j *state.Operation) { j.Message = "no space left on device" })},
			nil, 1, follow.Failed,
			"ramctrl: operation 12 (backup) failed on b: no space left on device\nThe failed backup does not appear in ramctrl backup list. Once this is resolved, run: ramctrl backup create\n",
		},
		{
			"canceled",
			[]any{busy, ended(state.OutcomeCanceled, func(j *state.Operation) { j.Message = "stopped by bob@desk" })},
			nil, 1, follow.Canceled,
			"canceled: stopped by bob@desk; it does not appear in ramctrl backup list",
		},
		{"the job is not followed", []any{busy}, []string{"--detach"}, 0, follow.Detached, "Follow it with: ramctrl operation follow 12"},
		{"the timeout expires", []any{busy}, []string{"--timeout", "5s"}, 1, follow.TimedOut, "did not finish before --timeout, and continues. Follow it with: ramctrl operation follow 12"},
		{"a new leader has not loaded the job yet", []any{unknown, unknown, backupDone()}, nil, 0, follow.Done, ""},
		{"the job stays unknown", []any{unknown}, nil, 1, follow.Unknown, "there is no operation 12"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := runningJob(t, rule.responses...)
				got := ctltest.Operator{Cluster: f}.Run(context.Background(), append([]string{"backup", "create", "-o", "json"}, rule.args...)...)
				var result follow.OperationResult
				ctltest.DecodeOnly(t, got.Stdout, &result)
				if got.Code != rule.code || result.Outcome != rule.outcome || result.Operation.ID != 12 || !strings.Contains(got.Messages(), rule.wantText) {
					t.Errorf("exit code %d, outcome %s\n%s", got.Code, result.Outcome, got.Stderr)
				}
			})
		})
	}
}

func TestCtrlCLeavesAJobRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(5*time.Second, cancel)
		f := runningJob(t, job12(state.JobBackup, running, 1, copying(pg.MB)))
		got := ctltest.Operator{Cluster: f}.Run(ctx, "backup", "create")
		want := "ramctrl: stopped following; operation 12 continues. Follow it with: ramctrl operation follow 12. Cancel it with: ramctrl operation cancel 12\n"
		if got.Code != 1 || got.Stderr != want {
			t.Errorf("exit code %d, %q", got.Code, got.Stderr)
		}
	})
}

// On a terminal, the progress line is redrawn in place.
func TestJobProgressIsRedrawnOnATerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stdout strings.Builder
		f := runningJob(t, job12(state.JobBackup, running, 2, copying(pg.MB)), job12(state.JobBackup, running, 4, copying(101*pg.MB)), backupDone())
		sys := cli.System{
			Args: []string{"backup", "create"}, Stdin: strings.NewReader(""), Stdout: &stdout, Stderr: &stdout,
			LookupEnv: func(name string) (string, bool) {
				return map[string]string{"RAM_TOKEN": ctltest.Token, "NO_COLOR": "1"}[name], true
			},
			InteractiveOut: true, Size: func() (int, int) { return 80, 24 },
		}
		if code := ctltest.Run(t.Context(), f, sys); code != 0 {
			t.Fatalf("code %d: %s", code, stdout.String())
		}
		want := "  ...   backing up, 1.0 MB of 1.2 GB [0.0s]\n  operation 12 (backup) [2.0s]\n" +
			"\x1b[2A\x1b[J  ...   backing up, 101 MB of 1.2 GB, 50 MB/s, 22s left [2.0s]\n  operation 12 (backup) [4.0s]\n" +
			"\x1b[2A\x1b[J  done  backing up, at 50 MB/s [22s]\n"
		if !strings.Contains(stdout.String(), want) {
			t.Errorf("%q", stdout.String())
		}
	})
}

func TestOutcomesOfOtherJobs(t *testing.T) {
	for _, rule := range []struct {
		name     string
		args     []string
		call     string
		kind     state.JobKind
		quick    bool
		text     string
		code     int
		wantText string
		fails    string
	}{
		{"a verification", []string{"verify"}, "POST /backup/verify", state.JobVerify, false, "checked 5 pages", 0, "Done after 24s: backup 20261122T030000Z-daily was restored without an error (checked 5 pages).\n", ""},
		{"a quick check", []string{"verify", "latest", "--quick"}, "POST /backup/verify", state.JobVerify, true, "3 parts", 0, "Done after 24s: the stored data of backup 20261122T030000Z-daily is undamaged (3 parts).\n", ""},
		{"a failed verification", []string{"verify"}, "POST /backup/verify", state.JobVerify, false, "", 1, "See ramctrl backup list. If it shows damage, take a new backup with: ramctrl backup create", "page 7 is damaged"},
		{"a restore point", []string{"point", "daily"}, "POST /backup/point", state.JobRestorePoint, false, "", 0, "Done after 24s: restore point daily is at LSN 0/5000060.\nRestore the cluster to it with: ramctrl backup restore --to-point daily\n", ""},
	} {
		t.Run(rule.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				end := job12(rule.kind, state.OutcomeDone, 24, nil)
				end.Operation.Job.Quick, end.Operation.Job.Result.Text, end.Operation.Job.Result.LSN = rule.quick, rule.text, 0x5000060
				if rule.fails != "" {
					end.Operation.Outcome, end.Operation.Message = state.OutcomeFailed, rule.fails
				}
				f := runningJob(t, end)
				f.Always(rule.call, job12(rule.kind, running, 0, nil))
				got := ctltest.Operator{Cluster: f}.Run(context.Background(), append([]string{"backup"}, rule.args...)...)
				if got.Code != rule.code || !strings.Contains(got.Stdout+got.Stderr, rule.wantText) || !strings.Contains(got.Stderr, rule.fails) {
					t.Errorf("exit code %d\n%s%s", got.Code, got.Stdout, got.Stderr)
				}
			})
		})
	}
}

func TestVerifyTakesTheLatestBackupByDefault(t *testing.T) {
	f := runningJob(t, job12(state.JobVerify, state.OutcomeDone, 1, nil))
	f.Always("POST /backup/verify", job12(state.JobVerify, running, 0, nil))
	for _, c := range []struct {
		args []string
		want api.VerifyBackupRequest
	}{
		{nil, api.VerifyBackupRequest{Backup: "latest", By: "ann@desk"}},
		{[]string{dailyID, "--quick", "--node", "c", "--repository", "main"}, api.VerifyBackupRequest{Repository: "main", Backup: dailyID, Quick: true, Node: "c", By: "ann@desk"}},
	} {
		if got := (ctltest.Operator{Cluster: f}).Run(t.Context(), append([]string{"backup", "verify", "--detach"}, c.args...)...); got.Code != 0 {
			t.Fatalf("%+v", got)
		}
		var sent api.VerifyBackupRequest
		f.Sent("POST /backup/verify", &sent)
		if diff := cmp.Diff(c.want, sent); diff != "" {
			t.Error(diff)
		}
	}
}

func TestCancelWaitsUntilTheJobHasEnded(t *testing.T) {
	for _, rule := range []struct {
		name     string
		state    state.Outcome
		code     int
		wantText string
	}{
		{"canceled", state.OutcomeCanceled, 0, "Canceled after 2.0s: stopped by ann@desk; it does not appear in ramctrl backup list.\n"},
		{"already finished", state.OutcomeDone, 1, "operation 12 (backup) done"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				canceling := job12(state.JobBackup, running, 2, copying(pg.MB))
				stop := canceling.Operation.CancelJob("ann@desk")
				canceling.Operation.Phase, canceling.Operation.Message = stop.Phase, stop.Message
				end := canceling
				end.Operation.Outcome = rule.state
				f := runningJob(t, canceling, end)
				f.Always("POST /operations/cancel", canceling.Operation)
				got := ctltest.Operator{Cluster: f}.Run(context.Background(), "operation", "cancel", "12", "--auto-approve")
				var sent api.CancelOperationRequest
				f.Sent("POST /operations/cancel", &sent)
				if got.Code != rule.code || !strings.Contains(got.Stdout+got.Stderr, rule.wantText) || sent.ID != 12 || !strings.Contains(got.Stdout, "canceling") {
					t.Errorf("%+v", got)
				}
			})
		})
	}
}

// The JSON output includes the complete job.
func TestJobJSONHasTheWholeJob(t *testing.T) {
	f := runningJob(t, backupDone())
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "create", "-o", "json")
	var out map[string]any
	if err := json.Unmarshal([]byte(got.Stdout), &out); err != nil {
		t.Fatal(err)
	}
	op, _ := out["operation"].(map[string]any)
	job, _ := op["job"].(map[string]any)
	result, _ := job["result"].(map[string]any)
	if out["format"] != 1.0 || out["outcome"] != "done" || out["elapsed_ms"] != 24000.0 || op["outcome"] != "done" || result["backup"] != dailyID {
		t.Errorf("%s", got.Stdout)
	}
}
