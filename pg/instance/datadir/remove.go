package datadir

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// independentMarkers identify a directory that is no part of the data directory around it: another data directory, a
// backup repository, whose owner file has the name of MarkerFile, or the directory of a ramd.
var independentMarkers = []string{MarkerFile, "global/pg_control", "ramd.lock"}

// inUse returns the directories that every removal of this node's old files must keep. An operator chooses their paths,
// so any of them can be inside those files.
func (l *Location) inUse() sysuser.Keep {
	return sysuser.Keep{Paths: []string{l.Path, l.StateDir, l.WALDir}, Markers: independentMarkers}
}

// removeDataDir removes a former data directory, without its tablespaces. It keeps the given paths and everything that
// is still in use, and returns sysuser.ErrInUse if any of that was inside.
func (s *KeptStore) removeDataDir(as sysuser.User, path string, needed ...string) error {
	external, err := externalDirs(s.dir.User, s.dir.Path)
	if err != nil {
		return err
	}
	siblings, err := s.dir.User.PathsWithPrefix(s.dir.Path + ".ram-")
	if err != nil {
		return err
	}
	siblings = slices.DeleteFunc(siblings, func(sibling string) bool { return sibling == path })
	ofOthers, _ := s.tablespaces.usedOnHost(path) // the servers of other system users cannot be examined
	keep := s.dir.inUse()
	keep.Paths = slices.Concat(keep.Paths, needed, external, siblings, slices.Collect(maps.Keys(ofOthers)))
	return as.RemoveExcept(path, keep)
}

// Discard removes a former data directory next to Path, without its tablespaces. If it contains something that must be
// kept, such as an operator's files or a mount point, that remainder becomes an entry of List.
func (s *KeptStore) Discard(path string) error {
	unique, err := s.uniqueEntries(path)
	if err != nil {
		return err
	}
	if err := s.removeDataDir(s.dir.User, path, unique...); !errors.Is(err, sysuser.ErrInUse) {
		return err
	}
	now := time.Now()
	remainder, err := s.freeName(s.dir.Path+removedData, now)
	if err != nil {
		return err
	}
	const reason = "the data directory was replaced or rewound, and these files in it were not the server's"
	m := Marker{Cluster: s.dir.Cluster, Node: s.dir.Node, Removed: removedText(now, reason)}
	if err := s.dir.WriteMarker(path, m); err != nil {
		return err
	}
	return s.dir.User.Rename(path, remainder)
}

// IsPrevious reports whether path has a data directory of this node, or its partly removed files, and is not another
// name for Path.
func (s *KeptStore) IsPrevious(path string) bool {
	m, _, err := ReadMarker(s.dir.User, path)
	if err != nil || !s.dir.isOwn(m) {
		return false
	}
	previous, err := os.Stat(path)
	if err != nil {
		return false
	}
	current, err := os.Stat(s.dir.Path)
	return err != nil || !os.SameFile(previous, current)
}

// RemovePrevious removes this node's previous data directory at path, after the data has moved to Path. Path, the needed
// paths and whatever else is in use may be inside it, and stay there. So do its entries that belong to neither
// PostgreSQL nor ram. RemovePrevious does nothing unless IsPrevious is true, and returns ErrRunning if a server is
// running on the directory.
func (s *KeptStore) RemovePrevious(path string, needed ...string) error {
	s.dir.changing.Lock()
	defer s.dir.changing.Unlock()
	if !s.IsPrevious(path) {
		return nil
	}
	dir, err := Resolve(path)
	if err != nil {
		return err
	}
	as := s.dir.User.WithRoot()
	if as.CanRedirect(path) {
		as = as.WithoutRoot()
	}
	previous := Location{Config: s.dir.Config}
	previous.Path = dir
	if err := previous.CheckStopped(); err != nil {
		return err
	}
	// A reserve is a file next to the directory that holds disk space for emergencies.
	if err := errors.Join(s.recordPrevious(dir), s.tablespaces.removeAllOf(dir), freeReserves(as, dir)); err != nil {
		return err
	}
	// The clone came from another host, so these may be the only copy (S7).
	foreign, err := foreignEntries(as, dir)
	if err != nil {
		return fmt.Errorf("list the previous data directory: %w", err)
	}
	needed = slices.Concat(needed, foreign)
	// The marker is removed last, so that an interrupted removal continues (S9).
	err = s.removeDataDir(as, dir, append(needed, filepath.Join(dir, MarkerFile))...)
	if errors.Is(err, sysuser.ErrInUse) {
		s.dir.Failpoint("previous directory emptied")
		err = s.removeDataDir(as, dir, needed...)
	}
	if err == nil {
		err = as.RemoveAll(path) // it may be a link to dir
	}
	if err != nil && !errors.Is(err, sysuser.ErrInUse) {
		return fmt.Errorf("remove the previous data directory: %w", err)
	}
	s.dir.Logger.Info().Str("path", path).Str("now", s.dir.Path).AnErr("remainder", err).
		Msg("removed the previous data directory")
	return nil
}
