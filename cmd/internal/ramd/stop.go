package ramd

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ramd/daemon"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/spec"
)

const (
	// stopTimeout limits the wait for ramd to stop, including PostgreSQL's shutdown.
	stopTimeout = 3 * time.Minute
	// forceAfter is how long ramd stop --force waits before it kills ramd.
	forceAfter = 10 * time.Second
)

type stopFlags struct{ postgres, force bool }

func stopCommand() *cobra.Command {
	var l localRamd
	var f stopFlags
	cmd := &cobra.Command{
		Use:   "stop",
		Short: "Stop the ramd on this host; PostgreSQL keeps running unless --postgres is given",
		Long: `Stops the ramd on this host and waits until it has exited. Without flags, it stops the
only ramd that runs in the default directory (/var/lib/ram/CLUSTER/NODE as root).`,
		Example: `  ramd stop
  ramd stop --data-dir /srv/ram --postgres`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, r, err := l.find()
			if err != nil {
				return err
			}
			postgres, err := l.stop(cmd.Context(), r.PID, f)
			if err != nil {
				return err
			}
			warning, err := daemon.StopWarning(dir)
			if err != nil {
				warning = fmt.Sprintf("could not read the result of the shutdown: %s; see ramd's log", err)
			}
			if warning != "" {
				fmt.Fprintln(cmd.ErrOrStderr(), "Warning:", warning)
			}
			return l.print(cmd.OutOrStdout(), processOutput{Node: r.Node, Cluster: r.Cluster, Postgres: postgres},
				"ramd of node %s has stopped; %s", r.Node, postgres)
		},
	}
	l.addFlags(cmd)
	l.addOutput(cmd, outputText)
	cmd.Flags().BoolVar(&f.postgres, "postgres", false, "also stop PostgreSQL on this host")
	cmd.Flags().BoolVar(&f.force, "force", false, "kill ramd if it has not stopped after 10 seconds; "+
		"PostgreSQL keeps running, a primary only until its lease expires")
	cmd.MarkFlagsMutuallyExclusive("postgres", "force")
	return cmd
}

// stop stops a ramd and describes the effect on PostgreSQL.
func (l *localRamd) stop(ctx context.Context, pid int, f stopFlags) (postgres string, err error) {
	postgres = l.postgresAfterStop(ctx, f)
	signal, timeout := syscall.SIGTERM, stopTimeout
	if f.postgres {
		signal = stopAllSignal
	}
	if f.force {
		timeout = forceAfter
	}
	if err := syscall.Kill(pid, signal); err != nil {
		return "", fmt.Errorf("stop ramd (pid %d): %w: run this as the user that runs ramd", pid, err)
	}
	err = awaitExit(ctx, pid, timeout)
	if err == nil || !f.force || ctx.Err() != nil {
		return postgres, err
	}
	if unit := serviceOf(ctx, pid); unit != "" {
		// Otherwise systemd would restart ramd after the abnormal exit.
		if out, err := exec.CommandContext(ctx, "systemctl", "stop", "--no-block", unit).CombinedOutput(); err != nil {
			return "", fmt.Errorf("systemctl stop %s: %w: %s", unit, err, strings.TrimSpace(string(out)))
		}
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return "", fmt.Errorf("kill ramd (pid %d): %w", pid, err)
	}
	return "it was killed. PostgreSQL keeps running, but a primary stops when its lease expires unless ramd is " +
		"started again before that", awaitExit(ctx, pid, stopTimeout)
}

// postgresAfterStop queries ramd and describes what will happen to PostgreSQL once ramd has stopped. It waits at most
// one second, because ramd may be hung.
func (l *localRamd) postgresAfterStop(ctx context.Context, f stopFlags) string {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	info, err := l.info(ctx)
	return describeAfterStop(info, err == nil, f)
}

// describeAfterStop describes the state of PostgreSQL once ramd has stopped. known is false if ramd did not respond, in
// which case info is zero.
func describeAfterStop(info api.Info, known bool, f stopFlags) string {
	hasServer := known && info.Report != nil && info.Report.Server.PID != 0
	switch {
	case f.postgres && hasServer && info.Report.Data.NotAdopted(info.Report.Server):
		return "PostgreSQL keeps running, because it does not belong to ram"
	case f.postgres:
		return "so has PostgreSQL"
	case known && !hasServer:
		return "there was no PostgreSQL running on this node"
	case info.Lease > 0:
		// Lease is set only on a primary that may not keep running without ramd.
		return fmt.Sprintf("THE PRIMARY ON THIS NODE STOPS WITHIN %s (failover.lease) "+
			"unless ramd is started again before that", spec.Duration(info.Lease))
	}
	return "PostgreSQL keeps running"
}

func awaitExit(ctx context.Context, pid int, timeout time.Duration) error {
	exited := clock.PollFor(ctx, timeout, 20*time.Millisecond, func() bool { return !isRunning(pid) })
	if !exited {
		return fmt.Errorf("ramd (pid %d) did not stop within %s: see its log, or use ramd stop --force",
			pid, spec.Duration(timeout))
	}
	return nil
}

// isRunning reports whether a process is running. Zombies do not count: they can persist in a container whose init
// process does not reap its children.
func isRunning(pid int) bool {
	if syscall.Kill(pid, 0) != nil {
		return false
	}
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return true // it may be hidden from this user
	}
	stat, err := proc.Stat()
	return err != nil || !isZombie(stat)
}

// isZombie reports whether a process has exited. The state alone is not enough, because it describes only the main
// thread. That thread is also a zombie while another thread calls exec, as in reexec.
func isZombie(stat procfs.ProcStat) bool { return stat.State == "Z" && stat.NumThreads == 1 }
