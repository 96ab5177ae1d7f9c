package ctl

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/backupcmd"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/clustercmd"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/cmd/internal/ctl/operationcmd"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

func newCluster(t *testing.T) *ctltest.Cluster {
	return ctltest.NewCluster(t, func(a *cli.App) []*cobra.Command { return []*cobra.Command{versionCommand(a)} })
}

func TestVersionNamesEveryRamd(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /nodes", []api.NodeInfo{
		{NodeStatus: status.NodeStatus{Name: "a", Ramd: "v1.0.0"}},
		{NodeStatus: status.NodeStatus{Name: "b"}},
	})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "version")
	if got.Code != 0 || got.Stderr != "" || !strings.HasSuffix(got.Stdout, "ramd on a: v1.0.0\nramd on b: unknown\n") {
		t.Errorf("%+v", got)
	}
}

func TestUnknownSubcommandIsAUsageError(t *testing.T) {
	f := ctltest.NewCluster(t, func(a *cli.App) []*cobra.Command {
		return slices.Concat(
			clustercmd.Commands(a), clustercmd.SecretsCommands(a), clustercmd.PauseCommands(a),
			[]*cobra.Command{backupcmd.Command(a), operationcmd.Command(a)},
		)
	})
	for _, group := range []string{"token", "secrets", "notify", "operation", "backup", "replication", "example"} {
		o := ctltest.Operator{Cluster: f}
		if got := o.Run(t.Context(), group, "revok", "ann"); got.Code != 2 || !strings.Contains(got.Stderr, "unknown command") {
			t.Errorf("%s revok: %+v", group, got)
		}
		if got := o.Run(t.Context(), group); got.Code != 0 || !strings.Contains(got.Stdout, "Available Commands:") {
			t.Errorf("%s: %+v", group, got)
		}
	}
}

func TestErrorsAreJSONIfTheOutputIs(t *testing.T) {
	forbidden := ctltest.HTTPError{Status: http.StatusForbidden, Message: "a <viewer> may not"}
	for _, c := range []struct {
		args          string
		response      error
		exit          int
		code, message string
	}{
		{"nodes -o json", forbidden, 1, "forbidden", "a <viewer> may not"},
		{"nodes -o json", ctltest.ErrDown, 1, "unreachable", "could not reach ramd"},
		{"nodes -o json --token-file /missing", nil, 1, "failed", "could not read the token"},
		{"events -o json --limit 0", nil, 2, "usage", "invalid --limit 0"},
		{"nodes --bogus -o json", nil, 2, "usage", "unknown flag: --bogus"},
		{"nodse --output=json", nil, 2, "usage", "unknown command"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := ctltest.NewCluster(t, clustercmd.Commands)
			f.On("GET /nodes", func(int, *http.Request) (any, error) { return nil, c.response })
			got := ctltest.Operator{Cluster: f}.Run(t.Context(), strings.Fields(c.args)...)
			want := `{"format":1,"error":{"code":"` + c.code + `","message":"` + c.message
			ctltest.DecodeOnly(t, got.Stderr, new(any))
			if got.Code != c.exit || got.Stdout != "" || !strings.HasPrefix(got.Stderr, want) {
				t.Errorf("%s: got %+v, want exit code %d and %s", c.args, got, c.exit, want)
			}
		})
	}
}
