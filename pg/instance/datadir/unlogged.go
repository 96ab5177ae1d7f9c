package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// At the end of recovery, PostgreSQL resets an unlogged relation by copying the file of its initialization fork to that
// of its main fork. A release with pg.DefectUnloggedSequences replays the initialization fork of a sequence only into
// shared buffers. Until that buffer is written, the file is one page of zeros, which is not a valid sequence.
//
// See https://www.postgresql.org/docs/current/storage-init.html.
const initForkSuffix = "_init"

// maxPageSize is the largest block size with which PostgreSQL can be built.
const maxPageSize = 32 << 10

// Sequences detects and repairs unlogged sequences that a recovery leaves unusable.
type Sequences struct {
	dir *Location
}

// HasUnwritten reports whether a promotion would now leave an unlogged sequence unusable. It lists the
// directories of all databases, as the promotion itself does, and returns an error if one cannot be read.
func (s *Sequences) HasUnwritten() (bool, error) {
	forks, err := s.initForks(s.dir.Path)
	return slices.ContainsFunc(forks, s.isZeroPage), err
}

// ResetUnwritten completes the reset of unlogged sequences in the data directory dir. Its server must have been shut
// down cleanly right after the end of recovery, so that the initialization forks are written and no client has used a
// sequence. It returns an error if a file cannot be listed or copied.
func (s *Sequences) ResetUnwritten(dir string) error {
	forks, err := s.initForks(dir)
	if err != nil {
		return err
	}
	for _, fork := range forks {
		main := strings.TrimSuffix(fork, initForkSuffix)
		if !s.isZeroPage(main) {
			continue
		}
		page, _, err := s.dir.User.ReadFile(fork)
		if err != nil {
			return err
		}
		if err := s.dir.User.WriteFile(main, page); err != nil {
			return err
		}
	}
	return nil
}

// initForks returns the paths of the initialization forks in all tablespaces of the data directory dir.
func (s *Sequences) initForks(dir string) (forks []string, err error) {
	parents := []string{filepath.Join(dir, "base")}
	tablespaces, err := s.pathsIn([]string{filepath.Join(dir, "pg_tblspc")}, anyName)
	if err != nil {
		return nil, err
	}
	prefix := TablespacePrefix(s.dir.Major)
	versions, err := s.pathsIn(tablespaces, func(name string) bool { return strings.HasPrefix(name, prefix) })
	if err != nil {
		return nil, err
	}
	databases, err := s.pathsIn(append(parents, versions...), anyName)
	if err != nil {
		return nil, err
	}
	return s.pathsIn(databases, func(name string) bool { return strings.HasSuffix(name, initForkSuffix) })
}

func anyName(string) bool { return true }

// pathsIn returns the paths of the matching entries of dirs, in no particular order. It skips a directory that was
// removed meanwhile, and a path that is not a directory.
func (s *Sequences) pathsIn(dirs []string, matches func(name string) bool) (paths []string, err error) {
	for _, dir := range dirs {
		f, err := s.dir.User.OpenDir(dir + "/.") // follows the link to a tablespace
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
			continue
		}
		if err != nil {
			return nil, err
		}
		names, err := f.Readdirnames(0)
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
		for _, name := range names {
			if matches(name) {
				paths = append(paths, filepath.Join(dir, name))
			}
		}
	}
	return paths, nil
}

// isZeroPage reports whether a file consists of at most one page, and has only zeros. It returns false for an empty or
// unreadable file.
func (s *Sequences) isZeroPage(path string) bool {
	if info, err := s.dir.User.Lstat(path); err != nil || info.Size() == 0 || info.Size() > maxPageSize {
		return false
	}
	page, _, _ := s.dir.User.ReadFile(path)
	return len(page) > 0 && !slices.ContainsFunc(page, func(b byte) bool { return b != 0 })
}
