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
func (s *Staging) swapIn(b Build) error {
	m := *b.Marker
	m.Complete = true
	s.dir.Failpoint("new directory built")
	if err := s.dir.WriteMarker(s.buildDir(), m); err != nil {
		return err
	}
	s.dir.Failpoint("new directory complete")
	if err := s.dir.CheckStopped(); err != nil {
		return err
	}
	empty, err := s.dir.User.IsEmptyOrAbsent(s.dir.Path)
	if err != nil {
		return err
	}
	if !empty {
		if err := s.moveAside(b); err != nil {
			return err
		}
	}
	return s.moveIn()
}

func (s *Staging) moveAside(b Build) error {
	aside, err := s.kept.asideName(b)
	if err != nil {
		return err
	}
	if err := s.dir.User.Rename(s.dir.Path, aside); err != nil {
		return fmt.Errorf("rename the old data directory: %w", err)
	}
	if err := s.dir.User.SyncDir(filepath.Dir(aside)); err != nil {
		return err
	}
	s.dir.Logger.Info().Str("path", aside).Msg("old data directory set aside")
	s.dir.Failpoint("old directory aside")
	return nil
}

// moveIn renames the new data directory to Path, replacing an empty directory if there is one.
func (s *Staging) moveIn() error {
	if err := s.dir.User.Rename(s.buildData(), s.dir.Path); err != nil {
		return fmt.Errorf("rename the new data directory: %w", err)
	}
	s.dir.Failpoint("new directory in place")
	parent := filepath.Dir(s.dir.Path)
	if err := errors.Join(s.dir.User.SyncDir(parent), s.dir.User.SyncDir(s.buildDir())); err != nil {
		return err
	}
	if err := s.state.remove(rewindFile); err != nil { // it described the old directory
		return err
	}
	return s.discardBuild()
}

// finishSwap finishes a swap that was interrupted after the old data directory was renamed. If a build was interrupted
// at an earlier stage, it kills the processes that are still writing. The caller must hold changing.
func (s *Staging) finishSwap() error {
	if _, err := s.dir.User.Lstat(s.buildDir()); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	lock, err := Lock(s.dir.User, s.buildDir())
	if err != nil {
		return err
	}
	defer lock.Close()
	m, marked, err := ReadMarker(s.dir.User, s.buildDir())
	if err != nil {
		return err
	}
	if !marked {
		if s.dir.CheckOwn(s.buildDir()) != nil {
			return nil // ram did not create it; prepareBuild reports that
		}
		return s.discardBuild() // ramd was killed just after creating the directory, or just before removing it
	}
	if !m.Complete {
		s.killOrphans()
		return nil
	}
	built, err := StateOf(s.dir.User, s.buildData())
	if err != nil {
		return err
	}
	if built != pg.DirCluster { // it was swapped in already
		return s.discardBuild()
	}
	// If the old directory is still in place, the swap has not begun. The build may be outdated by now, and is not
	// used.
	free, err := s.dir.User.IsEmptyOrAbsent(s.dir.Path)
	if err != nil || !free {
		return err
	}
	s.dir.Logger.Info().Uint64("generation", m.Generation).
		Msg("finishing the interrupted replacement of the data directory")
	return s.moveIn()
}
