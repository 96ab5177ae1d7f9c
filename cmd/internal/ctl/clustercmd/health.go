package clustercmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
)

func (a app) healthCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Check whether the cluster is healthy",
		Long: `Exit with 0 if the cluster is healthy. Otherwise, list the problems and exit
with 1. A cluster is healthy if Raft has a quorum, all nodes are healthy, the
cluster matches its spec, any watched spec file is applied, WAL archiving works,
and the cluster could be rebuilt from the newest backup and the archived WAL.

Low disk space, certificates that expire within ten days, and server conditions
such as approaching transaction ID wraparound are reported as warnings. They
fail the check once the disk is full, the certificate has expired or the
condition is critical. A repository without a backup yet is only a warning.
So are the other warnings of "ramctrl status", such as a pause, a staged restore,
or a gap in the WAL of a further archive destination.`,
		Example: `  ramctrl health
  until ramctrl health; do sleep 1; done`,
		Args: cobra.NoArgs,
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		return a.health(ctx, client)
	})
	return cmd
}

// healthOutput is the JSON output of health.
type healthOutput struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"`
	Healthy bool   `json:"healthy"`
	// Paused does not make a cluster unhealthy.
	Paused  bool     `json:"paused"`
	Reasons []string `json:"reasons"`
	// Problems are the same reasons, each with its code.
	Problems state.Reasons `json:"problems"`
	// Disks lists disks that are low on space. Only a full disk makes the cluster unhealthy.
	Disks []string `json:"disks,omitempty"`
	// Certificates lists certificates that expire soon. Only an expired one makes the cluster unhealthy.
	Certificates []string `json:"certificates,omitempty"`
	// Conditions is the list from which the other fields are derived.
	Conditions health.List `json:"conditions,omitempty"`
	// Warnings lists the conditions that do not make the cluster unhealthy.
	Warnings []string `json:"warnings,omitempty"`
}

func (a app) health(ctx context.Context, client *api.Client) error {
	status, err := observedStatus(ctx, client)
	if err != nil {
		return err
	}
	out := healthOutput{
		Format: cli.OutputFormat, Cluster: status.Cluster, Paused: status.Paused,
		Reasons: status.Problems(), Problems: status.Conditions.Reasons(), Conditions: status.Conditions,
		Disks:        status.Conditions.Select(health.DiskSpace, health.SessionTerminated).Texts(),
		Certificates: status.Conditions.Select(health.CertificateExpiring).Texts(),
		Warnings:     status.Conditions.Warnings().Texts(),
	}
	out.Healthy = len(out.Reasons) == 0
	switch {
	case a.JSON():
		err = a.PrintJSON(out)
	case out.Healthy:
		a.Info("Cluster %s is healthy: primary %s, %s, revision %d.", status.Cluster, status.Primary,
			state.Count(len(status.Nodes), "node"), status.Revision)
	default:
		a.Info("Cluster %s is not healthy:\n%s", status.Cluster, render.Alerts(status.Causes().Errors().Texts()))
	}
	if len(out.Warnings) > 0 {
		a.Info("Warnings:\n%s", render.Alerts(out.Warnings))
	}
	if err != nil {
		return err
	}
	if !out.Healthy {
		return cli.ExitError
	}
	return nil
}
