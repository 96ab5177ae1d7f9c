package datadir

import (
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

// leftFile is the state file that lists the tablespace directories left behind by replaced data directories, each with
// a timestamp.
const leftFile = "tablespaces-left.json"

func (d *Dir) leftTablespaces() (map[string]time.Time, error) {
	left := map[string]time.Time{}
	if _, err := d.ReadState(leftFile, &left); err != nil {
		return nil, err
	}
	maps.DeleteFunc(left, func(place string, _ time.Time) bool { return d.isFree(place) })
	return left, nil
}

// noteLeft adds and removes entries in leftFile. The caller must hold changing.
func (d *Dir) noteLeft(add, remove []string) error {
	left, err := d.leftTablespaces()
	if err != nil {
		return err
	}
	before := maps.Clone(left)
	for _, place := range add {
		left[place] = time.Now().UTC().Truncate(time.Second)
	}
	maps.DeleteFunc(left, func(place string, _ time.Time) bool { return slices.Contains(remove, place) })
	if maps.Equal(before, left) {
		return nil
	}
	return d.WriteState(leftFile, left)
}

// removeTablespaces removes those tablespaces of a replaced data directory whose directories this node created or found
// empty. The others may be in use by another server on this host, and are recorded in leftFile.
func (d *Dir) removeTablespaces(dir string) error {
	links, err := placesOutside(d.User, dir)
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
	filled := d.made(mark)
	var left []string
	for _, place := range links {
		switch {
		case used[place]:
		case own.MatchString(place), filled && slices.Contains(mark.Tablespaces, place):
			if err := d.removeTablespace(place); err != nil {
				return fmt.Errorf("remove a tablespace of a replaced data directory: %w", err)
			}
		default:
			left = append(left, place)
		}
	}
	return d.noteLeft(left, nil)
}

// removeTablespace removes the files of this major version from a tablespace or WAL directory. It also removes the
// directory if that leaves it empty, unless it is a mount point.
func (d *Dir) removeTablespace(place string) error {
	version := fmt.Sprintf("PG_%d_", d.Major)
	wal := d.holdsWAL(place)
	if wal {
		if r, taken := ReserveOf(d.User, place); taken > 0 {
			_ = r.GiveUp() // a failure only wastes space
		}
	}
	if err := d.clearTablespace(place, func(name string) bool {
		return strings.HasPrefix(name, version) || wal && isWAL(name)
	}); err != nil {
		return err
	}
	err := d.User.RemoveOwnDir(place)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTEMPTY) || errors.Is(err, unix.EBUSY) {
		return nil
	}
	return err
}

// usedOnHost returns the tablespace and WAL directories of all servers running on this host, and of all of this node's
// data directories other than except.
func (d *Dir) usedOnHost(except string) (map[string]bool, error) {
	used, err := d.TablespacesInUse(except)
	if err != nil {
		return nil, err
	}
	dirs, err := guard.DataDirs()
	if err != nil {
		return nil, err
	}
	for _, dir := range dirs {
		links, err := placesOutside(d.User, dir)
		if err != nil {
			return nil, err
		}
		for _, place := range links {
			used[place] = true
		}
	}
	return used, nil
}
