package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Inspect describes the data directory. It modifies nothing, except that it first finishes a swap if ramd was killed
// between the two renames, and ends an interrupted move of the WAL. It does not wait for a concurrent replacement, but
// describes the state at that moment. It returns the errors of Describe.
func (d *Dir) Inspect(ctx context.Context) (pg.DataDirectory, error) {
	if d.changing.TryLock() {
		err := d.Staging.finishSwap()
		if err == nil {
			err = d.WALLink.finishMove()
		}
		d.changing.Unlock()
		// ErrBuilding means that another process is building a directory, and will finish its own swap.
		if err != nil && !errors.Is(err, ErrBuilding) {
			return pg.DataDirectory{}, err
		}
	}
	return d.Read(ctx)
}

// Read is like Inspect, but does not check for an interrupted swap. Use it within Change.
func (d *Dir) Read(ctx context.Context) (pg.DataDirectory, error) {
	state, err := StateOf(d.User, d.Path)
	if err != nil {
		return pg.DataDirectory{}, fmt.Errorf("read the data directory: %w", err)
	}
	if state != pg.DirCluster {
		return pg.DataDirectory{State: state}, nil
	}
	return d.Describe(ctx, d.Path)
}

// StateOf classifies the contents of path, as seen by PostgreSQL's user. initdb and clones write to a staging
// directory, so a directory that has PG_VERSION is complete. StateOf returns an error if path cannot be read.
func StateOf(as sysuser.User, path string) (pg.DirState, error) {
	empty, err := as.IsEmptyOrAbsent(path)
	if err != nil {
		return "", err
	}
	if empty {
		return pg.DirAbsent, nil
	}
	_, err = as.Lstat(filepath.Join(path, "PG_VERSION"))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrInvalid) || errors.Is(err, unix.ENOTDIR) {
		return pg.DirForeign, nil
	}
	if err != nil {
		return "", err
	}
	return pg.DirCluster, nil
}

// ReadPostmasterPID reads postmaster.pid in a data directory. It returns the zero value if the file is missing,
// unreadable or incomplete.
func ReadPostmasterPID(as sysuser.User, dir string) pg.PostmasterPID {
	text, _, _ := as.ReadFile(filepath.Join(dir, "postmaster.pid"))
	file, _ := pg.ParsePostmasterPID(string(text))
	return file
}

// VersionOf returns the major version of a data directory, or zero if it cannot be read.
func VersionOf(as sysuser.User, dir string) int {
	text, _, _ := as.ReadFile(filepath.Join(dir, "PG_VERSION"))
	major, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return major
}

// Describe reads the version, marker and control file of a data directory. For another major version, it sets only
// State and Version. It returns an error if PG_VERSION is malformed, if the marker of the node's data directory is
// damaged and no rewind was interrupted, ErrWALMissing or ErrTablespaceMissing if that directory is incomplete, and
// the errors of ReadMarker and ControlFile.ReadIn.
func (d *Dir) Describe(ctx context.Context, dir string) (pg.DataDirectory, error) {
	version, _, err := d.User.ReadFile(filepath.Join(dir, "PG_VERSION"))
	if err != nil {
		return pg.DataDirectory{}, err
	}
	found := pg.DataDirectory{State: pg.DirCluster}
	found.Version, err = strconv.Atoi(strings.TrimSpace(string(version)))
	if err != nil {
		return pg.DataDirectory{}, fmt.Errorf("%s/PG_VERSION contains %q, which is not a version", dir, version)
	}
	if found.Version != d.Major {
		// Programs of another major version cannot read the rest. The version is enough for an
		// error message.
		return found, nil
	}
	mark, _, markErr := readIntactMarker(d.User, dir)
	if markErr != nil && !errors.Is(markErr, strictjson.ErrDamaged) {
		return pg.DataDirectory{}, markErr
	}
	found.Generation = mark.Generation
	found.RewoundForTerm = mark.RewoundForTerm
	found.Copied = !d.isOwn(mark)
	found.WALLink = d.WALLink.target(dir, walDir)
	// No decision may rest on a directory without its WAL: a rewind would fail, and a clone would replace it. In a
	// copy, the link is the source's.
	if dir == d.Path && !found.Copied {
		if err := d.WALLink.CheckPresent(); err != nil {
			return pg.DataDirectory{}, err
		}
	}
	if mark.Restored != nil {
		found.RestoreWarnings = mark.Restored.Warnings
		found.Restored = pg.RestoredData{Backup: mark.Restored.Backup, LastCommit: mark.Restored.Time}
		found.OldDefaults = mark.Restored.OldDefaults
	}
	// Only the node's data directory is ever rewound, not a staged one.
	if dir == d.Path {
		rewind, interrupted, err := d.State.Rewinding(mark)
		if err != nil {
			return pg.DataDirectory{}, err
		}
		if markErr != nil && !interrupted {
			return pg.DataDirectory{}, markErr
		}
		if interrupted {
			// pg_rewind may have overwritten the marker with the primary's.
			found.Rewinding = true
			found.Generation = rewind.Before
			found.RewoundForTerm = 0
			found.SystemID = rewind.SystemID
		}
	}
	found.Standby = d.has(filepath.Join(dir, StandbySignal))
	// Check the label before reading the control file, because the server updates the control file first and then
	// removes the label. In the other order, a backup that is just starting could be mistaken for a former primary.
	found.BackupLabel = d.has(filepath.Join(dir, "backup_label"))
	// The replay of a new clone or of a rewound directory may have yet to create or drop a tablespace.
	isComplete := !found.BackupLabel && !found.Rewinding
	if dir == d.Path && !found.Copied && isComplete {
		if err := d.Tablespaces.checkPresent(); err != nil {
			return pg.DataDirectory{}, err
		}
	}
	control, err := d.Control.ReadIn(ctx, dir)
	if err != nil && found.SystemID != 0 {
		// Only an interrupted rewind has set SystemID so far. pg_rewind 13 empties the file before it writes it.
		return found, nil
	}
	if err != nil {
		return pg.DataDirectory{}, err
	}
	found.SystemID = control.SystemID
	found.Timeline = control.Timeline
	found.RecoveryTimeline = control.MinRecoveryEndTimeline
	found.Checkpoint = control.Checkpoint
	found.SegmentSize = control.SegmentSize
	found.ControlState = control.State
	found.StandbyMinimum = control.StandbyMinimum()
	if control.State == "shut down" && control.Checkpoint == mark.LinkedAt {
		// A major upgrade has built this standby with the primary's control file, and it has not been started since.
		found.ControlState = "shut down in recovery"
	}
	changedSinceRewind := control.State != mark.RewoundState || control.Checkpoint != mark.RewoundCheckpoint
	if found.WasPrimary() && changedSinceRewind {
		found.RewoundForTerm = 0 // the server has run as a primary since the rewind
	}
	return found, nil
}
