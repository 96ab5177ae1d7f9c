package ramd

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ramd/daemon"
)

// daemonize starts the same command in the background and waits until it is running or has failed.
func daemonize(cmd *cobra.Command, program string, f startFlags) error {
	// Begin reads the spec and finds this node in it. The directory of the log depends on both.
	s, err := f.Begin(cmd.Context())
	if err != nil {
		return err
	}
	dir, err := f.ChooseDataDir(s)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	logPath := filepath.Join(dir, "ramd.log")
	out, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	defer out.Close()
	logStart, _ := out.Seek(0, io.SeekEnd)
	args := slices.DeleteFunc(slices.Clone(os.Args[1:]), func(arg string) bool {
		return arg == "--daemonize" || strings.HasPrefix(arg, "--daemonize=")
	})
	child := exec.Command(program, args...)
	child.Env = append(os.Environ(), "RAMD_DAEMONIZE=false")
	child.Stdout, child.Stderr = out, out
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := child.Start(); err != nil {
		return err
	}
	exited := make(chan error, 1)
	go func() { exited <- child.Wait() }()
	for {
		select {
		case <-exited:
			return fmt.Errorf("ramd did not start: %s", lastLine(logPath, logStart))
		case <-time.After(20 * time.Millisecond):
		}
		// The child records its PID once it has locked the directory. Another PID is that of an earlier ramd.
		if r, err := daemon.FindRunning(dir); err == nil && r.PID == child.Process.Pid {
			l := localRamd{output: f.output}
			return l.print(cmd.OutOrStdout(), processOutput{Node: r.Node, Cluster: r.Cluster, PID: r.PID, Log: logPath},
				"ramd of node %s is running (pid %d); its log is %s", r.Node, r.PID, logPath)
		}
	}
}

// lastLine returns the last line that was written to a log file after an offset.
func lastLine(path string, offset int64) string {
	b, err := os.ReadFile(path)
	if err != nil || int64(len(b)) <= offset {
		return "see " + path
	}
	lines := bytes.Split(bytes.TrimSpace(b[offset:]), []byte("\n"))
	return strings.TrimPrefix(string(lines[len(lines)-1]), "ramd: ")
}
