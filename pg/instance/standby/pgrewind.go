package standby

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
)

// runRewind runs pg_rewind. The caller has recorded the start of the rewind, and removed the certificate files. If
// pg_rewind fails before modifying anything, both steps are undone. If it fails later, the error is
// ErrRewindImpossible.
func (d dir) runRewind(ctx context.Context, o RewindOptions, files pg.ConfigFiles, wal *rewindWAL) error {
	passfile, err := d.writePassfile("rewind-password", o.Password)
	if err != nil {
		return errors.Join(err, d.cancelRewind(files))
	}
	defer d.User.Remove(passfile)
	args := []string{"-D", d.Path, "--source-server=" + o.conninfo(d.Major).String(), "--progress", "--no-ensure-shutdown"}
	// pg_rewind rejects this option if the configuration has no restore_command.
	hasArchive := o.RestoreWAL && strings.Contains(files.Managed, "\nrestore_command")
	if hasArchive {
		args = append(args, "--restore-target-wal")
	}
	// If a directory cannot be opened, pg_rewind reports whether that matters.
	systems, err := datadir.OpenFileSystems(d.User, d.Path)
	if err == nil {
		defer systems.Close()
	}
	// One syncfs(2) afterwards can be faster than the fsync of every file by pg_rewind.
	syncfs := err == nil && systems.PreferSyncfs(files)
	if syncfs {
		args = append(args, "--no-sync")
	}
	begun := false
	err = d.Run(ctx, program.Command{
		Program: "pg_rewind", Env: []string{"PGPASSFILE=" + passfile, pg.RequireSCRAMVariable}, Args: args,
		Line: func(text string) bool {
			copied := reportProgress(text, o.Progress)
			// pg_rewind prints "need to copy" right before its first change.
			changesFiles := copied || strings.Contains(text, "need to copy")
			if changesFiles && !begun {
				begun = true
				d.Failpoint("rewinding")
			}
			// Keep only warnings and errors for the error message.
			isInformation := strings.HasPrefix(text, "pg_rewind: ") && !diagnosticLine.MatchString(text)
			return !copied && !isInformation
		},
	})
	// The end of the output may be lost, or worded differently. pg_rewind writes this file whenever it has rewound.
	if _, err := d.User.Lstat(filepath.Join(d.Path, "backup_label")); err == nil {
		begun = true
	}
	if err == nil && syncfs {
		err = d.flushRewound(systems)
	}
	switch {
	case err != nil && begun:
		// The directory mixes two histories, so only a clone can repair it.
		return fmt.Errorf("%w: %w: %w", ErrRewindImpossible, datadir.ErrRewinding, err)
	case err != nil:
		if cannotRewind.MatchString(err.Error()) {
			err = fmt.Errorf("%w: %w", ErrRewindImpossible, err)
		}
		return errors.Join(err, d.cancelRewind(files))
	case !begun:
		return nil // pg_rewind has found that no rewind is required
	}
	// pg_rewind may have removed segments that the rewound server needs, and left others that it must not replay.
	if err := wal.prepareRecovery(hasArchive); err != nil {
		return err
	}
	if err := wal.check(ctx, o); err != nil {
		return fmt.Errorf("%w: it may have the wrong data after pg_rewind: %w", ErrRewindImpossible, err)
	}
	return nil
}

// flushRewound flushes the file systems that were opened before pg_rewind ran, and those of the tablespaces that it has
// added.
func (d dir) flushRewound(before *datadir.FileSystems) error {
	after, err := datadir.OpenFileSystems(d.User, d.Path)
	if err != nil {
		return err
	}
	defer after.Close()
	return errors.Join(before.Flush(), after.Flush())
}

// cancelRewind restores the previous state of a directory that pg_rewind has not modified.
func (d dir) cancelRewind(files pg.ConfigFiles) error {
	if err := d.Certificate.Restore(files); err != nil {
		return err
	}
	return d.Rewind.Cancel()
}

// diagnosticLine matches an error, a warning or a detail in pg_rewind's output.
var diagnosticLine = regexp.MustCompile(`^pg_rewind: (?:error|fatal|detail|hint|warning):`)

// cannotRewind matches the permanent errors of pg_rewind, in all versions since 13.
var cannotRewind = regexp.MustCompile(`could not find common ancestor|could not find previous WAL record|` +
	`could not read WAL record|could not open file ".*pg_wal/|data checksums|clusters are from different systems|` +
	`clusters are not compatible|is of different type in source and target|is not a (?:regular file|directory|symbolic link)$`)

// progressLine matches the progress lines that pg_rewind and pg_basebackup print about once a second:
//
//	23455/30000 kB (78%) copied
var progressLine = regexp.MustCompile(`^\s*(\d+)/(\d+) kB \(\d+%\)`)

// reportProgress passes the numbers of a progress line to report. It returns false for any other line.
func reportProgress(text string, report func(done, total pg.Bytes)) bool {
	match := progressLine.FindStringSubmatch(text)
	if match == nil {
		return false
	}
	done, doneErr := strconv.ParseInt(match[1], 10, 64)
	total, totalErr := strconv.ParseInt(match[2], 10, 64)
	if report != nil && doneErr == nil && totalErr == nil {
		report(pg.Bytes(done)*pg.KB, pg.Bytes(total)*pg.KB)
	}
	return true
}
