package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
)

// leftoverFile is the state file that lists the tablespace directories that remain from replaced data directories, each
// with a timestamp.
const leftoverFile = "tablespaces-left.json"

// leftovers returns the entries of leftoverFile, except those that an operator has emptied or put to use again.
func (t *Tablespaces) leftovers() (map[string]time.Time, error) {
	left := map[string]time.Time{}
	if _, err := t.state.Read(leftoverFile, &left); err != nil || len(left) == 0 {
		return nil, err
	}
	// InUse returns the directories that this node's data directories link to. The empty argument excludes none of
	// those.
	used, err := t.InUse("")
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(left, func(tsDir string, _ time.Time) bool { return containsAny(tsDir, used) || t.isFree(tsDir) })
	return left, nil
}

// containsAny reports whether one of dirs is parent or is below it. A wal_dir can be below the earlier target of
// pg_wal, which an operator must then not be told to delete.
func containsAny(parent string, dirs map[string]bool) bool {
	for dir := range dirs {
		if dir == parent || strings.HasPrefix(dir, parent+string(filepath.Separator)) {
			return true
		}
	}
	return false
}

// updateLeftovers adds and removes entries in leftoverFile.
func (t *Tablespaces) updateLeftovers(add, remove []string) error {
	t.updating.Lock()
	defer t.updating.Unlock()
	left := map[string]time.Time{}
	if _, err := t.state.Read(leftoverFile, &left); err != nil {
		return err
	}
	before := maps.Clone(left)
	for _, tsDir := range add {
		left[tsDir] = time.Now().UTC().Truncate(time.Second)
	}
	maps.DeleteFunc(left, func(tsDir string, _ time.Time) bool { return slices.Contains(remove, tsDir) })
	if maps.Equal(before, left) {
		return nil
	}
	return t.state.Write(leftoverFile, left)
}

// removeAllOf removes the tablespaces of a replaced data directory, if this node created their directories or
// found them empty. Any other tablespace may be in use by another server on this host, and is recorded in leftoverFile
// instead.
func (t *Tablespaces) removeAllOf(dir string) error {
	links, err := externalDirs(t.dir.User, dir)
	if err != nil || len(links) == 0 {
		return err
	}
	used, err := t.InUse(dir)
	if err != nil {
		return err
	}
	mark, _, err := ReadMarker(t.dir.User, dir)
	if err != nil {
		return err
	}
	filled := t.dir.isOwn(mark)
	var left []string
	for _, tsDir := range links {
		switch {
		case used[tsDir]:
		case t.isOwnSibling(tsDir), filled && slices.Contains(mark.Tablespaces, tsDir):
			if err := t.Remove(tsDir, t.majorOf(dir)); err != nil {
				return fmt.Errorf("remove a tablespace of a replaced data directory: %w", err)
			}
		default:
			left = append(left, tsDir)
		}
	}
	return t.updateLeftovers(left, nil)
}

// isOwnSibling reports whether this node has named a directory: one in Config.WALDir, or one that Locator has chosen
// because the original location was in use.
func (t *Tablespaces) isOwnSibling(tsDir string) bool {
	if pg.IsInWALDir(tsDir) {
		return strings.HasPrefix(filepath.Base(tsDir), t.dir.ownWALPrefix())
	}
	return regexp.MustCompile(`[./]ram-` + regexp.QuoteMeta(t.dir.Node) + `-[0-9.]+$`).MatchString(tsDir)
}

// majorOf returns the major version of a data directory, or Major if it has none.
func (t *Tablespaces) majorOf(dir string) int { return cmp.Or(VersionOf(t.dir.User, dir), t.dir.Major) }

// Remove removes the files of one major version from a tablespace or WAL directory. It also removes the
// directory itself if the directory is then empty and is not a mount point.
func (t *Tablespaces) Remove(tsDir string, major int) error {
	version := TablespacePrefix(major)
	wal := t.isWALDir(tsDir)
	if wal {
		// A WAL directory may have a file next to it that reserves disk space.
		if r, taken := ReserveOf(t.dir.User, tsDir); taken > 0 {
			_ = r.Free() // a failure only wastes space
		}
	}
	if err := t.removeEntries(tsDir, func(name string) bool {
		// A directory in Config.WALDir has no other use, so PostgreSQL's temporary files are removed too.
		return strings.HasPrefix(name, version) || wal && isWAL(name) || pg.IsInWALDir(tsDir)
	}); err != nil {
		return err
	}
	err := t.dir.User.RemoveOwnDir(tsDir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTEMPTY) || errors.Is(err, unix.EBUSY) {
		return nil
	}
	return err
}

// usedOnHost returns the tablespace and WAL directories of all servers running on this host, and of all of this node's
// data directories. It skips this node's data directory at the path except.
func (t *Tablespaces) usedOnHost(except string) (map[string]bool, error) {
	used, err := t.InUse(except)
	if err != nil {
		return nil, err
	}
	dirs, err := guard.DataDirs()
	if err != nil {
		return nil, err
	}
	return used, t.addExternalDirs(used, dirs)
}
