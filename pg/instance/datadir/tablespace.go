package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Tablespaces places, creates and removes the directories outside a data directory: those of its tablespaces, and the
// target of a linked pg_wal.
type Tablespaces struct {
	dir   *Location
	state *StateDir
	// updating is held while leftoverFile is changed.
	updating sync.Mutex
}

// Locator returns a function that chooses the directory for each tablespace of a new data directory. The function
// returns the tablespace's location on the source, or a new sibling of that location if the location is in use on this
// host. The name of a sibling has the node and the generation, which is the version number of the data directory.
func (t *Tablespaces) Locator(generation uint64) func(location string) string {
	taken := map[string]bool{} // the results of earlier calls
	inUse := func(tsDir string) bool {
		if taken[tsDir] {
			return true
		}
		return !t.isFree(tsDir) && !t.isInaccessible(tsDir)
	}
	return func(location string) string {
		if _, inside := t.dir.relative(location); inside {
			// The swap would move the new tablespace aside with the old data directory, which is then removed.
			location = t.dir.Path + "-" + filepath.Base(location)
		}
		tsDir := location
		for n := 1; n < 100 && inUse(tsDir); n++ {
			tsDir = fmt.Sprintf("%s%s-%d", t.siblingPrefix(location), t.dir.Node, generation)
			if n > 1 {
				tsDir += fmt.Sprintf(".%d", n)
			}
		}
		taken[tsDir] = true
		return tsDir
	}
}

// isInaccessible reports whether PostgreSQL's user lacks permission to stat path. The error is reported later, when the
// path is used.
func (t *Tablespaces) isInaccessible(path string) bool {
	_, err := t.dir.User.WithoutRoot().Lstat(path)
	return errors.Is(err, fs.ErrPermission)
}

func (t *Tablespaces) isFree(path string) bool {
	free, err := t.dir.User.WithoutRoot().IsEmptyOrAbsent(path)
	return free && err == nil
}

// siblingSuffix matches the end of the paths that Tablespaces.Locator creates.
var siblingSuffix = regexp.MustCompile(`[./]ram-[^/.]+-[0-9.]+$`)

// siblingPrefix returns the prefix for a path next to a tablespace. If the tablespace is a mount point, the path is
// inside the tablespace instead, so that it stays on the same file system.
func (t *Tablespaces) siblingPrefix(location string) string {
	location = siblingSuffix.ReplaceAllString(location, "")
	if mounted, err := isMountPoint(location); mounted && err == nil {
		return location + "/ram-"
	}
	return location + ".ram-"
}

// Make creates a tablespace directory. The path comes from the source of the clone, where a database
// superuser can choose it freely. Root privileges are therefore used only for a sibling of a tablespace that
// PostgreSQL's user already owns.
func (t *Tablespaces) Make(tsDir string) error {
	as := t.dir.User.WithoutRoot()
	if t.ownsSibling(tsDir) {
		as = t.dir.User
	}
	if err := errors.Join(as.MakeParents(tsDir), as.MakeDir(tsDir)); err != nil {
		return fmt.Errorf("create the directory of a tablespace: %w; create it manually (install -d -m 700 -o %s '%s')",
			err, t.dir.User.Name, tsDir)
	}
	return t.updateLeftovers(nil, []string{tsDir}) // an operator may have emptied a leftover
}

// ownsSibling reports whether tsDir is a sibling path chosen by Locator, and PostgreSQL's user owns the
// original tablespace or another such sibling.
func (t *Tablespaces) ownsSibling(tsDir string) bool {
	original := siblingSuffix.ReplaceAllString(tsDir, "")
	if original == tsDir {
		return false
	}
	copies, _ := t.dir.User.PathsWithPrefix(original + ".ram-")
	return slices.ContainsFunc(append(copies, original), t.dir.User.Owns)
}

// TablespaceLinks returns the targets of the symlinks in pg_tblspc, keyed by link name. It returns nil if pg_tblspc
// does not exist, and an error if it cannot be read.
func TablespaceLinks(as sysuser.User, dir string) (map[string]string, error) {
	entries, err := as.ReadDir(filepath.Join(dir, "pg_tblspc"))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	links := make(map[string]string)
	for _, entry := range entries {
		if entry.Type()&os.ModeSymlink == 0 {
			continue
		}
		target, err := as.Readlink(filepath.Join(dir, "pg_tblspc", entry.Name()))
		if err != nil {
			return nil, err
		}
		links[entry.Name()] = strings.TrimRight(target, "/")
	}
	return links, nil
}

// ErrTablespaceMissing is returned for a data directory with a link to a tablespace that has no files of this major
// version.
var ErrTablespaceMissing = errors.New("a tablespace is missing")

// checkPresent returns ErrTablespaceMissing if a stopped server lacks a tablespace, as when its disk is not mounted.
// PostgreSQL would start all the same, and its replay would create the files that it needs, with only the latest pages.
func (t *Tablespaces) checkPresent() error {
	links, err := TablespaceLinks(t.dir.User, t.dir.Path)
	if err == nil && len(links) == 0 {
		return nil
	}
	// A tablespace on storage that hangs must not block the observations of a running server.
	if t.dir.CheckStopped() != nil {
		return nil
	}
	if err != nil {
		return err
	}
	prefix := TablespacePrefix(t.dir.Major)
	for _, name := range slices.Sorted(maps.Keys(links)) {
		entries, err := t.dir.User.WithoutRoot().ReadDir(filepath.Join(t.dir.Path, "pg_tblspc", name))
		if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), prefix) }) {
			continue
		}
		if t.dir.CheckStopped() != nil {
			return nil // a server has started meanwhile, and may be dropping the tablespace
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: %v; check its disk", ErrTablespaceMissing, err)
		}
		return fmt.Errorf("%w: pg_tblspc/%s links to %s, which has no directory %s*; mount its disk, or create that "+
			"directory if the tablespace has never held tables",
			ErrTablespaceMissing, name, links[name], prefix)
	}
	return nil
}

// HasInPlaceTablespaces reports whether pg_tblspc has a tablespace that is a directory instead of a link. It returns an
// error if pg_tblspc cannot be read.
func HasInPlaceTablespaces(as sysuser.User, dir string) (bool, error) {
	entries, err := as.ReadDir(filepath.Join(dir, "pg_tblspc"))
	return slices.ContainsFunc(entries, fs.DirEntry.IsDir), err
}

// AllowTablespaces allows or prevents the creation of tablespaces in a data directory by changing the mode of
// pg_tblspc. It returns an error if the mode cannot be changed. Preventing the creation protects other servers on this
// host: replay of CREATE TABLESPACE uses the original location, which may contain their files.
func AllowTablespaces(as sysuser.User, dir string, open bool) error {
	mode := os.FileMode(0o500)
	if open {
		mode = 0o700
	}
	return as.Chmod(filepath.Join(dir, "pg_tblspc"), mode)
}

// InUse returns the tablespace directories of the current and all replaced data directories, ignoring the
// data directory at the path except. The target of a symlinked pg_wal counts as a tablespace.
func (t *Tablespaces) InUse(except string) (map[string]bool, error) {
	// Replaced directories are next to the current one. The staging directory of a build and the file that reserves
	// disk space have the same prefix, but do not count.
	dirs, err := t.dir.User.PathsWithPrefix(t.dir.Path + ".ram-")
	if err != nil {
		return nil, err
	}
	used := make(map[string]bool)
	return used, t.addExternalDirs(used, slices.DeleteFunc(append(dirs, t.dir.Path), func(dir string) bool {
		return dir == t.dir.Path+buildSuffix || dir == t.dir.Path+reserveSuffix || dir == except
	}))
}

// AnyInUse reports whether InUse has a directory that is a tablespace, as opposed to WAL.
func (t *Tablespaces) AnyInUse() (bool, error) {
	used, err := t.InUse("")
	maps.DeleteFunc(used, func(tsDir string, _ bool) bool { return t.isWALDir(tsDir) })
	return len(used) > 0, err
}

// addExternalDirs adds the tablespace and WAL directories of the given data directories to used.
func (t *Tablespaces) addExternalDirs(used map[string]bool, dataDirs []string) error {
	for _, dir := range dataDirs {
		tsDirs, err := externalDirs(t.dir.User, dir)
		if err != nil {
			return err
		}
		for _, tsDir := range tsDirs {
			used[tsDir] = true
		}
	}
	return nil
}

// versionDir matches the directory that PostgreSQL creates in a tablespace's directory.
var versionDir = regexp.MustCompile(`^PG_\d+_\d+$`)

// TablespacePrefix returns the prefix of the name of the directory that a major version creates in a tablespace.
func TablespacePrefix(major int) string { return fmt.Sprintf("PG_%d_", major) }

// clearUnused removes the files of tablespace directories, except those that a data directory uses.
func (t *Tablespaces) clearUnused(tsDirs []string) error {
	if len(tsDirs) == 0 {
		return nil
	}
	used, err := t.InUse("")
	if err != nil {
		return err
	}
	for _, tsDir := range tsDirs {
		if used[tsDir] {
			continue
		}
		if err := t.removeEntries(tsDir, versionDir.MatchString); err != nil {
			return fmt.Errorf("remove the files of an earlier attempt: %w", err)
		}
	}
	return nil
}

// removeEntries removes the entries of a tablespace directory whose names match, except for parts that are in use.
func (t *Tablespaces) removeEntries(tsDir string, matches func(name string) bool) error {
	as := t.dir.User.WithoutRoot()
	entries, err := as.ReadDir(tsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if !matches(entry.Name()) {
			continue
		}
		err := as.RemoveExcept(filepath.Join(tsDir, entry.Name()), t.dir.inUse())
		if err != nil && !errors.Is(err, sysuser.ErrInUse) {
			return err
		}
	}
	return nil
}

// isWALDir reports whether a directory is or was the pg_wal of a server.
func (t *Tablespaces) isWALDir(tsDir string) bool {
	_, err := t.dir.User.WithoutRoot().Lstat(filepath.Join(tsDir, archiveStatus))
	return err == nil || pg.IsInWALDir(tsDir)
}
