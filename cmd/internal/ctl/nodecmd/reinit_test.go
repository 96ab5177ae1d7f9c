package nodecmd

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const dailyID = "20261122T030000Z-daily"

func TestReinitFromABackup(t *testing.T) {
	c := ctltest.Spec()
	c.Repositories = []spec.Repository{{Name: "main", URL: "file:///srv/backups"}}
	two := ctltest.Spec()
	two.Repositories = []spec.Repository{{Name: "main"}, {Name: "offsite"}}
	order := func(repository, id string) *state.RestoreSource {
		return &state.RestoreSource{Repository: repository, Backup: id}
	}
	for _, rule := range []struct {
		name     string
		spec     *spec.Cluster
		args     []string
		code     int
		want     *state.RestoreSource
		wantText string
	}{
		{"the primary", c, nil, 0, nil, "with a new clone of primary a?"},
		{"the latest backup", c, []string{"--from", "backup"}, 0, order("main", "latest"), "with the latest backup in repository main?"},
		{"a backup by ID", two, []string{"--from", "backup:" + dailyID, "--repository", "offsite"}, 0, order("offsite", dailyID), "with backup " + dailyID + " in repository offsite?"},
		{"several repositories", two, []string{"--from", "backup"}, 2, nil, "select one of main, offsite with --repository"},
		{"an unknown repository", c, []string{"--from", "backup", "--repository", "x"}, 2, nil, `there is no repository "x": the spec has main`},
		{"no repository", ctltest.Spec(), []string{"--from", "backup"}, 1, nil, "the spec has no repository"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			f := newCluster(t)
			f.Always("GET /status", ctltest.Status())
			f.Always("GET /spec", api.SpecResponse{Revision: 3, Spec: rule.spec})
			f.Always("POST /reinit", api.RunStarted{Run: 7})
			got := ctltest.Typing(f, "yes\n").Run(t.Context(), append([]string{"reinit", "b", "--detach"}, rule.args...)...)
			if got.Code != rule.code || !strings.Contains(got.Stdout+got.Stderr, rule.wantText) {
				t.Fatalf("%+v", got)
			}
			if rule.code != 0 {
				if f.Made("POST /reinit") > 0 {
					t.Error("the request was sent despite the error")
				}
				return
			}
			var sent api.NodesRequest
			f.Sent("POST /reinit", &sent)
			if diff := cmp.Diff(rule.want, sent.Restore); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestReinitUsage(t *testing.T) {
	for args, wantText := range map[string]string{
		"reinit b --from disk":       `invalid --from "disk": must be primary, backup or backup:ID`,
		"reinit b --from backup:x":   "is not the identifier of a backup",
		"reinit b --repository main": "--repository needs --from backup",
	} {
		f := newCluster(t)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), strings.Fields(args)...)
		if got.Code != 2 || !strings.Contains(got.Stderr, wantText) || len(f.Calls()) > 0 {
			t.Errorf("%s: %+v, %q", args, got, f.Calls())
		}
	}
}

func TestReinitCompletesItsSource(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /backups", []api.BackupInfo{{CatalogBackup: state.CatalogBackup{ID: dailyID}}})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "__complete", "reinit", "b", "--from", "")
	want := "primary\nbackup\tthe latest\nbackup:" + dailyID + "\t"
	if !strings.HasPrefix(got.Stdout, want) {
		t.Errorf("%+v", got)
	}
}
