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

// PlaceTablespaces returns a function that chooses the directory of each tablespace of a new
// data directory. It is the location at the source or, if that is in use on this host, a new
// directory beside it.
func (d *Dir) PlaceTablespaces(generation uint64) func(location string) string {
	taken := map[string]bool{}
	return func(location string) string {
		place := location
		for n := 1; n < 100 && (taken[place] || !d.isFree(place) && !d.isUnknown(place)); n++ {
			place = fmt.Sprintf("%s%s-%d", d.besideTablespace(location), d.Node, generation)
			if n > 1 {
				place += fmt.Sprintf(".%d", n)
			}
		}
		taken[place] = true
		return place
	}
}

// isUnknown reports whether the user may not see what is at a path. It will be told when it is to use it.
func (d *Dir) isUnknown(path string) bool {
	_, err := d.User.WithoutRoot().Lstat(path)
	return errors.Is(err, fs.ErrPermission)
}

func (d *Dir) isFree(path string) bool {
	free, err := d.User.WithoutRoot().IsEmptyOrAbsent(path)
	return free && err == nil
}

// chosenPlace matches the end of the paths that PlaceTablespaces creates.
var chosenPlace = regexp.MustCompile(`[./]ram-[^/.]+-[0-9.]+$`)

// besideTablespace returns the beginning of a path beside a tablespace. If that is a mount
// point the path is inside, to stay on the same file system.
func (d *Dir) besideTablespace(location string) string {
	location = chosenPlace.ReplaceAllString(location, "")
	if mounted, err := isMountPoint(location); mounted && err == nil {
		return location + "/ram-"
	}
	return location + ".ram-"
}

// MakeTablespaces creates the directories for the tablespaces of a clone. It returns the arguments with which
// pg_basebackup uses them.
func (d *Dir) MakeTablespaces(places map[string]string) (args []string, err error) {
	escape := strings.NewReplacer("=", `\=`)
	for _, from := range slices.Sorted(maps.Keys(places)) {
		to := places[from]
		if err := d.MakeTablespace(to); err != nil {
			return nil, err
		}
		if from != to {
			args = append(args, "--tablespace-mapping="+escape.Replace(from)+"="+escape.Replace(to))
		}
	}
	return args, nil
}

// MakeTablespace creates the directory of a tablespace. Its place comes from the source of the clone, so a superuser in
// SQL may have chosen any. Root lends its rights only for a copy beside a tablespace that the user has already.
func (d *Dir) MakeTablespace(place string) error {
	as := d.User.WithoutRoot()
	if d.hasCopyBeside(place) {
		as = d.User
	}
	if err := errors.Join(as.MakeParents(place), as.MakeDir(place)); err != nil {
		return fmt.Errorf("create the directory of a tablespace: %w; create it yourself (install -d -m 700 -o %s '%s')", err, d.User.Name, place)
	}
	return nil
}

// hasCopyBeside reports whether a path is one that PlaceTablespaces makes beside a tablespace, and the user has that or
// another copy of it there.
func (d *Dir) hasCopyBeside(place string) bool {
	original := chosenPlace.ReplaceAllString(place, "")
	if original == place {
		return false
	}
	copies, _ := d.User.Beginning(original + ".ram-")
	return slices.ContainsFunc(append(copies, original), d.User.Owns)
}

// TablespaceLinks returns the targets of the links in pg_tblspc by their names.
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

// AllowTablespaces allows or forbids a server to create tablespaces in a data directory. When
// CREATE TABLESPACE is replayed it uses the original location, where another server of this
// host may have its files.
func AllowTablespaces(as sysuser.User, dir string, open bool) error {
	mode := os.FileMode(0o500)
	if open {
		mode = 0o700
	}
	return as.Chmod(filepath.Join(dir, "pg_tblspc"), mode)
}

// TablespacesInUse returns the tablespace directories of the current data directory and of all
// replaced ones, except the data directory except. Where a pg_wal leads counts as one.
func (d *Dir) TablespacesInUse(except string) (map[string]bool, error) {
	dirs, err := d.User.Beginning(d.Path + ".ram-")
	if err != nil {
		return nil, err
	}
	used := make(map[string]bool)
	for _, dir := range append(dirs, d.Path) {
		if dir == d.buildDir() || dir == d.Path+reserveSuffix || dir == except {
			continue
		}
		places, err := placesOutside(d.User, dir)
		if err != nil {
			return nil, err
		}
		for _, target := range places {
			used[target] = true
		}
	}
	return used, nil
}

// versionDir matches the directory that PostgreSQL creates in a tablespace's directory.
var versionDir = regexp.MustCompile(`^PG_\d+_\d+$`)

// ClearTablespaces removes the tablespaces of an interrupted clone or restore, whose
// directories were empty before. It leaves those that another data directory uses.
func (d *Dir) ClearTablespaces() error {
	m, marked, err := ReadMarker(d.User, d.buildDir())
	if err != nil || !marked || m.Restored == nil && len(m.Tablespaces) == 0 || !d.made(m) {
		return err
	}
	places := m.Tablespaces
	if m.Restored != nil {
		_ = AllowTablespaces(d.User, d.buildData(), true) // otherwise its content cannot be removed
		links, err := TablespaceLinks(d.User, d.buildData())
		if err != nil {
			return err
		}
		places = slices.Collect(maps.Values(links))
	}
	used, err := d.TablespacesInUse("")
	if err != nil {
		return err
	}
	for _, place := range places {
		if used[place] {
			continue
		}
		if err := d.clearTablespace(place, versionDir.MatchString); err != nil {
			return fmt.Errorf("remove the files of an earlier attempt: %w", err)
		}
	}
	return nil
}

// clearTablespace removes those directories in the directory of a tablespace whose names match.
func (d *Dir) clearTablespace(place string, matches func(name string) bool) error {
	as := d.User.WithoutRoot()
	entries, err := as.ReadDir(place)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if matches(entry.Name()) {
			if err := as.RemoveAll(filepath.Join(place, entry.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}
