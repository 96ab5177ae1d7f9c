package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
)

// FormerConfigDir is the directory of ramd's in which the configuration files are kept that were in the data directory before ram took
// its server over. They are not in the data directory, where a new copy of the data would replace them.
func (d *Dir) FormerConfigDir() string { return filepath.Join(d.StateDir, "before-ram") }

// ConfigNames returns the names of the configuration files that are in the data directory and that ramd would replace.
func (d *Dir) ConfigNames() (names []string, err error) {
	for _, file := range configTexts(&pg.ConfigFiles{}) {
		_, err := d.User.Lstat(filepath.Join(d.Path, file.name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		names = append(names, file.name)
	}
	return names, nil
}

// Adopt makes a data directory ram's that somebody else has made: it keeps a copy of the configuration files, and then writes
// the marker. The server may be running.
func (d *Dir) Adopt(names []string, generation uint64) error {
	return d.Locked(func() error {
		if err := d.keepFormer(names); err != nil {
			return fmt.Errorf("keep the present configuration files: %w", err)
		}
		return d.WriteMarker(d.Path, Marker{Cluster: d.Cluster, Node: d.Node, Generation: generation})
	})
}

// keepFormer copies files of the data directory to FormerConfigDir, all or none.
func (d *Dir) keepFormer(names []string) error {
	if err := d.PrepareState(); err != nil {
		return err
	}
	own := d.User.WithRoot() // the directory is ramd's, even if the data are where root does nothing
	dir := d.FormerConfigDir() + ".new"
	if err := errors.Join(own.RemoveAll(dir), own.MakeDir(dir)); err != nil {
		return err
	}
	for _, name := range names {
		if err := d.User.Copy(filepath.Join(d.Path, name), filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	if err := errors.Join(d.User.SyncDir(dir), own.RemoveAll(d.FormerConfigDir())); err != nil { // of an attempt that failed
		return err
	}
	if err := own.Rename(dir, d.FormerConfigDir()); err != nil {
		return err
	}
	return program.User{}.SyncDir(d.StateDir)
}

// FormerConfig returns where a configuration file is that the server had before ram took it over. It was replaced if its own path is
// one that ramd writes.
func (d *Dir) FormerConfig(path string) (former string, replaced bool) {
	dir, err := Resolve(filepath.Dir(path))
	isAt := func(file configText) bool { return file.name == filepath.Base(path) }
	if err != nil || dir != d.Path || !slices.ContainsFunc(configTexts(&pg.ConfigFiles{}), isAt) {
		return path, false
	}
	return filepath.Join(d.FormerConfigDir(), filepath.Base(path)), true
}

// GiveBack undoes Adopt and all that was written since: names are the configuration files that were there before.
func (d *Dir) GiveBack(names []string) error {
	return d.Locked(func() error {
		if _, marked, err := ReadMarker(d.User, d.Path); err != nil || !marked {
			return err // an interrupted call has done it, and the files may have been changed since
		}
		for _, file := range configTexts(&pg.ConfigFiles{}) {
			path := filepath.Join(d.Path, file.name)
			err := error(nil)
			if slices.Contains(names, file.name) {
				err = d.User.Copy(filepath.Join(d.FormerConfigDir(), file.name), path)
			} else if err = d.User.Remove(path); errors.Is(err, fs.ErrNotExist) {
				err = nil
			}
			if err != nil {
				return err
			}
		}
		if err := d.User.Remove(filepath.Join(d.Path, MarkerFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return d.User.SyncDir(d.Path)
	})
}

// Unarchived returns the number of WAL segments that the server has yet to archive.
func (d *Dir) Unarchived() (int, error) {
	entries, err := d.User.ReadDir(filepath.Join(d.Path, "pg_wal", "archive_status"))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	waiting := 0
	for _, entry := range entries {
		if strings.HasSuffix(entry.Name(), ".ready") {
			waiting++
		}
	}
	return waiting, err
}
