package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/guard"
)

// leftoverFile is the state file that lists the tablespace directories that remain from replaced data directories, each
// with a timestamp.
const leftoverFile = "tablespaces-left.json"

func (d *Dir) leftoverTablespaces() (map[string]time.Time, error) {
	left := map[string]time.Time{}
	if _, err := d.ReadState(leftoverFile, &left); err != nil {
		return nil, err
	}
	maps.DeleteFunc(left, func(tsDir string, _ time.Time) bool { return d.isFree(tsDir) })
	return left, nil
}

// updateLeftoverTablespaces adds and removes entries in leftoverFile. The caller must hold changing.
func (d *Dir) updateLeftoverTablespaces(add, remove []string) error {
	left, err := d.leftoverTablespaces()
	if err != nil {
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
	return d.WriteState(leftoverFile, left)
}

// removeTablespaces removes the tablespaces of a replaced data directory, if this node created their directories or
// found them empty. Any other tablespace may be in use by another server on this host, and is recorded in leftoverFile
// instead.
func (d *Dir) removeTablespaces(dir string) error {
	links, err := externalDirs(d.User, dir)
	if err != nil || len(links) == 0 {
		return err
	}
	used, err := d.TablespacesInUse(dir)
	if err != nil {
		return err
	}
	mark, _, err := ReadMarker(d.User, dir)
	if err != nil {
		return err
	}
	own := regexp.MustCompile(`[./]ram-` + regexp.QuoteMeta(d.Node) + `-[0-9.]+$`)
	filled := d.isOwn(mark)
	var left []string
	for _, tsDir := range links {
		switch {
		case used[tsDir]:
		case own.MatchString(tsDir), filled && slices.Contains(mark.Tablespaces, tsDir):
			if err := d.RemoveTablespace(tsDir, d.majorOf(dir)); err != nil {
				return fmt.Errorf("remove a tablespace of a replaced data directory: %w", err)
			}
		default:
			left = append(left, tsDir)
		}
	}
	return d.updateLeftoverTablespaces(left, nil)
}

// majorOf returns the major version of a data directory, or Major if it has none.
func (d *Dir) majorOf(dir string) int { return cmp.Or(VersionOf(d.User, dir), d.Major) }

// RemoveTablespace removes the files of one major version from a tablespace or WAL directory. It also removes the
// directory itself if the directory is then empty and is not a mount point.
func (d *Dir) RemoveTablespace(tsDir string, major int) error {
	version := TablespacePrefix(major)
	wal := d.isWALDir(tsDir)
	if wal {
		if r, taken := ReserveOf(d.User, tsDir); taken > 0 {
			_ = r.Free() // a failure only wastes space
		}
	}
	if err := d.clearTablespace(tsDir, func(name string) bool {
		return strings.HasPrefix(name, version) || wal && isWAL(name)
	}); err != nil {
		return err
	}
	err := d.User.RemoveOwnDir(tsDir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTEMPTY) || errors.Is(err, unix.EBUSY) {
		return nil
	}
	return err
}

// usedOnHost returns the tablespace and WAL directories of all servers running on this host, and of all of this node's
// data directories. It skips this node's data directory at the path except.
func (d *Dir) usedOnHost(except string) (map[string]bool, error) {
	used, err := d.TablespacesInUse(except)
	if err != nil {
		return nil, err
	}
	dirs, err := guard.DataDirs()
	if err != nil {
		return nil, err
	}
	return used, d.addExternalDirs(used, dirs)
}
