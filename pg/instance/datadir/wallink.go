package datadir

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/sysuser"
)

// An operator may have made pg_wal a link to another disk. The directory there is treated like that of a tablespace: a new copy of the
// data gets one beside it.

const walDir = "pg_wal"

// linkedWAL returns the directory outside of a data directory that its pg_wal leads to, or an empty string.
func linkedWAL(as sysuser.User, dir string) (place string) {
	link := filepath.Join(dir, walDir)
	if _, err := as.Readlink(link); err != nil {
		return ""
	}
	if as.Do(func() (err error) { place, err = filepath.EvalSymlinks(link); return err }) != nil {
		return ""
	}
	if relative, err := filepath.Rel(dir, place); err == nil && filepath.IsLocal(relative) {
		return ""
	}
	return place
}

// placesOutside returns the directories of a data directory's tablespaces, and that of its WAL if pg_wal is a link.
func placesOutside(as sysuser.User, dir string) (places []string, err error) {
	links, err := TablespaceLinks(as, dir)
	for _, place := range links {
		places = append(places, place)
	}
	if wal := linkedWAL(as, dir); wal != "" {
		places = append(places, wal)
	}
	slices.Sort(places)
	return places, err
}

// linkWAL moves the WAL of a new data directory to the disk on which the present one has it. If that disk does not take it, the WAL
// stays where it is: the node is needed all the same.
func (d *Dir) linkWAL(generation uint64) error {
	former := linkedWAL(d.User, d.Path)
	if former == "" {
		return nil
	}
	inside, place := filepath.Join(d.buildData(), walDir), fmt.Sprintf("%s%s-%d", d.besideTablespace(former), d.Node, generation)
	used, err := d.TablespacesInUse("")
	if err != nil || used[place] {
		return err
	}
	err = d.clearTablespace(place, isWAL) // of an attempt that was interrupted
	if err == nil {
		err = d.MakeTablespace(place)
	}
	if err == nil {
		err = d.copyTree(inside, place)
	}
	if err != nil {
		d.Logger.Warn().Err(errors.Join(err, d.clearTablespace(place, isWAL))).Str("path", place).Msg("pg_wal of the new copy is no link, because its WAL could not be put beside the former one")
		return nil
	}
	if err := errors.Join(d.User.SyncDir(filepath.Dir(place)), d.User.RemoveAll(inside)); err != nil {
		return err
	}
	if err := d.User.Symlink(place, inside); err != nil {
		return err
	}
	return d.User.SyncDir(d.buildData())
}

// copyTree copies what is in a directory into another one, durably.
func (d *Dir) copyTree(from, to string) error {
	as := d.User.WithoutRoot()
	entries, err := as.ReadDir(from)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		source, target := filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())
		if !entry.IsDir() {
			err = as.CopyFile(source, target)
		} else if err = as.MakeDir(target); err == nil {
			err = d.copyTree(source, target)
		}
		if err != nil {
			return err
		}
	}
	return as.SyncDir(to)
}

// archiveStatus is in every pg_wal, and in no archive of WAL. Its name comes after those of the WAL files, so it is removed after them.
const archiveStatus = "archive_status"

// holdsWAL reports whether a directory is or was the pg_wal of a server.
func (d *Dir) holdsWAL(place string) bool {
	_, err := d.User.WithoutRoot().Lstat(filepath.Join(place, archiveStatus))
	return err == nil
}

// isWAL reports whether PostgreSQL has made something in pg_wal.
func isWAL(name string) bool {
	_, err := pg.ParseWALFile(name)
	return err == nil || name == archiveStatus || name == "summaries"
}
