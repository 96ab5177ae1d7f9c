package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/ramhq/ram/pg"
)

// swapIn renames the old data directory and moves the new one into place. ramd may be killed after any step;
// pg/DESIGN.md explains why the order is safe.
func (d *Dir) swapIn(b Build) error {
	m := *b.Marker
	m.Complete = true
	d.Step("new directory built")
	if err := d.WriteMarker(d.buildDir(), m); err != nil {
		return err
	}
	d.Step("new directory complete")
	if err := d.CheckStopped(); err != nil {
		return err
	}
	empty, err := d.User.IsEmptyOrAbsent(d.Path)
	if err != nil {
		return err
	}
	if !empty {
		if err := d.moveAside(b); err != nil {
			return err
		}
	}
	return d.moveIn()
}

func (d *Dir) moveAside(b Build) error {
	aside, err := d.asideName(b)
	if err != nil {
		return err
	}
	if err := d.User.Rename(d.Path, aside); err != nil {
		return fmt.Errorf("rename the old data directory: %w", err)
	}
	if err := d.User.SyncDir(filepath.Dir(aside)); err != nil {
		return err
	}
	d.Logger.Info().Str("path", aside).Msg("old data directory set aside")
	d.Step("old directory aside")
	return nil
}

// moveIn renames the new data directory to Path, replacing an empty directory if there is one.
func (d *Dir) moveIn() error {
	if err := d.User.Rename(d.buildData(), d.Path); err != nil {
		return fmt.Errorf("rename the new data directory: %w", err)
	}
	d.Step("new directory in place")
	if err := errors.Join(d.User.SyncDir(filepath.Dir(d.Path)), d.User.SyncDir(d.buildDir())); err != nil {
		return err
	}
	if err := d.removeState(rewindFile); err != nil { // it described the old directory
		return err
	}
	return d.discardBuild()
}

// finishSwap finishes a swap that was interrupted after the old data directory was renamed. If a build was interrupted
// at an earlier stage, it kills the processes that are still writing. The caller must hold changing.
func (d *Dir) finishSwap() error {
	if _, err := d.User.Lstat(d.buildDir()); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	lock, err := Lock(d.User, d.buildDir())
	if err != nil {
		return err
	}
	defer lock.Close()
	m, marked, err := ReadMarker(d.User, d.buildDir())
	if err != nil {
		return err
	}
	if !marked {
		if d.CheckOwn(d.buildDir()) != nil {
			return nil // ram did not create it; prepareBuild reports that
		}
		return d.discardBuild() // ramd was killed just after creating the directory, or just before removing it
	}
	if !m.Complete {
		d.killOrphans()
		return nil
	}
	built, err := StateOf(d.User, d.buildData())
	if err != nil {
		return err
	}
	if built != pg.DirCluster { // it was swapped in already
		return d.discardBuild()
	}
	free, err := d.User.IsEmptyOrAbsent(d.Path)
	if err != nil || !free {
		return err
	}
	d.Logger.Info().Uint64("generation", m.Generation).Msg("finishing the interrupted replacement of the data directory")
	return d.moveIn()
}
