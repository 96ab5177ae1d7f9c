package upgrade

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// ErrStarted is returned by Revert if a server has run on the new data directory.
var ErrStarted = errors.New("the old data directory is unusable, because a server of the new version has modified its files")

// Revert puts the old data directory back in place with all its data, and removes all other files of the upgrade. It
// first terminates the processes of an interrupted Convert. It does nothing if there is no upgrade. It returns
// ErrStarted if a server has run on the new directory, and an error after SetAside.
func (h *Host) Revert(ctx context.Context) error {
	return h.dir.Change(func() error {
		r, err := h.read()
		if err != nil || r.Progress == "" {
			return err
		}
		lock, err := h.lock(ctx)
		if err != nil {
			return err
		}
		defer lock.Close()
		if r.Progress == pg.UpgradeConverted && (h.dir.CheckStopped() != nil || h.started(r)) {
			// Both directories share their relation files, so a server on the new one may have changed the old data.
			return ErrStarted
		}
		if r.Progress == pg.UpgradeSetAside {
			return errors.New("the old data directory was set aside for a clone")
		}
		if r.To != 0 {
			if err := h.revert(ctx, r); err != nil {
				return fmt.Errorf("revert the major upgrade: %w", err)
			}
		}
		return h.removeWorkDir()
	})
}

// revert undoes the completed steps of a conversion.
func (h *Host) revert(ctx context.Context, r record) error {
	as, path := h.dir.User, h.dir.Path
	r.Progress = pg.UpgradeIncomplete
	// Either both renames of the conversion have happened, or only the first, which leaves no directory at path, or
	// neither. In the first case, the record must show an incomplete upgrade before the directories are swapped back.
	if datadir.VersionOf(as, path) == r.To {
		if !h.exists(h.oldDir()) {
			// The swap would hide the only directory of this host.
			return fmt.Errorf("the old data directory %s is missing: put it back or, if another node has the data, "+
				"move %s away for a clone", h.oldDir(), path)
		}
		files, err := h.dir.Conf.Read()
		if err = errors.Join(err, h.write(r)); err != nil {
			return err
		}
		if err := h.dir.Log.Preserve(files, h.swapBack); err != nil {
			return err
		}
	} else if !h.exists(path) {
		if err := h.rename(h.oldDir(), path); err != nil {
			return err
		}
	}
	if disabled := filepath.Join(path, disabledControlFile); !h.exists(filepath.Join(path, controlFile)) {
		if err := h.rename(disabled, filepath.Join(path, controlFile)); err != nil {
			return err
		}
	}
	h.dir.Failpoint("old version in place")
	// A killed server does not remove its shared memory.
	if err := guard.KillLeftovers(ctx, h.newDir()); err != nil {
		return err
	}
	if err := h.dir.WALLink.Settle(h.newDir()); err != nil {
		return err
	}
	// Use the tablespace links of the old directory, because the new one may have files in a tablespace but no link to
	// it.
	return errors.Join(h.removeTablespaces(path, r.To), h.removeWAL(h.newDir()))
}

func (h *Host) swapBack() error {
	if err := h.rename(h.dir.Path, h.newDir()); err != nil {
		return err
	}
	h.dir.Failpoint("new version aside")
	return h.rename(h.oldDir(), h.dir.Path)
}

// removeTablespaces removes the files of one major version from the tablespaces of a data directory.
func (h *Host) removeTablespaces(dir string, major int) error {
	links, err := datadir.TablespaceLinks(h.dir.User, dir)
	for _, location := range links {
		if !filepath.IsAbs(location) {
			location = filepath.Join(dir, tablespaceDir, location)
		}
		err = errors.Join(err, h.dir.Tablespaces.Remove(location, major))
	}
	return err
}

// removeWAL removes the WAL of a data directory if it is on another disk. It keeps a WAL directory that the node's
// current data directory uses too.
func (h *Host) removeWAL(dir string) error {
	wal := datadir.LinkedWAL(h.dir.User, dir)
	if wal == "" || wal == datadir.LinkedWAL(h.dir.User, h.dir.Path) {
		return nil
	}
	// Version 0 matches the files of no tablespace, so only WAL is removed.
	return h.dir.Tablespaces.Remove(wal, 0)
}

// SetAside moves the data directory of the old version away, so that a standby on which Link failed can be re-cloned.
// CleanUp removes that directory. SetAside returns datadir.ErrRunning if a server is running.
func (h *Host) SetAside(attempt uint64) error {
	return h.dir.Change(func() error {
		// SaveLayout saves the certificate and the location of the WAL for the clone.
		if err := errors.Join(h.dir.CheckStopped(), h.dir.Staging.SaveLayout()); err != nil {
			return err
		}
		if h.exists(h.oldDir()) {
			return fmt.Errorf("%s is left from an earlier upgrade: move it away", h.oldDir())
		}
		r := record{From: datadir.VersionOf(h.dir.User, h.dir.Path)}
		r.Attempt, r.Progress = attempt, pg.UpgradeSetAside
		if err := h.write(r); err != nil {
			return err
		}
		return h.rename(h.dir.Path, h.oldDir())
	})
}

// Abandon leaves the host without a data directory, so that it can be cloned with the major version that the cluster now
// runs, which is the argument current. A directory of any other major version is kept permanently, as by
// datadir.KeptStore.Retire, because it may have writes that exist nowhere else (S7). The directory of the old version is
// removed if it has been moved away.
//
// Abandon returns datadir.ErrRunning if a server is running. It returns an error and removes nothing if the converted
// directory has been lost, because the old one may then be the only copy of the data.
func (h *Host) Abandon(ctx context.Context, current int, reason string) error {
	r, err := h.read()
	if err != nil {
		return err
	}
	version := datadir.VersionOf(h.dir.User, h.dir.Path)
	isLost := r.Progress == pg.UpgradeConverted && version == 0
	if isLost && h.exists(h.oldDir()) {
		return fmt.Errorf("the upgraded data directory is missing, so %s may be the only copy of the data: put the "+
			"upgraded one back or, if another node has the data, move the old one away for a clone", h.oldDir())
	}
	if version != 0 && version != current {
		if err := h.retire(ctx, r, reason); err != nil {
			return err
		}
	}
	return h.CleanUp()
}

// retire removes the old directory, and then moves the data directory aside to keep it. In the opposite order, a kill
// between these steps would look like the loss of the converted directory.
func (h *Host) retire(ctx context.Context, r record, reason string) error {
	err := h.dir.Change(func() error {
		if err := errors.Join(h.dir.CheckStopped(), h.dir.Staging.SaveLayout()); err != nil {
			return err
		}
		if r.Progress == "" {
			return nil // no upgrade has an old directory here
		}
		return h.removeOldDir(r)
	})
	if err != nil {
		return err
	}
	_, err = h.dir.Kept.Retire(ctx, time.Now().UTC(), reason)
	return err
}

// CleanUp removes the bundle and the old data directory, including that directory's WAL and its files in tablespaces.
// It does nothing if there is no upgrade. It returns an error if the conversion is incomplete, or if no server has run
// on the converted directory yet. The server of the new version may be running.
func (h *Host) CleanUp() error {
	return h.dir.Change(func() error {
		r, err := h.read()
		if err != nil || r.Progress == "" {
			return err
		}
		if err := h.removeOldDir(r); err != nil {
			return err
		}
		return h.removeWorkDir()
	})
}

// removeOldDir removes the old data directory with its WAL and its files in tablespaces, unless Revert may need it.
func (h *Host) removeOldDir(r record) error {
	notYetStarted := r.Progress == pg.UpgradeConverted && !h.started(r)
	if r.Progress == pg.UpgradeIncomplete || notYetStarted {
		return errors.New("the old data directory is kept until a server has run on the new one")
	}
	if err := errors.Join(h.removeTablespaces(h.oldDir(), r.From), h.removeWAL(h.oldDir())); err != nil {
		return fmt.Errorf("remove the files of PostgreSQL %d: %w", r.From, err)
	}
	h.dir.Failpoint("old tablespaces removed")
	if err := h.dir.Kept.Discard(h.oldDir()); err != nil {
		return fmt.Errorf("remove the data directory of PostgreSQL %d: %w", r.From, err)
	}
	return nil
}
