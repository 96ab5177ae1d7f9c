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

// Kept lists the unused files that this node retains on disk: retired data directories, diverged WAL and leftover
// tablespaces, oldest first, followed by the directories that await RemoveReplaced. Sizes are not set; see KeptSize.
func (d *Dir) Kept() ([]pg.KeptFiles, error) {
	var kept []pg.KeptFiles
	for _, kind := range []string{removedData, keptWAL} {
		paths, err := d.User.PathsWithPrefix(d.Path + kind)
		if err != nil {
			return nil, err
		}
		for _, path := range paths {
			if path == d.unfinishedWAL() {
				continue
			}
			mark, _, err := ReadMarker(d.User, path)
			if err != nil {
				return nil, err
			}
			k := pg.KeptFiles{Path: path, WAL: mark.Diverged, Reason: "it was replaced"}
			if at, reason, ok := strings.Cut(mark.Removed, ": "); ok {
				k.Reason = reason
				k.At, _ = time.Parse(time.RFC3339, at)
			}
			kept = append(kept, k)
		}
	}
	left, err := d.leftoverTablespaces()
	if err != nil {
		return nil, err
	}
	for tsDir, at := range left {
		what := "a tablespace"
		if d.isWALDir(tsDir) {
			what = "the WAL"
		}
		kept = append(kept, pg.KeptFiles{Path: tsDir, At: at, Reason: what + " of a data directory that was replaced"})
	}
	slices.SortFunc(kept, func(a, b pg.KeptFiles) int { return cmp.Or(a.At.Compare(b.At), strings.Compare(a.Path, b.Path)) })
	asides, _, err := d.asides()
	for _, path := range asides {
		kept = append(kept, pg.KeptFiles{Path: path, Reason: "it was replaced by a new clone", Temporary: true})
	}
	return kept, err
}

// RemoveKept removes the given entries of Kept at an operator's request, including the tablespaces of data directories.
// It returns an error if the node has no current data directory, and never removes files that a running server uses.
func (d *Dir) RemoveKept(paths []string) error {
	if state, err := StateOf(d.User, d.Path); err != nil || state != pg.DirCluster {
		return fmt.Errorf("there is no data directory at %s, so the kept files may be the only copy: "+
			"delete them manually if they are not needed", d.Path)
	}
	kept, err := d.Kept()
	if err != nil {
		return err
	}
	for _, k := range kept {
		if k.Temporary || !slices.Contains(paths, k.Path) {
			continue
		}
		if err := d.removeKept(k.Path); err != nil {
			return fmt.Errorf("delete %s: %w", k.Path, err)
		}
		d.Logger.Info().Str("path", k.Path).Msg("deleted kept files at an operator's request")
	}
	return nil
}

func (d *Dir) removeKept(path string) error {
	tsDirs, err := d.externalDirsOf(path)
	if err != nil {
		return err
	}
	var used map[string]bool
	if len(tsDirs) > 0 {
		if used, err = d.usedOnHost(path); err != nil {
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
		if err := d.RemoveTablespace(tsDir, d.majorOf(path)); err != nil {
			return err
		}
	}
	if err := d.Locked(func() error { return d.updateLeftoverTablespaces(nil, tsDirs) }); err != nil || !d.isSibling(path) {
		return err
	}
	return d.User.RemoveAll(path)
}

// isSibling reports whether path is one of the directories that ram creates next to the data directory, as opposed to a
// tablespace.
func (d *Dir) isSibling(path string) bool { return strings.HasPrefix(path, d.Path+".ram-") }

// externalDirsOf returns the tablespace and WAL directories of an entry of Kept. For a leftover tablespace, it returns
// path itself.
func (d *Dir) externalDirsOf(path string) ([]string, error) {
	if !d.isSibling(path) {
		return []string{path}, nil
	}
	return externalDirs(d.User, path)
}

// KeptSize returns the size of an entry of Kept, including its tablespaces. It walks the directory trees, so it can be
// slow.
func (d *Dir) KeptSize(ctx context.Context, path string) (pg.Bytes, error) {
	tsDirs, err := d.externalDirsOf(path)
	if err != nil {
		return 0, err
	}
	if d.isSibling(path) {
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
		if err := d.User.Do(func() error { return filepath.WalkDir(tsDir, add) }); err != nil {
			return 0, err
		}
	}
	return size, nil
}
