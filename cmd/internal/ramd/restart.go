package ramd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/ramd/daemon"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/spec"
)

// restartSignal makes ramd re-execute itself. "ramd restart" sends it.
const restartSignal = syscall.SIGUSR2

// reexec executes a new ramd in this process, with the same arguments and environment, so that it remains the child
// of its supervisor, such as a container runtime. Under systemd it returns an error instead; systemd then starts a new
// process and passes it the stored sockets.
func reexec(program string, environ []string, underSystemd bool) error {
	if underSystemd {
		return errors.New("exiting to be restarted by systemd")
	}
	return fmt.Errorf("start %s again: %w", program, syscall.Exec(program, os.Args, environ))
}

// reapInherited reaps the children that this process had before reexec, in particular the guard. They would otherwise
// remain zombies after they exit.
func reapInherited() {
	files, _ := filepath.Glob("/proc/self/task/*/children")
	for _, file := range files {
		list, _ := os.ReadFile(file)
		for field := range strings.FieldsSeq(string(list)) {
			if pid, err := strconv.Atoi(field); err == nil {
				go func() { _, _ = syscall.Wait4(pid, nil, 0, nil) }()
			}
		}
	}
}

func restartCommand() *cobra.Command {
	var l localRamd
	cmd := &cobra.Command{
		Use:   "restart",
		Short: "Restart the ramd on this host; PostgreSQL keeps running",
		Long: `Stops the ramd on this host and starts it again with the same flags, for example after an
upgrade. It returns when ramd is running again. A ramd started by systemd is restarted with
systemctl. To restart PostgreSQL, use ramctrl nodes restart.`,
		Example: `  ramd restart
  ramd restart --data-dir /srv/ram`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, r, err := l.find()
			if err != nil {
				return err
			}
			if r, err = restart(cmd.Context(), dir, r); err != nil {
				return err
			}
			return l.print(cmd.OutOrStdout(), processOutput{Node: r.Node, Cluster: r.Cluster, PID: r.PID},
				"ramd of node %s runs again (pid %d)", r.Node, r.PID)
		},
	}
	l.addFlags(cmd)
	l.addOutput(cmd, outputText)
	return cmd
}

// restart restarts a running ramd and returns the new instance.
func restart(ctx context.Context, dir string, old statedir.Running) (statedir.Running, error) {
	if unit := serviceOf(ctx, old.PID); unit != "" {
		if out, err := exec.CommandContext(ctx, "systemctl", "restart", unit).CombinedOutput(); err != nil {
			return old, fmt.Errorf("systemctl restart %s: %w: %s", unit, err, strings.TrimSpace(string(out)))
		}
		return daemon.FindRunning(dir)
	}
	if err := syscall.Kill(old.PID, restartSignal); err != nil {
		return old, fmt.Errorf("restart ramd (pid %d): %w: run this as the user that runs ramd", old.PID, err)
	}
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	for clock.Sleep(ctx, 20*time.Millisecond) {
		// The process executes the new ramd and keeps its PID, so only the start time identifies the new instance.
		if now, err := daemon.FindRunning(dir); err == nil && !now.Started.Equal(old.Started) && daemon.HoldsLock(now.PID, dir) {
			return now, nil
		}
		if !isRunning(old.PID) {
			return old, fmt.Errorf("ramd has stopped, and could not start again: see its log, or run ramd start")
		}
	}
	return old, fmt.Errorf("ramd (pid %d) did not start again within %s: see its log", old.PID,
		spec.Duration(stopTimeout))
}

// serviceOf returns the systemd unit whose main process is pid, or "" if there is none.
func serviceOf(ctx context.Context, pid int) string {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return ""
	}
	groups, _ := proc.Cgroups()
	for _, group := range groups {
		unit := path.Base(group.Path)
		if !strings.HasSuffix(unit, ".service") {
			continue
		}
		main, err := exec.CommandContext(ctx, "systemctl", "show", "--property=MainPID", "--value", unit).Output()
		if err == nil && strings.TrimSpace(string(main)) == strconv.Itoa(pid) {
			return unit
		}
	}
	return ""
}
