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
func (s *KeptStore) asides() (paths []string, highest uint64, err error) {
	all, err := s.dir.User.PathsWithPrefix(s.dir.Path + asideInfix)
	for _, path := range all {
		if n, err := strconv.ParseUint(strings.TrimPrefix(path, s.dir.Path+asideInfix), 10, 63); err == nil {
			paths, highest = append(paths, path), max(highest, n)
		}
	}
	return paths, highest, err
}

// asideName returns the path to which the data directory is moved when b replaces it. If b.Retain is set, the directory
// is kept permanently, and asideName also records the reason in its marker.
func (s *KeptStore) asideName(b Build) (string, error) {
	if b.Retain != "" {
		return s.markRemoved(time.Now(), b.Retain, b.Diverged)
	}
	_, highest, err := s.asides()
	return fmt.Sprintf("%s%s%d", s.dir.Path, asideInfix, highest+1), err
}

// removeAsides removes the replaced data directories and their tablespaces. The caller must hold changing.
func (s *KeptStore) removeAsides(ctx context.Context, keep KeepWAL) error {
	paths, _, err := s.asides()
	if err != nil {
		return err
	}
	for _, path := range paths {
		// If keep requires it, first save any WAL with transactions that the cluster lacks.
		if err := s.keepWALOf(ctx, path, keep); err != nil {
			return err
		}
		if err := s.tablespaces.removeAllOf(path); err != nil {
			return err
		}
		if err := s.Discard(path); err != nil {
			return fmt.Errorf("remove a replaced data directory: %w", err)
		}
		s.dir.Logger.Info().Str("path", path).Msg("removed a replaced data directory")
	}
	return nil
}

// Retire takes the data directory out of service by renaming it, and returns the new path, or an empty string if there
// is no data directory. ram never removes a retired directory automatically.
//
// Retire returns ErrRunning if a server is running on the directory, ErrForeign if it is not a data directory, and
// ErrNotReplaceable if it cannot be renamed.
func (s *KeptStore) Retire(ctx context.Context, at time.Time, reason string) (string, error) {
	s.dir.changing.Lock()
	defer s.dir.changing.Unlock()
	state, err := StateOf(s.dir.User, s.dir.Path)
	if err != nil || state == pg.DirAbsent {
		return "", err
	}
	if state == pg.DirForeign {
		return "", fmt.Errorf("%s %w; move it away yourself", s.dir.Path, ErrForeign)
	}
	if err := errors.Join(s.dir.CheckStopped(), s.dir.CheckRenamable()); err != nil {
		return "", err
	}
	if err := freeReserves(s.dir.User, s.dir.Path); err != nil {
		return "", err
	}
	path, err := s.markRemoved(at, reason, nil)
	if err != nil {
		return "", err
	}
	if err := s.dir.User.Rename(s.dir.Path, path); err != nil {
		return "", fmt.Errorf("rename the data directory: %w", err)
	}
	s.dir.Logger.Info().Str("path", path).Str("reason", reason).Msg("moved the data directory aside and kept it")
	// The record of an interrupted rewind described the retired directory. The path is valid even with an error.
	return path, errors.Join(s.dir.User.SyncDir(filepath.Dir(path)), s.state.remove(rewindFile))
}

// markRemoved records in the marker when and why the data directory is retired, and returns the path to move it to.
func (s *KeptStore) markRemoved(at time.Time, reason string, diverged *pg.DivergedWAL) (string, error) {
	m, _, err := ReadMarker(s.dir.User, s.dir.Path)
	if err != nil {
		return "", err
	}
	m.Removed, m.Diverged = removedText(at, reason), diverged
	if err := s.dir.WriteMarker(s.dir.Path, m); err != nil {
		return "", err
	}
	return s.freeName(s.dir.Path+removedData, at)
}

// freeName returns an unused path that consists of prefix and a timestamp.
func (s *KeptStore) freeName(prefix string, at time.Time) (string, error) {
	base := prefix + at.UTC().Format("20060102T150405Z")
	path := base
	for n := 2; ; n++ {
		empty, err := s.dir.User.IsEmptyOrAbsent(path)
		if empty || err != nil {
			return path, err
		}
		path = fmt.Sprintf("%s-%d", base, n)
	}
}
