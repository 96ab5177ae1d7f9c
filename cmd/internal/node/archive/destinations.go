package archive

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/flock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// newForwarder returns the Forwarder for the destinations of a spec, or nil if there are none. c may be nil.
func (s *walService) newForwarder(c *spec.Cluster) *wal.Forwarder {
	if len(c.Destinations()) == 0 {
		return nil
	}
	first, _ := s.repositoriesOf(c).Find(c.Archive.Repository)
	open := func(ctx context.Context) (*backup.Repository, error) {
		return s.repositoriesOf(c).OpenForWriting(ctx, first.Name)
	}
	return wal.NewForwarder(wal.ForwarderConfig{
		Destinations: repositories.Destinations(c), URL: first.URL, Open: open, OpenDestination: s.openDestination,
		RunCommand: s.runCommand, Role: s.role, ListInterval: repositories.ListInterval(first),
		Term:    func() uint64 { return s.archive.latest.Assignment().Term },
		DataDir: s.archive.server.DataDir, User: s.user, Workers: s.archive.env.Workers, Logger: s.archive.archiveLog,
	})
}

// openDestination opens a destination's repository for writing. used is set if that has received WAL before, and an
// empty repository is then an error: a new primary may never have written to it, and would take an empty mount point
// for a new repository.
func (s *walService) openDestination(ctx context.Context, name string, used bool) (*backup.Repository, error) {
	if used {
		r, err := s.repositories.Open(ctx, name)
		if err != nil {
			return nil, err
		}
		defer r.Close()
		if _, err := r.Owner(ctx); errors.Is(err, backup.ErrNotFound) {
			return nil, fmt.Errorf("repository %s has received WAL and is now empty: is its file system mounted? If it "+
				"was emptied on purpose, run ramctrl backup claim", name)
		}
	}
	return s.repositories.OpenForWriting(ctx, name)
}

// errorLines is the number of lines of a failed command's output that are reported. The cause precedes any hints.
const errorLines = 4

// runCommand runs the spec's archive_command for a file, with the user, directory and environment that PostgreSQL would
// give it. The host policy does not apply, as it does not when PostgreSQL runs the command.
func (s *walService) runCommand(ctx context.Context, path string) error {
	// The original cluster may still be archiving to the same place.
	if s.repositories.Record().Isolated() {
		return errors.New("the command is suspended in a cluster that was created from a backup; see ramctrl backup claim --help")
	}
	inst, err := s.archive.server.Instance(ctx)
	if err != nil {
		return err
	}
	dataDir := s.archive.server.DataDir()
	shell := commandShell{
		user: s.user, dataDir: dataDir, system: s.repositories.System, env: inst.Data.Environment("PGDATA=" + dataDir),
	}
	return shell.run(ctx, s.repositories.Record().Spec, s.archive.env.Node, path)
}

// commandShell is the setting in which an archive_command runs.
type commandShell struct {
	user    sysuser.User
	dataDir string
	system  pg.SystemID // of the WAL
	env     []string
}

// run runs a node's archive_command for a path in the data directory. The error has the first lines of the output,
// unless the command is sensitive: a tool may print any part of its arguments, which no Redactor would recognize (S8).
func (sh commandShell) run(ctx context.Context, c *spec.Cluster, name, path string) error {
	node, _ := c.Node(name)
	command := c.Parameter(node, spec.ArchiveCommand)
	if command == "" {
		return fmt.Errorf("node %s has no archive_command: add it to the node's parameters", name)
	}
	if err := sh.checkSystem(); err != nil {
		return err
	}
	umask, err := sh.applyGroupAccess(path)
	if err != nil {
		return err
	}
	sensitive := slices.ContainsFunc(c.Values(), func(v spec.Value) bool { return v.Text == command && v.Sensitive() })
	err = sh.execute(ctx, umask, expandCommand(command, path), path)
	switch {
	case err == nil:
		return nil
	case sensitive:
		return fmt.Errorf("%w (the command is sensitive, so run it by hand to see its output)", err)
	}
	return errors.New(spec.NewRedactor(c.Values()).Redact(err.Error() + sh.firstLines(path)))
}

// outputSuffix turns the path of a file into that of the command's output. A pipe would break when ramd exits.
const outputSuffix = ".output"

// execute runs a shell command for a path in the data directory, and kills it at the deadline of ctx. If ctx is
// canceled or ramd exits, the command continues: half a file would block many destinations forever.
func (sh commandShell) execute(ctx context.Context, umask, command, path string) error {
	path = filepath.Join(sh.dataDir, path)
	dir, err := sh.user.OpenDir(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	// The shell inherits this lock, so no command starts while one that outlived its caller still runs.
	if err := flock.Lock(dir, time.Second); err != nil {
		return err
	}
	output, err := sh.user.OpenOrCreate(path + outputSuffix)
	if err != nil {
		return err
	}
	defer output.Close()

	// Only the outer shell keeps the lock, because the command may leave background processes. The mark cannot be
	// written if a start of PostgreSQL has removed the directory, which is no failure of the command.
	cmd := exec.Command("/bin/sh", "-c", `umask "$0"; /bin/sh -c "$1" 3<&- || exit; true >"$2"; exit 0`,
		umask, command, path+wal.SentSuffix)
	cmd.Dir = sh.dataDir
	cmd.Env = sh.env
	cmd.Stdout = output // some tools print their errors there
	cmd.Stderr = output
	cmd.ExtraFiles = []*os.File{dir}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Credential: sh.user.Credential()}
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan error, 1)
	go func() {
		if deadline, limited := ctx.Deadline(); limited {
			kill := func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
			defer time.AfterFunc(time.Until(deadline), kill).Stop()
		}
		exited <- cmd.Wait()
	}()
	select {
	case err := <-exited:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// firstLines returns the beginning of the command's output for a path, as the suffix of an error message.
func (sh commandShell) firstLines(path string) string {
	output, err := sh.user.OpenRegular(filepath.Join(sh.dataDir, path+outputSuffix))
	if err != nil {
		return ""
	}
	defer output.Close()
	var lines []string
	for scanner := bufio.NewScanner(output); len(lines) < errorLines && scanner.Scan(); {
		if line := strings.TrimSpace(scanner.Text()); line != "" {
			lines = append(lines, line)
		}
	}
	if len(lines) == 0 {
		return ""
	}
	return ": " + strings.Join(lines, "; ")
}

// checkSystem returns an error unless the data directory belongs to the system of the WAL. A major upgrade replaces the
// directory before the agent observes that, and a command would take the old system's backlog for WAL of the new one.
// If the directory is replaced after the check, the file to send leaves with it.
func (sh commandShell) checkSystem() error {
	control, _, err := sh.user.ReadFile(filepath.Join(sh.dataDir, "global", "pg_control"))
	if err != nil {
		return err
	}
	if !bytes.HasPrefix(control, binary.NativeEndian.AppendUint64(nil, uint64(sh.system))) {
		return fmt.Errorf("the data directory no longer has the system identifier %s, as during a major upgrade", sh.system)
	}
	return nil
}

// applyGroupAccess returns the umask that PostgreSQL derives from the mode of the data directory. If that allows group
// access, it also gives the file at path the mode of those in pg_wal, which cp passes on.
func (sh commandShell) applyGroupAccess(path string) (umask string, err error) {
	info, err := os.Stat(sh.dataDir)
	if err != nil || info.Mode()&0o750 != 0o750 {
		return "077", err
	}
	return "027", sh.user.Chmod(filepath.Join(sh.dataDir, path), 0o640)
}

// expandCommand replaces the placeholders of an archive_command. Like PostgreSQL, it does not quote the path.
//
// See https://www.postgresql.org/docs/current/runtime-config-wal.html#GUC-ARCHIVE-COMMAND.
func expandCommand(command, path string) string {
	return strings.NewReplacer("%p", path, "%f", filepath.Base(path), "%%", "%").Replace(command)
}

func (s *walService) destinationReports() (reports []state.DestinationReport) {
	for _, d := range s.forwarder.State() {
		report := state.DestinationReport{Name: d.Name, Backlog: d.Backlog, Oldest: d.Oldest, Last: d.Last, Failure: d.Error}
		if d.Error != "" {
			report.Failing = time.Since(d.ErrorSince)
		}
		reports = append(reports, report)
	}
	return reports
}

// warnOfDestinations reports the destinations whose earlier backups no longer recover to the present.
func (s *walService) warnOfDestinations() {
	var gaps []string
	var gap, jump error
	for _, d := range s.forwarder.State() {
		if d.Gap != "" {
			gaps = append(gaps, state.DescribeDestination(d.Name)+" lacks "+d.Gap)
			gap = errors.New(strings.Join(gaps, ", "))
		}
		if d.Jump != "" {
			jump = fmt.Errorf("%s follows a skipped timeline number", d.Jump)
		}
	}
	warnings, log := s.archive.env.Warnings, s.archive.archiveLog
	warnings.Update(log, gap, "WAL was missing from the archive, so a destination's earlier backups recover only up to it",
		"take a new backup for that destination, unless you have (this warning lasts a week)")
	warnings.Update(log, jump, "by default, earlier backups of archive_command's tool recover only to the end of an old timeline",
		"take a new backup with that tool, and restore earlier ones with the current timeline as "+
			"recovery_target_timeline, or pgBackRest's --target-timeline (this warning lasts a week)")
}
