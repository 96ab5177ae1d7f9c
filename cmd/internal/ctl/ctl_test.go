package ctl

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/status"
)

func newCluster(t *testing.T) *ctltest.Cluster {
	return ctltest.NewCluster(t, func(a *cli.App) []*cobra.Command { return []*cobra.Command{versionCommand(a)} })
}

func TestVersionNamesEveryRamd(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /nodes", []api.NodeInfo{
		{NodeStatus: status.NodeStatus{Name: "a"}, Ramd: "v1.0.0"},
		{NodeStatus: status.NodeStatus{Name: "b"}},
	})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "version")
	if got.Code != 0 || got.Stderr != "" || !strings.HasSuffix(got.Stdout, "ramd on a: v1.0.0\nramd on b: unknown\n") {
		t.Errorf("%+v", got)
	}
}
