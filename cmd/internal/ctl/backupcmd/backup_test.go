package backupcmd

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func twoBackups() []api.BackupInfo {
	at := time.Date(2026, 11, 22, 3, 0, 0, 0, time.UTC)
	daily := api.BackupInfo{Repository: "main", CatalogBackup: state.CatalogBackup{ID: dailyID, Name: "daily", Finished: at, Size: 1200 * pg.MB, Stored: 400 * pg.MB}}
	manual := api.BackupInfo{Repository: "main", CatalogBackup: state.CatalogBackup{ID: manualID, Name: "before-migration", Finished: at.Add(7 * time.Hour), Size: 1200 * pg.MB, Stored: 400 * pg.MB, Invalid: "a part is missing"}}
	return []api.BackupInfo{manual, daily}
}

func TestBackupList(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /backups", twoBackups())
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "list")
	lines := strings.Split(got.Stdout, "\n")
	if got.Code != 0 || len(lines) != 4 || !strings.HasPrefix(lines[1], dailyID) || !strings.HasSuffix(lines[2], "BROKEN: a part is missing") {
		t.Errorf("%+v", got)
	}
	var out struct {
		Format  int
		Backups []api.BackupInfo
	}
	ctltest.DecodeOnly(t, ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "list", "-o", "json").Stdout, &out)
	if out.Format != 1 || len(out.Backups) != 2 || out.Backups[0].ID != dailyID {
		t.Errorf("%+v", out)
	}
	f.On("GET /backups", func(_ int, r *http.Request) (any, error) {
		if r.URL.Query().Get("repository") != "offsite" {
			return nil, errors.New("another repository was requested")
		}
		return []api.BackupInfo{}, nil
	})
	got = ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "list", "--repository", "offsite")
	if got.Code != 0 || got.Stdout != "There are no backups yet. Take a backup with: ramctrl backup create\n" {
		t.Errorf("%+v", got)
	}
	if got := (ctltest.Operator{Cluster: f}).Run(t.Context(), "backup", "list", "--repository", "offsite", "-o", "json"); !strings.Contains(got.Stdout, `"backups": []`) {
		t.Errorf("%+v", got)
	}
}

func TestBackupListShowsOnlyWholeSecondsThatCanBeRestored(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /backups", twoBackups())
	since := time.Date(2027, 1, 1, 2, 0, 0, 5e8, time.UTC)
	f.Always("GET /backup/restorable", api.Restorable{Periods: []api.Period{
		{RecoveryRange: api.RecoveryRange{Since: since, Until: since.Add(time.Minute), Timeline: 1, Gap: "X"}},
	}})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "list")
	if !strings.Contains(got.Stdout, ":00:01 to ") || !strings.Contains(got.Stdout, ":01:00, on timeline 1; then a gap") {
		t.Errorf("%+v", got)
	}
}

func TestWithoutARepositoryTheHintIsToAddOne(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /backups", []api.BackupInfo{})
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: ctltest.Spec()})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "list")
	if got.Code != 0 || !strings.Contains(got.Stdout, "add a repository") || strings.Contains(got.Stdout, "create") {
		t.Errorf("backup list: %+v", got)
	}
}

func TestBeforeTheFirstApplyBackupsMayExist(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /backups", []api.BackupInfo{})
	f.Always("GET /spec", api.SpecResponse{Spec: ctltest.Spec()})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "list")
	if got.Code != 0 || !strings.Contains(got.Stdout, "no repository was read") {
		t.Errorf("backup list: %+v", got)
	}
}

func TestBackupShow(t *testing.T) {
	f := newCluster(t)
	detail := api.BackupDetail{BackupInfo: twoBackups()[1], Objects: []api.BackupObject{{Name: "part-00001.tar.zst", SHA256: "ab12"}}}
	f.Always("GET /backups/latest", detail)
	f.Always("GET /backups/"+dailyID, detail)
	for _, c := range []struct {
		args    []string
		objects bool
	}{{nil, false}, {[]string{"latest", "-v"}, true}, {[]string{dailyID, "-o", "json"}, true}} {
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), append([]string{"backup", "show"}, c.args...)...)
		if got.Code != 0 || !strings.Contains(got.Stdout, dailyID) || strings.Contains(got.Stdout, "part-00001") != c.objects {
			t.Errorf("%q: %+v", c.args, got)
		}
	}
}

func TestDeleteNeedsConfirmation(t *testing.T) {
	for _, rule := range []struct {
		name     string
		typed    *string
		args     []string
		made     int
		wantText string
	}{
		{"no terminal", nil, []string{dailyID}, 0, "cannot prompt for confirmation without a terminal, so nothing was changed: add --auto-approve"},
		{"declined", new("n\n"), []string{dailyID}, 0, "not confirmed: nothing was changed"},
		{"an unknown backup", new("yes\n"), []string{dailyID, "20261101T030000Z-daily"}, 0, "there is no backup 20261101T030000Z-daily, so nothing was deleted: see ramctrl backup list"},
		{"yes", new("yes\n"), []string{dailyID, manualID, dailyID}, 1, "Delete these 2 backups, with the blocks and the WAL"},
		{"with --auto-approve", nil, []string{dailyID, "--auto-approve"}, 1, "Done after 1.0s: deleted " + dailyID + ", and 7 WAL files"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				end := job12(state.JobPrune, state.OutcomeDone, 1, nil)
				end.Operation.Job.Result = state.JobResult{Deleted: []string{dailyID}, Segments: 7}
				f := runningJob(t, end)
				f.Always("GET /backups", twoBackups())
				f.Always("POST /backup/delete", job12(state.JobPrune, running, 0, nil))
				got := ctltest.Operator{Cluster: f, Input: rule.typed}.Run(context.Background(), append([]string{"backup", "delete"}, rule.args...)...)
				if f.Made("POST /backup/delete") != rule.made || !strings.Contains(got.Stdout+got.Stderr, rule.wantText) || (got.Code == 0) != (rule.made == 1) {
					t.Errorf("%+v", got)
				}
				if rule.name == "yes" {
					var sent api.DeleteBackupsRequest
					f.Sent("POST /backup/delete", &sent)
					if diff := cmp.Diff([]string{dailyID, manualID}, sent.Backups); diff != "" {
						t.Error(diff)
					}
				}
			})
		})
	}
}

func TestBackupUsage(t *testing.T) {
	for _, c := range []struct {
		args     string
		wantText string
	}{
		{"backup bogus", `unknown command "bogus" for "ramctrl backup"`},
		{"backup create --name Daily", `the name "Daily" cannot be used`},
		{"backup create --name ../x", `the name "../x" cannot be used`},
		{"backup create now", "unknown command"},
		{"backup point", "expected one argument"},
		{"backup point Before", `"Before" cannot be used`},
		{"backup verify Yesterday", `"Yesterday" is not the identifier of a backup`},
		{"backup show a/../b", "is not the identifier of a backup"},
		{"backup delete", "requires at least 1 arg"},
		{"backup delete latest", "latest cannot be used here"},
		{"backup restore --to-lsn 5", `--to-lsn "5" is not of the form`},
		{"backup restore --to-lsn 0/0", `--to-lsn "0/0" is not of the form`},
		{"backup restore --to-lsn 0/1 --to-backup-end", "--to-lsn and --to-backup-end cannot be combined"},
		{"backup restore --to-time yesterday", `--to-time "yesterday" is not a time`},
		{"backup restore --backup Yesterday", "is not the identifier of a backup"},
	} {
		f := newCluster(t)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), strings.Fields(c.args)...)
		if got.Code != 2 || !strings.Contains(got.Stderr, c.wantText) || len(f.Calls()) > 0 {
			t.Errorf("%s: %+v, %q", c.args, got, f.Calls())
		}
	}
}

func TestKeygen(t *testing.T) {
	f := newCluster(t)
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "keygen")
	if _, err := age.ParseIdentities(strings.NewReader(got.Stdout)); err != nil || got.Code != 0 {
		t.Errorf("%v: %+v", err, got)
	}
	if !strings.Contains(got.Stderr, "EVERY data node") || strings.Contains(got.Stderr, "AGE-SECRET-KEY") {
		t.Errorf("standard error: %s", got.Stderr)
	}

	path := filepath.Join(t.TempDir(), "backup.key")
	got = ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "keygen", "--out", path)
	text, err := os.ReadFile(path)
	if err != nil || got.Code != 0 || strings.Contains(got.Stdout+got.Stderr, "AGE-SECRET-KEY") {
		t.Fatalf("%v: %+v", err, got)
	}
	if _, err := age.ParseIdentities(strings.NewReader(string(text))); err != nil {
		t.Error(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("key file: got mode %v, error %v; want mode 0600", info.Mode(), err)
	}

	again := ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "keygen", "--out", path, "-o", "json")
	after, err := os.ReadFile(path)
	if err != nil || again.Code != 1 || string(after) != string(text) || !strings.Contains(again.Stderr, "already exists and may be the only copy") {
		t.Errorf("%v: %+v", err, again)
	}
	var out keyOutput
	ctltest.DecodeOnly(t, ctltest.Operator{Cluster: f}.Run(t.Context(), "backup", "keygen", "-o", "json").Stdout, &out)
	if !strings.Contains(out.Key, "AGE-SECRET-KEY-1") {
		t.Error("no key in the JSON")
	}
	if len(f.Calls()) > 0 {
		t.Errorf("a cluster was contacted: %q", f.Calls())
	}
}

func TestCompletionOfBackupsJobsAndSpecNames(t *testing.T) {
	c := ctltest.Spec()
	c.Repositories = []spec.Repository{{Name: "main"}, {Name: "offsite"}}
	c.Backups = []spec.Backup{{Name: "daily"}}
	f := newCluster(t)
	f.Always("GET /backups", twoBackups())
	f.Always("GET /spec", api.SpecResponse{Revision: 3, Spec: c})
	f.Always("GET /operations", []state.Operation{{ID: 12}, {ID: 13}})
	for args, want := range map[string][]string{
		"backup show ":                   {"latest", manualID, dailyID},
		"backup delete " + dailyID + " ": {manualID},
		"backup restore --backup ":       {"latest", manualID, dailyID},
		"operation follow ":              {"13", "12"},
		"backup list --repository ":      {"main", "offsite"},
		"backup create --from ":          {"standby", "primary", "a", "b"},
		"backup create --schedule ":      {"daily"},
		"backup verify latest ":          nil,
		"backup ":                        {"claim", "create", "delete", "download", "drops", "extract", "keep", "keygen", "list", "open", "point", "restore", "retention", "show", "verify"},
	} {
		words := append([]string{"__complete"}, strings.Split(args, " ")...)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), words...)
		var offered []string
		for line := range strings.Lines(got.Stdout) {
			word, _, _ := strings.Cut(strings.TrimSpace(line), "\t")
			if word != "" && !strings.HasPrefix(word, ":") {
				offered = append(offered, word)
			}
		}
		if diff := cmp.Diff(want, offered); diff != "" {
			t.Errorf("%q: %s", args, diff)
		}
	}
	offline := ctltest.Operator{Cluster: newCluster(t)}.Run(t.Context(), "__complete", "backup", "show", "")
	if offline.Code != 0 || strings.TrimSpace(offline.Stdout) != ":4" {
		t.Errorf("without a cluster: %+v", offline)
	}
}

func TestClaimNeedsConfirmation(t *testing.T) {
	for _, rule := range []struct {
		name    string
		found   api.ClaimRepositoryResponse
		args    []string
		code    int
		claimed bool // whether the claim was sent
		output  string
	}{
		{"already owned by this cluster", api.ClaimRepositoryResponse{Repository: "main", Own: true}, nil, 0, false, "already belongs to this cluster"},
		{"the cluster stays isolated", api.ClaimRepositoryResponse{Repository: "main", Own: true, Isolated: true}, nil, 0, false, "--end-isolation"},
		{"no prompt is possible", api.ClaimRepositoryResponse{Repository: "main", ClusterID: "x"}, nil, 1, false, "--auto-approve"},
		{"with --auto-approve", api.ClaimRepositoryResponse{Repository: "main", ClusterID: "x"}, []string{"--auto-approve"}, 0, true, "now belongs to this cluster"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			f := newCluster(t)
			f.Always("POST /backup/takeover", rule.found)
			got := ctltest.Operator{Cluster: f}.Run(context.Background(), append([]string{"backup", "claim"}, rule.args...)...)
			if got.Code != rule.code || !strings.Contains(got.Stdout+got.Stderr, rule.output) {
				t.Errorf("exit code %d\n%s%s", got.Code, got.Stdout, got.Stderr)
			}
			var sent api.ClaimRepositoryRequest
			f.Sent("POST /backup/takeover", &sent)
			if sent.DryRun == rule.claimed {
				t.Errorf("sent %+v", sent)
			}
		})
	}
}
