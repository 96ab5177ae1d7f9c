package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg"
)

func (a app) sessionsCommand() *cobra.Command {
	var node string
	var since days
	var options render.SessionOptions
	cmd := &cobra.Command{
		Use:   "sessions",
		Short: "Show the sessions of PostgreSQL, and which block others",
		Long: `Show the sessions of all nodes. A session that waits for a lock is shown below
the one that blocks it. Only the admin role sees the statements, because they can
contain secrets. With -o json, the output has every process of each server.

With --since, it shows the top statement and wait event of each past period,
without literals. Each node samples its active sessions every ten seconds, and
keeps about a day of samples or more, also across restarts and failovers.

The command needs neither a quorum nor a free connection. Nodes that cannot be
read produce a warning, and the exit code is 1 if no node can.`,
		Example: `  ramctrl sessions
  ramctrl sessions --node b --all
  ramctrl sessions --since 1h
  ramctrl sessions terminate a 4711`,
	}
	cmd.Flags().StringVar(&node, "node", "", "show only the sessions of this `NODE`")
	cmd.Flags().BoolVar(&options.All, "all", false, "also show idle sessions, ramd's own, and all members of long queues")
	cmd.Flags().Var(&since, "since", "summarize the sessions of the last `TIME`, such as 1h")
	cmd.MarkFlagsMutuallyExclusive("all", "since")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		if since > 0 {
			return a.showRecentWork(ctx, client, node, time.Now().Add(-time.Duration(since)))
		}
		resp, err := client.Sessions(ctx, node)
		if err != nil {
			return err
		}
		return a.showSessions(resp, options)
	})
	cmd.AddCommand(a.topStatementsCommand(), a.cancelStatementCommand(), a.terminateSessionCommand())
	return cmd
}

// sessionsOutput is the JSON output of sessions.
type sessionsOutput struct {
	Format int `json:"format"`
	api.SessionsResponse
}

func (a app) showSessions(resp api.SessionsResponse, options render.SessionOptions) error {
	if a.Sys.InteractiveOut && a.Sys.Size != nil {
		options.Width, _ = a.Sys.Size()
	}
	if err := a.reportMissing(resp.Missing, len(resp.Nodes)); err != nil {
		return err
	}
	var trees []string
	for _, node := range slices.Sorted(maps.Keys(resp.Nodes)) {
		trees = append(trees, render.Sessions(node, resp.Nodes[node], options, a.Style()))
	}
	return a.Show(sessionsOutput{cli.OutputFormat, resp}, strings.Join(trees, "\n"))
}

// reportMissing warns of the nodes that could not be read. It returns an error if no node was read.
func (a app) reportMissing(missing map[string]string, read int) error {
	for _, node := range slices.Sorted(maps.Keys(missing)) {
		a.Warn("Warning: could not read the sessions of node %s: %s", node, missing[node])
	}
	if read == 0 {
		return errors.New("no server has returned its sessions: see ramctrl status")
	}
	return nil
}

// workOutput is the JSON output of sessions --since.
type workOutput struct {
	Format int `json:"format"`
	api.WorkResponse
}

func (a app) showRecentWork(ctx context.Context, client *api.Client, node string, since time.Time) error {
	resp, err := client.RecentWork(ctx, node, since)
	if err != nil {
		return err
	}
	if err := a.reportMissing(resp.Missing, len(resp.Nodes)); err != nil {
		return err
	}
	var tables []string
	for _, node := range slices.Sorted(maps.Keys(resp.Nodes)) {
		tables = append(tables, render.RecentWork(node, resp.Nodes[node], a.Style()))
	}
	return a.Show(workOutput{cli.OutputFormat, resp}, strings.Join(tables, "\n"))
}

func (a app) cancelStatementCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "cancel NODE PID",
		Short: "Cancel the current statement of a session",
		Long: `Stop the statement that a session is running. Requires the operator role, and is
audited.

On a primary with synchronous replication, which is the default, this terminates
the session, and the prompt states that. A cancellation could arrive during a
commit, which PostgreSQL would then acknowledge without a standby. On other
servers the client receives an error, and stays connected.`,
		Example: `  ramctrl sessions cancel a 4711`,
		Args:    cobra.ExactArgs(2),
		RunE:    a.Do(a.signalSession(render.Cancellation)),
	}
}

func (a app) terminateSessionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "terminate NODE PID",
		Short: "Terminate a session",
		Long: `Disconnect a session, which rolls back its transaction and releases its locks.
Requires the operator role, and is audited.

A session whose commit waits for a standby is not terminated, because other
sessions would then see a commit that a failover could lose.`,
		Example: `  ramctrl sessions terminate a 4711`,
		Args:    cobra.ExactArgs(2),
		RunE:    a.Do(a.signalSession(render.Termination)),
	}
}

// signalOutput is the JSON output of sessions cancel and sessions terminate.
type signalOutput struct {
	Format  int        `json:"format"`
	Node    string     `json:"node"`
	Session pg.Backend `json:"session"`
	// Terminated is set if the session was terminated, and not only its statement canceled.
	Terminated bool `json:"terminated"`
}

func (a app) signalSession(choose func(string, pg.Activity, pg.Backend) api.SessionAction) cli.Action {
	return func(ctx context.Context, _ *cobra.Command, args []string) error {
		node := args[0]
		pid, err := strconv.ParseUint(args[1], 10, 31)
		if err != nil || pid == 0 {
			return cli.Usagef("invalid PID %q: use a number that ramctrl sessions shows", args[1])
		}
		client, err := a.Client()
		if err != nil {
			return err
		}
		resp, err := client.Sessions(ctx, node)
		if err != nil {
			return err
		}
		if reason, missing := resp.Missing[node]; missing {
			return fmt.Errorf("could not read the sessions of node %s: %s: see ramctrl status", node, reason)
		}
		activity := resp.Nodes[node]
		i := slices.IndexFunc(activity.Backends, func(b pg.Backend) bool { return b.PID == int(pid) })
		if i < 0 {
			return fmt.Errorf("node %s has no session %d: see ramctrl sessions", node, pid)
		}
		session := activity.Backends[i]
		return a.sendSignal(ctx, client, node, activity, session, choose(node, activity, session))
	}
}

// sendSignal shows a session, and signals it after confirmation.
func (a app) sendSignal(
	ctx context.Context, client *api.Client, node string, activity pg.Activity, session pg.Backend, action api.SessionAction,
) error {
	terminate := action.Label == api.LabelTerminate
	result := "Canceled the statement of"
	send := client.CancelStatement
	if terminate {
		result = "Terminated"
		send = client.TerminateSession
	}
	if action.Note != "" {
		a.Warn("%s", action.Note)
	}
	if err := a.Confirm(ctx, render.Session(activity, session, a.Style())+"\n"+action.Prompt); err != nil {
		return err
	}
	request := action.Body
	request.By = a.Sys.User
	if err := send(ctx, node, uint64(session.PID), request); err != nil {
		return err
	}
	text := fmt.Sprintf("%s session %d on node %s.\n", result, session.PID, node)
	return a.Show(signalOutput{cli.OutputFormat, node, session, terminate}, text)
}
