// Command handbook runs the blocks of a Markdown page in order, and fails if the page is stale. .ci/systems/handbook.sh
// runs it on examples/guides/handbook.md, in the workstation of machines with systemd.
//
//	handbook [-update] PAGE
//
// All commands run in one Bash, and must succeed. The page can have these parts:
//
//   - A block "sh" has one command in each line, or in lines that end with a backslash. Their output is ignored.
//   - A block "console" has commands after "$ ", each followed by its output. -update rewrites output that differs.
//   - A block "diff" edits the file that its first line names, as in "--- orders.hcl". Its context and its removed lines
//     must occur exactly once in that file.
//   - A line "<!-- test: COMMAND -->" is an event for which the reader types nothing, such as the loss of a host.
//   - A block "text" is an illustration. Other languages are rejected, because nothing would test them.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/rogpeppe/go-internal/diff"
)

func main() {
	update := flag.Bool("update", false, "rewrite the output that differs")
	flag.Parse()
	if flag.NArg() != 1 {
		fmt.Fprintln(os.Stderr, "usage: handbook [-update] PAGE")
		os.Exit(2)
	}
	home, err := os.UserHomeDir()
	if err != nil {
		fmt.Fprintln(os.Stderr, "handbook:", err)
		os.Exit(1)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	r := runner{update: *update, home: home, retryTimeout: 2 * time.Minute, settleTime: 10 * time.Second, log: os.Stdout}
	err = r.runPage(ctx, flag.Arg(0))
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "handbook:", err)
		os.Exit(1)
	}
}

// readOnly matches the commands that are repeated until they have the page's output, because the cluster's reports lag.
var readOnly = regexp.MustCompile(`^(ramctrl (status|health|version|backup list)\b|curl )`)

// shownHome is the home directory in a page's output.
const shownHome = "/home/ann"

type runner struct {
	update bool
	home   string // the shell's home directory
	// retryTimeout is how long a read-only command is repeated.
	retryTimeout time.Duration
	// settleTime is how long an update waits for the old output of such a command, before it records the current one.
	settleTime time.Duration
	log        io.Writer
}

// runPage runs the steps of the page at path, up to the first that fails. An update keeps the output of the earlier ones.
func (r runner) runPage(ctx context.Context, path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	p, err := parse(string(text))
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	sh, err := startShell(ctx)
	if err != nil {
		return err
	}
	defer sh.close()

	for _, s := range p.steps {
		fmt.Fprintf(r.log, "handbook: line %d: %s\n", s.line, s.summary())
		if err := r.runStep(sh, s); err != nil {
			return fmt.Errorf("%s:%d: %s: %w", path, s.line, s.summary(), err)
		}
		if !r.update {
			continue
		}
		if err := os.WriteFile(path, []byte(p.text()), 0o644); err != nil {
			return err
		}
	}
	return nil
}

func (r runner) runStep(sh *shell, s *step) error {
	switch s.kind {
	case editFile:
		return edit(sh, s)
	case showOutput:
		return r.compare(sh, s)
	default:
		_, err := sh.run(s.command)
		return err
	}
}

// compare runs a command, and compares its output with the step's. An update replaces the step's output instead.
func (r runner) compare(sh *shell, s *step) error {
	for begun := time.Now(); ; time.Sleep(time.Second) {
		output, err := sh.run(s.command)
		output = abridge(strings.ReplaceAll(output, r.home+"/", shownHome+"/"))
		if err == nil && normalize(output) == normalize(s.output) {
			return nil
		}
		limit := r.retryTimeout
		if r.update && err == nil {
			limit = r.settleTime
		}
		switch {
		case readOnly.MatchString(s.command) && time.Since(begun) < limit:
			continue
		case err != nil:
			return err
		case r.update:
			s.output = output
			return nil
		}
		return fmt.Errorf("the output differs; if that is intended, run .ci/systems/handbook.sh -update\n%s",
			diff.Diff("page", []byte(s.output), "actual", []byte(output)))
	}
}

// edit applies a step's diff, relative to the shell's working directory.
func edit(sh *shell, s *step) error {
	dir, err := sh.run("pwd")
	if err != nil {
		return err
	}
	path := filepath.Join(strings.TrimSpace(dir), s.file)
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	text := "\n" + string(content) // so that only whole lines match
	if n := strings.Count(text, "\n"+s.before); n != 1 {
		return fmt.Errorf("the file has these lines %d times, instead of once:\n%s", n, s.before)
	}
	return os.WriteFile(path, []byte(strings.Replace(text, "\n"+s.before, "\n"+s.after, 1)[1:]), 0o644)
}
