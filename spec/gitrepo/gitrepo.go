// Package gitrepo reads commits from Git repositories by running the git program.
//
// A Mirror is a private bare repository that fetches from a remote. Its commands never run as root and ignore the
// system's and the user's Git configuration. OpenLocal reads an existing repository. Neither checks out a work tree, so
// hooks, filters, attributes and submodules in a repository have no effect.
package gitrepo

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
	"unicode"
)

// ErrNotFound is returned for a branch, tag, commit or file that does not exist.
var ErrNotFound = errors.New("not found")

const (
	// maxOutputBytes limits the output of a command that is kept in memory.
	maxOutputBytes = 32 << 20
	// maxStderrBytes limits the error output of a command, part of which comes from the remote.
	maxStderrBytes = 16 << 10
	// maxTextRunes limits names, subjects and error messages that come from a repository or a remote.
	maxTextRunes = 400
	// outputDelay bounds the wait for output after a command has exited, in case another process keeps the pipe open.
	// When it expires, even a successful command fails, so it must outlast a stall of an overloaded host.
	outputDelay = 10 * time.Second
)

// Repo reads one repository. Its methods may be called concurrently.
type Repo struct {
	dir  string
	env  []string
	user *syscall.Credential // nil for the user of this process
}

// OpenLocal opens the repository that contains dir, and returns the top directory of its work tree. Git runs as the
// calling user, with that user's configuration, and only reads. OpenLocal returns an error if dir is not in a work tree
// or git cannot be run.
func OpenLocal(ctx context.Context, dir string) (repo *Repo, top string, err error) {
	repo = &Repo{dir: dir, env: append(os.Environ(), "LC_ALL=C", "GIT_NO_REPLACE_OBJECTS=1")}
	out, err := repo.git(ctx, "rev-parse", "--show-toplevel")
	if err != nil {
		return nil, "", fmt.Errorf("open the Git repository of %s: %w", dir, err)
	}
	repo.dir = strings.TrimSuffix(out, "\n")
	return repo, repo.dir, nil
}

// Tracks reports whether the index of a repository from OpenLocal has a file, whose path is relative to the top
// directory. It ignores case, as some file systems do. It returns an error if git fails.
func (r *Repo) Tracks(ctx context.Context, path string) (bool, error) {
	out, err := r.git(ctx, "ls-files", "--", ":(literal,icase)"+path)
	return out != "", err
}

// command returns a command that runs in the repository. Canceling ctx kills it with all its children.
func (r *Repo) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = r.dir
	cmd.Env = r.env
	cmd.WaitDelay = outputDelay
	// Without a controlling terminal, neither git nor ssh can prompt.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: r.user}
	killWithParent(cmd.SysProcAttr)
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.Stderr = &limitedBuffer{limit: maxStderrBytes}
	return cmd
}

// git runs git and returns its standard output.
func (r *Repo) git(ctx context.Context, args ...string) (string, error) {
	return output(ctx, r.command(ctx, "git", args...))
}

// output runs a command created by Repo.command and returns its standard output.
func output(ctx context.Context, cmd *exec.Cmd) (string, error) {
	stdout := &limitedBuffer{limit: maxOutputBytes}
	cmd.Stdout = stdout
	if err := cmd.Run(); err != nil {
		return "", commandError(ctx, cmd, err)
	}
	if stdout.truncated {
		return "", fmt.Errorf("%w: git printed more than %d MB", ErrTooLarge, maxOutputBytes>>20)
	}
	return stdout.String(), nil
}

// exitError is the failure of a program that ran.
type exitError struct {
	code   int
	stderr string
}

func (e *exitError) Error() string {
	var lines []string
	for line := range strings.Lines(e.stderr) {
		if line = strings.TrimSpace(line); strings.HasPrefix(line, "Please make sure") {
			break // generic advice that follows every SSH failure
		} else if line != "" {
			lines = append(lines, strings.TrimSuffix(strings.TrimPrefix(line, "fatal: "), "."))
		}
	}
	return cmp.Or(Printable(strings.Join(lines, "; ")), fmt.Sprintf("exit status %d", e.code))
}

func commandError(ctx context.Context, cmd *exec.Cmd, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return &exitError{code: exit.ExitCode(), stderr: stderrOf(cmd)}
	}
	if errors.Is(err, exec.ErrNotFound) {
		return fmt.Errorf("%s is not installed on this host; install it", cmd.Args[0])
	}
	return err
}

func stderrOf(cmd *exec.Cmd) string { return cmd.Stderr.(*limitedBuffer).String() }

// exitedWith reports whether err is the failure of a program with the given exit code.
func exitedWith(err error, code int) bool {
	exit, ok := errors.AsType[*exitError](err)
	return ok && exit.code == code
}

// Printable makes text from a repository or a remote safe for terminals and logs, and limits its length.
func Printable(text string) string {
	runes := []rune(strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, text))
	if len(runes) > maxTextRunes {
		return string(runes[:maxTextRunes]) + "..."
	}
	return string(runes)
}

// limitedBuffer keeps the first limit bytes that are written to it and discards the rest.
type limitedBuffer struct {
	buffer    bytes.Buffer
	limit     int
	truncated bool
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	n := min(len(p), b.limit-b.buffer.Len())
	b.buffer.Write(p[:n])
	b.truncated = b.truncated || n < len(p)
	return len(p), nil
}

func (b *limitedBuffer) String() string { return b.buffer.String() }
