package ramd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/spec"
)

func infoCommand() *cobra.Command {
	return newInfoCommand(outputJSON, "info", "Show the complete state of the ramd on this host, as JSON")
}

func statusCommand() *cobra.Command {
	return newInfoCommand(outputText, "status", "Show the state of the ramd on this host and of its PostgreSQL")
}

// newInfoCommand returns a command that shows api.Info in the given default format.
func newInfoCommand(defaultFormat, name, short string) *cobra.Command {
	var l localRamd
	cmd := &cobra.Command{
		Use: name, Short: short, Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			info, err := l.info(cmd.Context())
			if err != nil {
				return err
			}
			if l.output == outputText {
				return printStatus(cmd.OutOrStdout(), info)
			}
			encoder := json.NewEncoder(cmd.OutOrStdout())
			if defaultFormat == outputJSON { // ramd info is read by humans
				encoder.SetIndent("", "  ")
			}
			return encoder.Encode(info)
		},
	}
	l.addFlags(cmd)
	l.addOutput(cmd, defaultFormat)
	return cmd
}

func (l *localRamd) info(ctx context.Context) (api.Info, error) {
	client, err := l.client(ctx)
	if err != nil {
		return api.Info{}, err
	}
	return api.InfoRoute.Call(ctx, client)
}

func healthCommand() *cobra.Command {
	var l localRamd
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Exit with 0 if the cluster is healthy, otherwise with 1",
		Long: `Queries the ramd on this host for the health of the cluster, and lists any problems.
Exit code 0 means healthy, 1 not healthy or no response, and 3 that ramd is not running on this host.`,
		Example: `  ramd health
  ramd health -o json`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client, err := l.client(cmd.Context())
			if err != nil {
				return err
			}
			now, err := api.StatusRoute.Call(cmd.Context(), client)
			if err != nil {
				return err
			}
			return l.printHealth(cmd.OutOrStdout(), now)
		},
	}
	l.addFlags(cmd)
	l.addOutput(cmd, outputText)
	return cmd
}

// healthOutput is the JSON output of ramd health.
type healthOutput struct {
	Cluster string   `json:"cluster"`
	Healthy bool     `json:"healthy"`
	Reasons []string `json:"reasons"`
}

// errUnhealthy makes Main return exitError without a message, since the problems have already been printed.
var errUnhealthy = errors.New("the cluster is not healthy")

func (l *localRamd) printHealth(out io.Writer, now status.Status) error {
	reasons := now.Problems()
	verdict := healthOutput{Cluster: now.Cluster, Healthy: len(reasons) == 0, Reasons: reasons}
	text := fmt.Sprintf("Cluster %s is healthy.", now.Cluster)
	if !verdict.Healthy {
		causes := now.Causes().Errors().Texts()
		text = fmt.Sprintf("Cluster %s is not healthy:\n  ! %s", now.Cluster, strings.Join(causes, "\n  ! "))
	}
	if err := l.print(out, verdict, "%s", text); err != nil {
		return err
	}
	if !verdict.Healthy {
		return errUnhealthy
	}
	return nil
}

func printStatus(out io.Writer, info api.Info) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	line := func(name, format string, args ...any) {
		if v := fmt.Sprintf(format, args...); v != "" {
			fmt.Fprintf(w, "%s\t%s\n", name, v)
		}
	}
	line("node", "%s of cluster %s", info.Node, info.Cluster)
	line("ramd", "%s, pid %d, up %s", info.Version, info.PID, spec.Duration(time.Since(info.Started).Round(time.Second)))
	line("phase", "%s", info.Phase)
	line("reason", "%s", info.Reason)
	line("raft", "%s, %s", info.RaftState, describeLeader(info.Leader))
	line("data directory", "%s", info.DataDir)
	if r := info.Report; r != nil && r.Server.State != "" {
		role := ""
		if r.Server.State == pg.ServerRunning {
			role = "primary, "
			if r.Server.Recovery {
				role = "standby, "
			}
		}
		line("postgresql", "%s%s%s", role, r.Server.State, describeData(r.Data.State))
		if r.Problem != nil {
			line("problem", "%s", r.Problem.Text)
		}
	}
	return w.Flush()
}

func describeLeader(leader string) string {
	if leader == "" {
		return "no leader is known: a majority of the voters must be up"
	}
	return "the leader is " + leader
}

// describeData returns a suffix that describes an absent or foreign PostgreSQL data directory, and otherwise "".
func describeData(found pg.DirState) string {
	switch found {
	case pg.DirAbsent:
		return ", it has no data here"
	case pg.DirForeign:
		return ", and its data directory contains unrelated files"
	}
	return ""
}
