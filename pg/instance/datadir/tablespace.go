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

	"github.com/ramhq/ram/pg/sysuser"
)

// TablespaceLocator returns a function that chooses the directory for each tablespace of a new data directory. The
// function returns the tablespace's location on the source, or a new sibling of that location if the location is in use
// on this host.
func (d *Dir) TablespaceLocator(generation uint64) func(location string) string {
	taken := map[string]bool{}
	return func(location string) string {
		tsDir := location
		for n := 1; n < 100 && (taken[tsDir] || !d.isFree(tsDir) && !d.isInaccessible(tsDir)); n++ {
			tsDir = fmt.Sprintf("%s%s-%d", d.siblingPrefix(location), d.Node, generation)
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
func (d *Dir) isInaccessible(path string) bool {
	_, err := d.User.WithoutRoot().Lstat(path)
	return errors.Is(err, fs.ErrPermission)
}

func (d *Dir) isFree(path string) bool {
	free, err := d.User.WithoutRoot().IsEmptyOrAbsent(path)
	return free && err == nil
}

// siblingSuffix matches the end of the paths that TablespaceLocator creates.
var siblingSuffix = regexp.MustCompile(`[./]ram-[^/.]+-[0-9.]+$`)

// siblingPrefix returns the prefix for a path next to a tablespace. If the tablespace is a mount point, the path is
// inside the tablespace instead, so that it stays on the same file system.
func (d *Dir) siblingPrefix(location string) string {
	location = siblingSuffix.ReplaceAllString(location, "")
	if mounted, err := isMountPoint(location); mounted && err == nil {
		return location + "/ram-"
	}
	return location + ".ram-"
}

// LinkTablespaces creates the tablespace directories of a clone and the symlinks to them. locations maps OIDs to the
// directories on the source. A resumed clone keeps its existing directories. LinkTablespaces must be called by
// Build.Fill with Build.Marker, whose Tablespaces it updates.
func (d *Dir) LinkTablespaces(m *Marker, locations map[uint32]string) error {
	linkDir := filepath.Join(d.buildData(), "pg_tblspc")
	earlier, err := TablespaceLinks(d.User, d.buildData())
	if err != nil {
		return err
	}
	links, abandoned := map[string]string{}, slices.Clone(m.Tablespaces)
	for oid := range locations {
		if i := slices.Index(abandoned, earlier[fmt.Sprint(oid)]); i >= 0 {
			links[fmt.Sprint(oid)] = abandoned[i]
			abandoned = slices.Delete(abandoned, i, i+1)
		}
	}
	if err := d.clearUnusedTablespaces(abandoned); err != nil {
		return err
	}
	locate := d.TablespaceLocator(m.Generation)
	for _, oid := range slices.Sorted(maps.Keys(locations)) {
		if name := fmt.Sprint(oid); links[name] == "" {
			links[name] = locate(locations[oid])
		}
	}
	m.Tablespaces = slices.Sorted(maps.Values(links))
	if err := errors.Join(d.WriteMarker(d.buildDir(), *m), d.User.MakeDir(linkDir)); err != nil {
		return err
	}
	for name, tsDir := range links {
		if err := d.MakeTablespace(tsDir); err != nil {
			return err
		}
		if link := filepath.Join(linkDir, name); earlier[name] != tsDir {
			if err := errors.Join(d.User.RemoveAll(link), d.User.Symlink(tsDir, link)); err != nil {
				return err
			}
		}
	}
	return nil
}

// MakeTablespace creates a tablespace directory. The path comes from the source of the clone, where a database
// superuser can choose it freely. Root privileges are therefore used only for a sibling of a tablespace that
// PostgreSQL's user already owns.
func (d *Dir) MakeTablespace(tsDir string) error {
	as := d.User.WithoutRoot()
	if d.ownsSibling(tsDir) {
		as = d.User
	}
	if err := errors.Join(as.MakeParents(tsDir), as.MakeDir(tsDir)); err != nil {
		return fmt.Errorf("create the directory of a tablespace: %w; create it manually (install -d -m 700 -o %s '%s')",
			err, d.User.Name, tsDir)
	}
	return nil
}

// ownsSibling reports whether tsDir is a sibling path chosen by TablespaceLocator, and PostgreSQL's user owns the
// original tablespace or another such sibling.
func (d *Dir) ownsSibling(tsDir string) bool {
	original := siblingSuffix.ReplaceAllString(tsDir, "")
	if original == tsDir {
		return false
	}
	copies, _ := d.User.PathsWithPrefix(original + ".ram-")
	return slices.ContainsFunc(append(copies, original), d.User.Owns)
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

// TablespacesInUse returns the tablespace directories of the current and all replaced data directories, ignoring the
// data directory at the path except. The target of a symlinked pg_wal counts as a tablespace.
func (d *Dir) TablespacesInUse(except string) (map[string]bool, error) {
	dirs, err := d.User.PathsWithPrefix(d.Path + ".ram-")
	if err != nil {
		return nil, err
	}
	used := make(map[string]bool)
	return used, d.addExternalDirs(used, slices.DeleteFunc(append(dirs, d.Path), func(dir string) bool {
		return dir == d.buildDir() || dir == d.Path+reserveSuffix || dir == except
	}))
}

// addExternalDirs adds the tablespace and WAL directories of the given data directories to used.
func (d *Dir) addExternalDirs(used map[string]bool, dataDirs []string) error {
	for _, dir := range dataDirs {
		tsDirs, err := externalDirs(d.User, dir)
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

// clearTablespaces removes the tablespace files of an interrupted clone or restore, from directories that were empty
// beforehand.
func (d *Dir) clearTablespaces() error {
	m, marked, err := ReadMarker(d.User, d.buildDir())
	if err != nil || !marked || m.Restored == nil && len(m.Tablespaces) == 0 || !d.isOwn(m) {
		return err
	}
	tsDirs := m.Tablespaces
	if m.Restored != nil {
		_ = AllowTablespaces(d.User, d.buildData(), true) // otherwise its content cannot be removed
		links, err := TablespaceLinks(d.User, d.buildData())
		if err != nil {
			return err
		}
		tsDirs = slices.Collect(maps.Values(links))
	}
	return d.clearUnusedTablespaces(tsDirs)
}

// clearUnusedTablespaces removes the files of tablespace directories, except those that a data directory uses.
func (d *Dir) clearUnusedTablespaces(tsDirs []string) error {
	if len(tsDirs) == 0 {
		return nil
	}
	used, err := d.TablespacesInUse("")
	if err != nil {
		return err
	}
	for _, tsDir := range tsDirs {
		if used[tsDir] {
			continue
		}
		if err := d.clearTablespace(tsDir, versionDir.MatchString); err != nil {
			return fmt.Errorf("remove the files of an earlier attempt: %w", err)
		}
	}
	return nil
}

// clearTablespace removes the entries of a tablespace directory whose names match.
func (d *Dir) clearTablespace(tsDir string, matches func(name string) bool) error {
	as := d.User.WithoutRoot()
	entries, err := as.ReadDir(tsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if matches(entry.Name()) {
			if err := as.RemoveAll(filepath.Join(tsDir, entry.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}
