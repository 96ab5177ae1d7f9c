package datadir

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Adoption takes over the data directory of an existing server, and keeps its original configuration files.
type Adoption struct {
	dir   *Location
	state *StateDir
}

// OriginalConfigDir returns the directory that holds the server's configuration files from before its adoption. It is
// in StateDir, because a clone would overwrite anything in the data directory.
func (a *Adoption) OriginalConfigDir() string { return filepath.Join(a.dir.StateDir, "before-ram") }

// Adopt places an existing data directory under ram's management: it saves the named configuration files in
// OriginalConfigDir and then writes the marker. The server may be running.
func (a *Adoption) Adopt(names []string, generation uint64) error {
	return a.dir.Locked(func() error {
		if err := a.saveOriginalConfig(names); err != nil {
			return fmt.Errorf("save the original configuration files: %w", err)
		}
		return a.dir.WriteMarker(a.dir.Path, Marker{Cluster: a.dir.Cluster, Node: a.dir.Node, Generation: generation})
	})
}

// saveOriginalConfig atomically copies the named files from the data directory to OriginalConfigDir.
func (a *Adoption) saveOriginalConfig(names []string) error {
	if err := a.state.Prepare(); err != nil {
		return err
	}
	// OriginalConfigDir belongs to ramd, even if root privileges are not used for the data directory.
	own := a.dir.User.WithRoot()
	dir := a.OriginalConfigDir() + ".new"
	if err := errors.Join(own.RemoveAll(dir), own.MakeDir(dir)); err != nil {
		return err
	}
	for _, name := range names {
		if err := a.dir.User.Copy(filepath.Join(a.dir.Path, name), filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	// OriginalConfigDir may remain from a failed attempt.
	if err := errors.Join(a.dir.User.SyncDir(dir), own.RemoveAll(a.OriginalConfigDir())); err != nil {
		return err
	}
	if err := own.Rename(dir, a.OriginalConfigDir()); err != nil {
		return err
	}
	return sysuser.User{}.SyncDir(a.dir.StateDir)
}

// OriginalConfig returns the current location of the configuration file that was at path before the adoption. replaced
// reports whether ramd overwrites path, in which case the original is in OriginalConfigDir.
func (a *Adoption) OriginalConfig(path string) (previous string, replaced bool) {
	dir, err := Resolve(filepath.Dir(path))
	isAt := func(file configText) bool { return file.name == filepath.Base(path) }
	if err != nil || dir != a.dir.Path || !slices.ContainsFunc(configTexts(&pg.ConfigFiles{}), isAt) {
		return path, false
	}
	return filepath.Join(a.OriginalConfigDir(), filepath.Base(path)), true
}

// RollBack rolls back Adopt and all later configuration changes. names lists the configuration files that
// existed before the adoption. It does nothing if the directory has no marker.
func (a *Adoption) RollBack(names []string) error {
	return a.dir.Locked(func() error {
		if _, marked, err := ReadMarker(a.dir.User, a.dir.Path); err != nil || !marked {
			return err // an earlier call completed the rollback, and the files may have been edited since
		}
		for _, file := range configTexts(&pg.ConfigFiles{}) {
			path := filepath.Join(a.dir.Path, file.name)
			var err error
			if slices.Contains(names, file.name) {
				err = a.dir.User.Copy(filepath.Join(a.OriginalConfigDir(), file.name), path)
			} else {
				// ramd has created this file.
				err = RemoveIfExists(a.dir.User, path)
			}
			if err != nil {
				return err
			}
		}
		if err := RemoveIfExists(a.dir.User, filepath.Join(a.dir.Path, MarkerFile)); err != nil {
			return err
		}
		return a.dir.User.SyncDir(a.dir.Path)
	})
}
