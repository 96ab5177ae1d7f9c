package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// commandTimeout limits one command. The longest is a build with an empty cache.
const commandTimeout = 30 * time.Minute

// shell is a Bash that keeps its variables and its working directory from one command to the next.
type shell struct {
	cmd      *exec.Cmd
	kill     context.CancelFunc
	input    io.Writer
	statuses *bufio.Reader // the exit status of each command, in a line
	dir      string        // for the files of the current command
}

// startShell starts a shell, which is killed with its process group when ctx ends. The caller must close it.
func startShell(ctx context.Context) (*shell, error) {
	cmd := exec.Command("bash", "--noprofile", "--norc", "-o", "pipefail")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	statuses, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "handbook")
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		os.Remove(dir)
		return nil, err
	}
	ctx, kill := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
	return &shell{cmd: cmd, kill: kill, input: input, statuses: bufio.NewReader(statuses), dir: dir}, nil
}

func (sh *shell) close() {
	sh.kill()
	_ = sh.cmd.Wait() // it reports the signal
	os.RemoveAll(sh.dir)
}

// run returns the standard output and standard error of a command. If the command fails, the error includes them.
func (sh *shell) run(command string) (string, error) {
	script, log := filepath.Join(sh.dir, "command"), filepath.Join(sh.dir, "output")
	if err := os.WriteFile(script, []byte(command), 0o600); err != nil {
		return "", err
	}
	timeout := time.AfterFunc(commandTimeout, sh.kill)
	defer timeout.Stop()
	if _, err := fmt.Fprintf(sh.input, "source '%s' </dev/null >'%s' 2>&1; echo $?\n", script, log); err != nil {
		return "", err
	}
	status, shellErr := sh.statuses.ReadString('\n')
	output, err := os.ReadFile(log)
	switch {
	case err != nil:
		return "", err
	case shellErr != nil:
		return "", fmt.Errorf("the shell has exited, timed out or was interrupted:\n%s", output)
	case status != "0\n":
		return "", fmt.Errorf("exit status %s:\n%s", strings.TrimSpace(status), output)
	}
	return string(output), nil
}
