package archive

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// newForwarder returns the Forwarder for the service's destinations, or nil if there are none.
func (s *walService) newForwarder() *wal.Forwarder {
	first, _ := s.repositories.Find(s.repository())
	return wal.NewForwarder(wal.ForwarderConfig{
		Destinations: repositories.Destinations(s.spec), Open: s.openForWriting, OpenDestination: s.openDestination,
		RunCommand: s.runCommand, Role: s.role, ListInterval: repositories.ListInterval(first),
		DataDir: s.archive.server.DataDir, User: s.user, Logger: s.archive.archiveLog,
	})
}

// openDestination implements wal.ForwarderConfig.OpenDestination. A new primary may never have written to the
// repository, and would take an empty mount point for a new one.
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
	c := s.repositories.Record().Spec
	node, _ := c.Node(s.archive.env.Node)
	command := c.Parameter(node, spec.ArchiveCommand)
	if command == "" {
		return fmt.Errorf("node %s has no archive_command: add it to the node's parameters", s.archive.env.Node)
	}
	inst, err := s.archive.server.Instance(ctx)
	if err != nil {
		return err
	}
	dataDir, lines := s.archive.server.DataDir(), 0
	err = program.Runner{Binaries: program.Binaries{Dir: "/bin"}, User: s.user}.Run(ctx, program.Command{
		// Some tools print their errors to standard output.
		Program: "sh", Args: []string{"-c", "exec >&2; " + expandCommand(command, path)},
		Dir: dataDir, Env: inst.Data.Environment("PGDATA=" + dataDir), LeavesProcesses: true,
		Line: func(string) bool { lines++; return lines <= errorLines },
	})
	if err != nil { // it has a part of the output, and is logged
		return errors.New(spec.NewRedactor(c.Values()).Redact(err.Error()))
	}
	return nil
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
