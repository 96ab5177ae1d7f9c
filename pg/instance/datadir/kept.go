package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// Name infixes of the directories next to Path that ram never removes automatically: retired data directories and
// diverged WAL.
const (
	removedData = ".ram-removed-"
	keptWAL     = ".ram-wal-"
)

// removedText formats the value of Marker.Removed.
func removedText(at time.Time, reason string) string {
	return at.UTC().Format(time.RFC3339) + ": " + reason
}

// KeptStore manages the files that the node no longer uses: replaced and retired data directories, and diverged WAL.
type KeptStore struct {
	dir         *Location
	state       *StateDir
	control     *ControlFile
	wal         *WAL
	tablespaces *Tablespaces
}

// List lists the unused files that this node retains on disk: retired data directories, diverged WAL and leftover
// tablespaces, oldest first, followed by the directories that await RemoveReplaced. Sizes are not set; see Size.
func (s *KeptStore) List() ([]pg.KeptFiles, error) {
	var kept []pg.KeptFiles
	for _, dir := range append(s.previousPaths(), s.dir.Path) {
		beside, err := s.listBeside(dir)
		// The disk of a previous path may have been removed.
		if err != nil && dir == s.dir.Path {
			return nil, err
		}
		kept = append(kept, beside...)
	}
	left, err := s.tablespaces.leftovers()
	if err != nil {
		return nil, err
	}
	for tsDir, at := range left {
		what := "a tablespace"
		if s.tablespaces.isWALDir(tsDir) {
			what = "the WAL"
		}
		kept = append(kept, pg.KeptFiles{Path: tsDir, At: at, Reason: what + " of a data directory that was replaced"})
	}
	slices.SortFunc(kept, func(a, b pg.KeptFiles) int { return cmp.Or(a.At.Compare(b.At), strings.Compare(a.Path, b.Path)) })
	asides, _, err := s.asides()
	for _, path := range asides {
		kept = append(kept, pg.KeptFiles{Path: path, Reason: "it was replaced by a new clone", Temporary: true})
	}
	return kept, err
}

// listBeside returns the retired data directories and the diverged WAL next to a current or previous data directory.
func (s *KeptStore) listBeside(dir string) ([]pg.KeptFiles, error) {
	var kept []pg.KeptFiles
	for _, kind := range []string{removedData, keptWAL} {
		paths, err := s.dir.User.PathsWithPrefix(dir + kind)
		if err != nil {
			return nil, err
		}
		for _, path := range paths {
			// This is the staging directory of AddWAL, whose name has the same prefix.
			if path == s.unfinishedWAL() {
				continue
			}
			mark, _, err := ReadMarker(s.dir.User, path)
			if err != nil {
				return nil, err
			}
			if dir != s.dir.Path && !s.dir.isOwn(mark) {
				continue // another node has used the path since
			}
			k := pg.KeptFiles{Path: path, WAL: mark.Diverged, Reason: "it was replaced"}
			if at, reason, ok := strings.Cut(mark.Removed, ": "); ok {
				k.Reason = reason
				k.At, _ = time.Parse(time.RFC3339, at)
			}
			kept = append(kept, k)
		}
	}
	return kept, nil
}

// previousFile is the state file that lists the node's earlier data directories next to which it has retained files.
const previousFile = "previous-data-dirs.json"

// previousPaths returns the entries of previousFile other than Path.
func (s *KeptStore) previousPaths() (paths []string) {
	_, _ = s.state.Read(previousFile, &paths) // after an error, the files only remain unlisted
	return slices.DeleteFunc(paths, func(path string) bool { return path == s.dir.Path })
}

// recordPrevious makes List include the files next to a previous data directory.
func (s *KeptStore) recordPrevious(dir string) error {
	known := s.previousPaths()
	if kept, err := s.listBeside(dir); err != nil || len(kept) == 0 || slices.Contains(known, dir) {
		return err
	}
	return s.state.Write(previousFile, append(known, dir))
}

// Remove removes the given entries of List at an operator's request, including the tablespaces of data directories.
// It returns an error if the node has no current data directory, and never removes files that a running server uses.
func (s *KeptStore) Remove(paths []string) error {
	if state, err := StateOf(s.dir.User, s.dir.Path); err != nil || state != pg.DirCluster {
		return fmt.Errorf("there is no data directory at %s, so the kept files may be the only copy: "+
			"delete them manually if they are not needed", s.dir.Path)
	}
	kept, err := s.List()
	if err != nil {
		return err
	}
	for _, k := range kept {
		// Temporary entries are left to RemoveReplaced.
		if k.Temporary || !slices.Contains(paths, k.Path) {
			continue
		}
		if err := s.removeEntry(k.Path); err != nil {
			return fmt.Errorf("delete %s: %w", k.Path, err)
		}
		s.dir.Logger.Info().Str("path", k.Path).Msg("deleted kept files at an operator's request")
	}
	return nil
}

// removeEntry removes one entry of List with its tablespace and WAL directories. It skips those that a running server
// or another of this node's data directories uses, and returns an error if the entry itself is such a directory.
func (s *KeptStore) removeEntry(path string) error {
	tsDirs, err := s.externalDirsOf(path)
	if err != nil {
		return err
	}
	var used map[string]bool
	if len(tsDirs) > 0 {
		if used, err = s.tablespaces.usedOnHost(path); err != nil {
			return err
		}
	}
	if used[path] {
		return errors.New("a server on this host has a tablespace or its WAL there")
	}
	for _, tsDir := range tsDirs {
		if used[tsDir] {
			continue
		}
		if err := s.tablespaces.Remove(tsDir, s.tablespaces.majorOf(path)); err != nil {
			return err
		}
	}
	// Delete the directories from the list of leftovers. An entry that is a tablespace has been removed by the loop
	// above.
	if err := s.tablespaces.updateLeftovers(nil, tsDirs); err != nil || !s.isSibling(path) {
		return err
	}
	return s.removeDataDir(s.dir.User, path)
}

// isSibling reports whether path is one of the directories that ram creates next to a data directory, as opposed to a
// tablespace.
func (s *KeptStore) isSibling(path string) bool {
	isBeside := func(dir string) bool { return strings.HasPrefix(path, dir+".ram-") }
	return isBeside(s.dir.Path) || slices.ContainsFunc(s.previousPaths(), isBeside)
}

// externalDirsOf returns the tablespace and WAL directories of an entry of List. For a leftover tablespace, it returns
// path itself.
func (s *KeptStore) externalDirsOf(path string) ([]string, error) {
	if !s.isSibling(path) {
		return []string{path}, nil
	}
	return externalDirs(s.dir.User, path)
}

// Size returns the size of an entry of List, including its tablespaces. It walks the directory trees, so it can be
// slow.
func (s *KeptStore) Size(ctx context.Context, path string) (pg.Bytes, error) {
	tsDirs, err := s.externalDirsOf(path)
	if err != nil {
		return 0, err
	}
	if s.isSibling(path) {
		tsDirs = append(tsDirs, path)
	}
	var size pg.Bytes
	add := func(_ string, entry fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // deleted concurrently
		}
		if err != nil || ctx.Err() != nil {
			return cmp.Or(err, ctx.Err())
		}
		if info, err := entry.Info(); err == nil && info.Mode().IsRegular() {
			size += pg.Bytes(info.Size())
		}
		return nil
	}
	for _, tsDir := range tsDirs {
		if err := s.dir.User.Do(func() error { return filepath.WalkDir(tsDir, add) }); err != nil {
			return 0, err
		}
	}
	return size, nil
}
