package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/private"
	"github.com/ramhq/ram/pg/instance/program"
)

// Convert upgrades the data directory of a primary after RecordStop, and creates the bundle. When it returns nil, the
// directory of the new version is in place and durable, with the configuration files of the old one. After an error or
// an interruption, the caller must call Revert.
func (h *Host) Convert(ctx context.Context, to Target) error {
	return h.convert(ctx, to.Binaries.Major, func(r record, old pg.ControlData, _ *datadir.Marker) error {
		if old.InRecovery() {
			return errors.New("the data directory is that of a standby")
		}
		if err := h.runUpgrade(ctx, to); err != nil {
			return err
		}
		h.upgraded = time.Now()
		return h.pack(ctx, r, header{Attempt: r.Attempt, From: old.SystemID, Checkpoint: r.Checkpoint})
	})
}

// convert calls build, which must create newDir and flush it, and then puts that directory in place. build may modify
// the marker of the new directory. to is the new major version. A failure is recorded with Fail, without a reason if
// ctx is done.
func (h *Host) convert(ctx context.Context, to int, build func(record, pg.ControlData, *datadir.Marker) error) error {
	return h.dir.Change(func() error {
		r, err := h.read()
		if err != nil {
			return err
		}
		if r.Progress != pg.UpgradeStopped {
			return errors.New("the server was not stopped for an upgrade")
		}
		if err := h.buildAndSwap(ctx, &r, to, build); err != nil {
			if ctx.Err() != nil {
				return errors.Join(err, h.Fail(nil))
			}
			return errors.Join(err, h.Fail(err))
		}
		r.Progress = pg.UpgradeConverted
		return h.write(r)
	})
}

// Fail records that the conversion after RecordStop has failed, or was interrupted if reason is nil. It returns an
// error if the state cannot be read or written.
func (h *Host) Fail(reason error) error {
	r, err := h.read()
	if err != nil {
		return err
	}
	r.Progress = pg.UpgradeIncomplete
	if reason != nil {
		r.Failure = reason.Error()
	}
	return h.write(r)
}

// buildAndSwap checks that the server is still in the state of RecordStop, calls build, and swaps the directories. It
// updates r.
func (h *Host) buildAndSwap(
	ctx context.Context, r *record, to int, build func(record, pg.ControlData, *datadir.Marker) error,
) error {
	old, err := h.dir.Control.Read(ctx)
	if err != nil {
		return err
	}
	if !endsAtCheckpoint(old) || old.Checkpoint != r.Checkpoint {
		return errors.New("the server did not shut down cleanly, or has run since")
	}
	files, err := h.dir.Conf.Read()
	if err != nil {
		return err
	}
	was, _, err := datadir.ReadMarker(h.dir.User, h.dir.Path)
	if err = errors.Join(err, h.dir.CheckStopped(), h.checkUnused(to)); err != nil {
		return err
	}
	// Record this before the first change, so that an interrupted conversion is reverted.
	r.Progress, r.To = pg.UpgradeIncomplete, to
	if err := h.write(*r); err != nil {
		return err
	}
	marker := datadir.Marker{Cluster: was.Cluster, Node: was.Node, Generation: was.Generation, Tablespaces: was.Tablespaces}
	if err := build(*r, old, &marker); err != nil {
		return err
	}
	// The digest reveals later whether a server has run on the new directory, after which Revert is impossible.
	r.Control, err = h.controlDigest(h.newDir())
	if err != nil {
		return err
	}
	// The digest is recorded before the swap, because an operator can start the new directory as soon as it is in place.
	if err := h.write(*r); err != nil {
		return err
	}
	h.dir.Failpoint("upgraded directory built")
	return h.dir.Staging.Install(h.newDir(), marker, files, h.swap)
}

// checkUnused returns an error if a path that the upgrade creates exists already. Revert would remove that path,
// although it may hold the only copy of some data (S7 in ARCHITECTURE.md).
func (h *Host) checkUnused(to int) error {
	if h.exists(h.oldDir()) {
		return fmt.Errorf("%s is left from an earlier upgrade: move it away", h.oldDir())
	}
	links, err := datadir.TablespaceLinks(h.dir.User, h.dir.Path)
	if err != nil {
		return err
	}
	for name := range links {
		prefix := filepath.Join(h.dir.Path, tablespaceDir, name, datadir.TablespacePrefix(to))
		found, err := h.dir.User.WithoutRoot().PathsWithPrefix(prefix)
		if err != nil {
			return err
		}
		if len(found) > 0 {
			return fmt.Errorf("tablespace %s already has the directory %s of PostgreSQL %d: move it away",
				links[name], filepath.Base(found[0]), to)
		}
	}
	return nil
}

// swap moves the old data directory to oldDir, and the new one into its place.
func (h *Host) swap() error {
	// Disable the old directory, because it shares hard-linked files with the new one, which a server on the old
	// directory would corrupt. On a primary, pg_upgrade has disabled it already.
	if control := filepath.Join(h.dir.Path, controlFile); h.exists(control) {
		if err := h.rename(control, filepath.Join(h.dir.Path, disabledControlFile)); err != nil {
			return err
		}
	}
	if err := h.rename(h.dir.Path, h.oldDir()); err != nil {
		return err
	}
	h.dir.Failpoint("old version aside")
	if err := h.rename(h.newDir(), h.dir.Path); err != nil {
		return err
	}
	h.dir.Failpoint("new version in place")
	return nil
}

// runUpgrade runs pg_upgrade, which does not flush its result. It first checks the old server again, because pg_upgrade
// discards some objects without an error.
func (h *Host) runUpgrade(ctx context.Context, to Target) error {
	settings, err := h.oldSettings()
	if err != nil {
		return err
	}
	err = h.withServer(ctx, h.dir.Runner, settings, func(connect Connector) error {
		if err := h.recheck(ctx, to, connect); err != nil {
			return err
		}
		// Run initdb for newDir, unless that was done while the server was running.
		return h.ensurePrepared(ctx, to, connect)
	})
	if err != nil {
		return err
	}
	p, _ := h.readPrepared(ctx, to)
	// pg_upgrade and its servers inherit the lock, by which a later call detects any that survive.
	lock, err := h.lock(ctx)
	if err != nil {
		return err
	}
	defer lock.Close()
	oldOptions, oldErr := h.serverOptions(h.dir.Major, settings)
	newOptions, newErr := h.serverOptions(to.Binaries.Major, private.ForUpgrade(h.supported(to)))
	// forgetPrepared keeps newDir from being used by a second pg_upgrade.
	if err := errors.Join(oldErr, newErr, h.forgetPrepared()); err != nil {
		return err
	}
	// Save time: pg_upgrade analyzes empty databases that it then replaces, and discards the WAL that it writes.
	newOptions["default_statistics_target"], newOptions["wal_init_zero"] = "1", "off"
	port := strconv.Itoa(h.port)
	// Without --retain, pg_upgrade removes the reports to which its warnings refer.
	args := []string{
		"--link", "--retain", "--jobs", strconv.Itoa(runtime.GOMAXPROCS(0)), "--username", p.Superuser, "--socketdir", h.socketDir,
		"--old-bindir", h.dir.Binaries.Dir, "--old-datadir", h.dir.Path, "--old-port", port,
		"--new-bindir", to.Binaries.Dir, "--new-datadir", h.newDir(), "--new-port", port,
		"--old-options", shellOptions(oldOptions), "--new-options", shellOptions(newOptions),
	}
	if to.Binaries.Major >= 15 {
		args = append(args, "--no-sync")
	}
	var env []string
	if h.dir.Major >= 17 {
		// The sessions of pg_upgrade would fire login triggers, whose writes would never reach the standbys. Unlike an
		// option of the server, this takes precedence over the settings of roles and databases.
		env = []string{"PGOPTIONS=-c event_triggers=off"}
	}
	var out bytes.Buffer
	h.dir.Failpoint("pg_upgrade begins")
	err = h.programs(to).Run(ctx, program.Command{
		Program: "pg_upgrade", Args: args, Env: env, Dir: h.workDir(), Inherit: lock, Stdout: &out,
		MinStallTimeout: maxIdle,
	})
	if err == nil {
		h.warnings, err = h.keepNotes(out.String())
		return err
	}
	if ctx.Err() != nil {
		return err
	}
	reason := h.explain(out.String())
	if strings.Contains(reason, pg.ColumnVersionOption) { // a release that Check has no information about
		reason = columnVersionProblem(to)
	}
	return fmt.Errorf("%w: %s", err, reason)
}

// outputDir is where pg_upgrade 15 and later write their logs in the new data directory. Earlier versions use the
// working directory.
const outputDir = "pg_upgrade_output.d"

// maxDetails limits the lines that explain takes from one file.
const maxDetails = 6

// explain returns the reason for a failure of pg_upgrade, from its output and from the files that the output refers to.
// Those files are removed by Revert.
func (h *Host) explain(output string) string {
	// Each successful step prints a line that ends with "ok".
	lines := strings.Split(output, "\n")
	for i, line := range slices.Backward(lines) {
		if strings.HasSuffix(line, " ok") {
			lines = lines[i+1:]
			break
		}
	}
	lines = slices.DeleteFunc(lines, func(line string) bool {
		isBoilerplate := strings.HasPrefix(line, "---") || strings.HasPrefix(line, "Failure, ") ||
			strings.HasPrefix(line, "the probable cause")
		return isBoilerplate || strings.Contains(line, h.workDir())
	})
	_ = h.dir.User.Do(func() error {
		return filepath.WalkDir(h.workDir(), func(path string, entry fs.DirEntry, err error) error {
			ext := filepath.Ext(path)
			isReport := ext == ".txt" || ext == ".log"
			if err == nil && entry.Type().IsRegular() && isReport {
				lines = append(lines, details(path)...)
			}
			return nil
		})
	})
	return strings.Join(strings.Fields(strings.Join(lines, " ")), " ")
}

// details returns the first lines of a list of incompatible objects, or the error messages in a log. An error of
// pg_restore gets the database and the object from the lines before it. details omits the statements in a log, because
// they may contain passwords (S8).
func details(path string) (found []string) {
	text, _ := os.ReadFile(path)
	var database, object string
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if name, ok := strings.CutPrefix(line, "pg_restore: connecting to new database "); ok {
			database = " in database " + name
		}
		if name, ok := strings.CutPrefix(line, "pg_restore: creating "); ok {
			object = name
		}
		if message, ok := strings.CutPrefix(line, "pg_restore: error: could not execute query: "); ok {
			line = fmt.Sprintf("could not create %s%s: %s", object, database, message)
		}
		isError := strings.Contains(line, "ERROR:  ") || strings.Contains(line, "FATAL:  ") || strings.Contains(line, "HINT:  ")
		if len(found) < maxDetails && (isError || filepath.Ext(path) == ".txt") {
			found = append(found, line+";")
		}
	}
	return found
}
