package datadir

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// asideInfix separates the path of the data directory from the sequence number in the name of a replaced data
// directory.
const asideInfix = ".ram-aside-"

// asides returns the paths of the replaced data directories, and the highest sequence number in their names.
func (d *Dir) asides() (paths []string, highest uint64, err error) {
	all, err := d.User.PathsWithPrefix(d.Path + asideInfix)
	for _, path := range all {
		if n, err := strconv.ParseUint(strings.TrimPrefix(path, d.Path+asideInfix), 10, 63); err == nil {
			paths, highest = append(paths, path), max(highest, n)
		}
	}
	return paths, highest, err
}

// asideName returns the path to which the data directory is moved when b replaces it.
func (d *Dir) asideName(b Build) (string, error) {
	if b.Retain != "" {
		return d.markRemoved(time.Now(), b.Retain, b.Diverged)
	}
	_, highest, err := d.asides()
	return fmt.Sprintf("%s%s%d", d.Path, asideInfix, highest+1), err
}

// HasReplaced reports whether a replaced data directory or an interrupted clone is awaiting RemoveReplaced.
func (d *Dir) HasReplaced() bool {
	paths, _, err := d.asides()
	_, interrupted := d.interruptedClone()
	return err == nil && len(paths) > 0 || interrupted
}

// KeepWAL controls whether the diverged WAL of a replaced data directory is preserved. Diverged WAL is WAL with
// transactions that the cluster lacks.
type KeepWAL struct {
	// Reason is recorded with the WAL. If it is empty, no WAL is preserved.
	Reason string
	// Timeline is the cluster's current timeline.
	Timeline pg.Timeline
	// MinGeneration is the lowest generation whose WAL is preserved. An operator has chosen to discard the data of
	// older generations.
	MinGeneration uint64
}

// RemoveReplaced removes the replaced data directories, after preserving their diverged WAL as specified by keep. Call
// it once the server on the new directory is streaming. It never removes a directory renamed by Retire. It also removes
// the files of an interrupted clone, which remain if the node has resumed using its old directory. It returns an error
// if the WAL cannot be preserved or a file cannot be removed.
func (d *Dir) RemoveReplaced(ctx context.Context, keep KeepWAL) error {
	d.changing.Lock()
	defer d.changing.Unlock()
	if _, interrupted := d.interruptedClone(); interrupted {
		if err := d.DiscardFailed(); err != nil {
			return err
		}
	}
	paths, _, err := d.asides()
	if err != nil {
		return err
	}
	for _, path := range paths {
		if err := d.keepWALOf(ctx, path, keep); err != nil {
			return err
		}
		if err := d.removeTablespaces(path); err != nil {
			return err
		}
		if err := d.User.RemoveAll(path); err != nil {
			return fmt.Errorf("remove a replaced data directory: %w", err)
		}
		d.Logger.Info().Str("path", path).Msg("removed a replaced data directory")
	}
	return nil
}

// keepWALOf preserves the diverged WAL of a replaced data directory if that WAL contains transactions. It takes the
// cluster's timeline from keep, because the current control file may come from an old backup.
func (d *Dir) keepWALOf(ctx context.Context, path string, keep KeepWAL) error {
	mark, _, err := ReadMarker(d.User, path)
	if err != nil || keep.Reason == "" || mark.Generation < keep.MinGeneration {
		return err
	}
	var wal pg.DivergedWAL
	present, err := d.readHistory(d.Path, keep.Timeline)
	if err == nil {
		wal, err = d.Diverged(ctx, path, present)
	}
	if err != nil {
		// An interrupted rewind, for example, may leave no control file. The rewind has already preserved the WAL.
		d.Logger.Warn().Err(err).Str("path", path).Msg("could not check a replaced data directory for diverged WAL")
		return ctx.Err()
	}
	if wal.Transactions == 0 {
		return nil
	}
	return d.KeepWAL(ctx, path, wal, keep.Reason)
}

// RemovePrevious removes this node's previous data directory at path, after the data has moved to Path. It leaves a
// directory that belongs to another node untouched, and returns ErrRunning if a server is running there.
func (d *Dir) RemovePrevious(path string) error {
	d.changing.Lock()
	defer d.changing.Unlock()
	m, marked, err := ReadMarker(d.User, path)
	if err != nil || !marked || path == d.Path {
		return err
	}
	if !d.isOwn(m) {
		d.Logger.Warn().Str("path", path).Msg("kept the previous data directory, which is marked as another node's; " +
			"remove it manually if it is not needed")
		return nil
	}
	previous := Dir{Config: d.Config}
	previous.Path = path
	if err := errors.Join(previous.CheckStopped(), d.removeTablespaces(path)); err != nil {
		return err
	}
	if err := errors.Join(d.freeReserves(path), d.User.RemoveAll(path)); err != nil {
		return fmt.Errorf("remove the previous data directory: %w", err)
	}
	d.Logger.Info().Str("path", path).Str("now", d.Path).Msg("removed the previous data directory")
	return nil
}

// Retire takes the data directory out of service by renaming it, and returns the new path, or an empty string if there
// is no data directory. ram never removes a retired directory automatically.
//
// Retire returns ErrRunning if a server is running on the directory, ErrForeign if it is not a data directory, and
// ErrNotReplaceable if it cannot be renamed.
func (d *Dir) Retire(ctx context.Context, at time.Time, reason string) (string, error) {
	d.changing.Lock()
	defer d.changing.Unlock()
	state, err := StateOf(d.User, d.Path)
	if err != nil || state == pg.DirAbsent {
		return "", err
	}
	if state == pg.DirForeign {
		return "", fmt.Errorf("%s %w; move it away yourself", d.Path, ErrForeign)
	}
	if err := errors.Join(d.CheckStopped(), d.checkRenamable()); err != nil {
		return "", err
	}
	if err := d.freeReserves(d.Path); err != nil {
		return "", err
	}
	path, err := d.markRemoved(at, reason, nil)
	if err != nil {
		return "", err
	}
	if err := d.User.Rename(d.Path, path); err != nil {
		return "", fmt.Errorf("rename the data directory: %w", err)
	}
	d.Logger.Info().Str("path", path).Str("reason", reason).Msg("moved the data directory aside and kept it")
	return path, errors.Join(d.User.SyncDir(filepath.Dir(path)), d.removeState(rewindFile))
}

// markRemoved records in the marker when and why the data directory is retired, and returns the path to move it to.
func (d *Dir) markRemoved(at time.Time, reason string, diverged *pg.DivergedWAL) (string, error) {
	m, _, err := ReadMarker(d.User, d.Path)
	if err != nil {
		return "", err
	}
	m.Removed, m.Diverged = removedText(at, reason), diverged
	if err := d.WriteMarker(d.Path, m); err != nil {
		return "", err
	}
	return d.freeName(d.Path+removedData, at)
}

// freeName returns an unused path that consists of prefix and a timestamp.
func (d *Dir) freeName(prefix string, at time.Time) (string, error) {
	base := prefix + at.UTC().Format("20060102T150405Z")
	path := base
	for n := 2; ; n++ {
		empty, err := d.User.IsEmptyOrAbsent(path)
		if empty || err != nil {
			return path, err
		}
		path = fmt.Sprintf("%s-%d", base, n)
	}
}
