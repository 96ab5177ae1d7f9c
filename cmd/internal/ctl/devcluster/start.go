package devcluster

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"github.com/ramhq/ram/cmd/internal/base/clusterkey"
	"github.com/ramhq/ram/spec/hostfile"
	"github.com/ramhq/ram/spec/specfile"
)

// started is a ramd process started by this invocation.
type started struct {
	node string
	pid  int
	// from is the offset in the log file, in bytes, at which the output of this process begins.
	from int64
	// exited is closed when the process has exited, after err is set.
	exited chan struct{}
	err    error
}

// start runs a ramd in a new session, so that it outlives this process.
func (p *clusterDir) start(program, node string, environ []string) (*started, error) {
	if err := makeAll(p.data(node)); err != nil {
		return nil, fmt.Errorf("could not create the directory of node %s: %w", node, err)
	}
	log, err := os.OpenFile(p.log(node), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return nil, fmt.Errorf("open the log of node %s: %w", node, err)
	}
	defer log.Close()
	from, err := log.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	// By default, a ramd that runs as root accepts only certain directories and commands from a spec.
	if err := os.WriteFile(p.hostFile(), []byte(hostfile.AllowAll), 0o644); err != nil {
		return nil, fmt.Errorf("could not write the host file: %w", err)
	}
	// Without a key, other users of this host could impersonate a stopped node.
	if err := clusterkey.Create(p.keyFile()); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("create the cluster key: %w", err)
	}
	cmd := exec.Command(program, p.arguments(node)...)
	cmd.Dir = "/"
	cmd.Env = ramdEnviron(environ)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start ramd of node %s: %w", node, err)
	}
	s := &started{node: node, pid: cmd.Process.Pid, from: from, exited: make(chan struct{})}
	go func() {
		s.err = cmd.Wait()
		close(s.exited)
	}()
	return s, nil
}

func (p *clusterDir) arguments(node string) []string {
	args := []string{
		"start", "--node", node, "--data-dir", p.data(node),
		"--host-file", p.hostFile(), "--log-format", "text", "--key-file", p.keyFile(),
	}
	// A copy is one file without variables. Its ramds never read the original.
	if p.Copy != nil {
		return append(args, "--spec", p.copyFile())
	}
	args = append(args, "--spec", p.Spec)
	if root := specfile.WorkTree(p.Spec); root != "" {
		args = append(args, "--spec-root", root)
	}
	if p.Watch {
		args = append(args, "--watch")
	}
	return append(args, p.variables()...)
}

// variables returns the --var and --var-file flags for the spec.
func (p *clusterDir) variables() []string {
	var flags []string
	for _, v := range p.Vars {
		flags = append(flags, "--var", v)
	}
	for _, f := range p.VarFiles {
		flags = append(flags, "--var-file", f)
	}
	return flags
}

// ramdEnviron returns environ without ramctrl's token, and without the RAMD_ variables, which are meant for another
// ramd. It keeps RAMD_LOG_LEVEL.
func ramdEnviron(environ []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return strings.HasPrefix(name, "RAMD_") && name != "RAMD_LOG_LEVEL" || name == "RAM_TOKEN"
	})
}

// alive reports whether the process is still running.
func (s *started) alive() bool {
	select {
	case <-s.exited:
		return false
	default:
		return true
	}
}

// exitError returns an error with the ramd's exit status and last log lines.
func (p *clusterDir) exitError(s *started) error {
	how := "exit status 0"
	if s.err != nil {
		how = s.err.Error()
	}
	return fmt.Errorf("ramd of node %s exited (%s). Last lines of its log %s:\n%s", s.node, how, p.log(s.node),
		p.tail(s.node, s.from))
}

// tailLines is the number of log lines included in an error.
const tailLines = 8

// tail returns the last lines of a node's log that were written after offset from.
func (p *clusterDir) tail(node string, from int64) string {
	text, err := os.ReadFile(p.log(node))
	if err != nil {
		return "  (" + err.Error() + ")"
	}
	text = text[min(from, int64(len(text))):]
	lines := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
	lines = lines[max(0, len(lines)-tailLines):]
	if len(lines) == 1 && lines[0] == "" {
		return "  (nothing)"
	}
	return "  " + strings.Join(lines, "\n  ")
}
