package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/fleet"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/spec/specfile"
)

// statusSet is the JSON output of status --recursive.
type statusSet struct {
	Format int `json:"format"`
	// Healthy is set if no cluster has a problem.
	Healthy  bool                   `json:"healthy"`
	Clusters []render.ClusterStatus `json:"clusters"`
}

// statusRecursive shows the status of every cluster whose spec is below a directory. It fails if any cluster has a
// problem.
func (a app) statusRecursive(ctx context.Context, f fleet.Flags, opts specfile.Options) error {
	opts.LookupEnv = a.Sys.LookupEnv
	clusters, err := fleet.Visit(ctx, a.App, f, opts, func(s fleet.Spec, client *api.Client, err error) render.ClusterStatus {
		c := render.ClusterStatus{Path: s.Path}
		if s.Cluster != nil {
			c.Cluster = s.Cluster.Name
		}
		var current status.Status
		if err == nil {
			current, err = a.currentStatus(ctx, client)
		}
		if err != nil {
			c.Problem, _, _ = strings.Cut(cli.ExplainError(err).Error(), "\n")
		} else {
			c.Status, c.Problem = &current, problemOf(c.Cluster, current)
		}
		// For an invalid spec, err is the text of all diagnostics. First summarizes them in one line.
		if s.Diagnostics.HasErrors() {
			c.Problem = s.Diagnostics.First()
		}
		return c
	})
	if err != nil {
		return err
	}
	healthy := !slices.ContainsFunc(clusters, func(c render.ClusterStatus) bool { return c.Problem != "" })
	err = a.Show(statusSet{Format: cli.OutputFormat, Healthy: healthy, Clusters: clusters}, render.Statuses(clusters, a.Style()))
	if err != nil {
		return err
	}
	if !healthy {
		return cli.ExitError
	}
	return nil
}

// problemOf returns the first reason for which ramctrl health would fail, or "" if there is none.
func problemOf(name string, s status.Status) string {
	if s.Cluster != name {
		return fmt.Sprintf("the hosts belong to cluster %s", s.Cluster)
	}
	switch problems := s.Causes().Errors().Texts(); len(problems) {
	case 0:
		return ""
	case 1:
		return problems[0]
	default:
		return fmt.Sprintf("%s (and %d more)", problems[0], len(problems)-1)
	}
}
