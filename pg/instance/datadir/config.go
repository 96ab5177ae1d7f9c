package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// The configuration files that ramd writes.
const (
	mainFile      = "postgresql.conf"
	ManagedConf   = "ram.conf"
	AutoConf      = "postgresql.auto.conf"
	hbaFile       = pg.HBAFile
	identFile     = pg.IdentFile
	StandbySignal = "standby.signal"
)

// Configuration reads and writes the configuration files and signal files of a data directory.
type Configuration struct {
	dir *Location
}

// Read reads the configuration files of the data directory. A missing file, or one that is not a regular file,
// counts as empty. It returns an error if a file exists but cannot be read.
func (c *Configuration) Read() (pg.ConfigFiles, error) {
	var files pg.ConfigFiles
	for _, file := range configTexts(&files) {
		content, _, err := c.dir.User.ReadFile(filepath.Join(c.dir.Path, file.name))
		if err != nil {
			return pg.ConfigFiles{}, fmt.Errorf("read configuration: %w", err)
		}
		*file.text = string(content)
	}
	_, err := c.dir.User.Lstat(filepath.Join(c.dir.Path, StandbySignal))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return pg.ConfigFiles{}, fmt.Errorf("read configuration: %w", err)
	}
	files.Standby = err == nil
	return files, nil
}

// configText is one configuration file and the field for its text.
type configText struct {
	name string
	text *string
}

// configTexts lists the files in the order in which they are written: pg_ident.conf before
// pg_hba.conf, which refers to it. ram.conf is last, because it contains the version of the
// whole configuration.
func configTexts(files *pg.ConfigFiles) []configText {
	return []configText{
		{identFile, &files.Ident}, {hbaFile, &files.HBA}, {AutoConf, &files.Auto}, {mainFile, &files.Main}, {ManagedConf, &files.Managed},
	}
}

// Write atomically writes each configuration file that differs from files, with PostgreSQL's user as the owner
// and mode 0600. A running server needs a reload to see the change. After an error, some of the files may have been
// written.
func (c *Configuration) Write(files pg.ConfigFiles) error {
	c.dir.changing.Lock()
	defer c.dir.changing.Unlock()
	return c.writeTo(c.dir.Path, files)
}

func (c *Configuration) writeTo(dir string, files pg.ConfigFiles) error {
	if err := c.SetSignalFile(filepath.Join(dir, StandbySignal), files.Standby); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	for _, file := range configTexts(&files) {
		if err := c.writeIfChanged(filepath.Join(dir, file.name), []byte(*file.text)); err != nil {
			return fmt.Errorf("write configuration: %w", err)
		}
	}
	return nil
}

// writeIfChanged writes a file unless it is up to date.
func (c *Configuration) writeIfChanged(path string, content []byte) error {
	if c.isUpToDate(path, content) {
		return nil
	}
	return c.dir.User.WriteFile(path, content)
}

// SetSignalFile creates or removes a signal file such as standby.signal, which PostgreSQL checks for at startup.
func (c *Configuration) SetSignalFile(signal string, present bool) error {
	if present {
		return c.writeIfChanged(signal, nil)
	}
	return RemoveDurably(c.dir.User, signal)
}

// RemoveIfExists removes a file. It returns an error only if the file exists and cannot be removed.
func RemoveIfExists(as sysuser.User, path string) error {
	if err := as.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// RemoveDurably is like RemoveIfExists, but also flushes the parent directory if the file existed.
func RemoveDurably(as sysuser.User, path string) error {
	if err := as.Remove(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return as.SyncDir(filepath.Dir(path))
}

// isUpToDate reports whether a file has the given content, PostgreSQL's user as its owner, and mode 0600.
func (c *Configuration) isUpToDate(path string, content []byte) bool {
	have, exists, err := c.dir.User.ReadFile(path)
	if err != nil || !exists || !bytes.Equal(have, content) {
		return false
	}
	info, err := c.dir.User.Lstat(path)
	if err != nil || info.Mode().Perm() != 0o600 {
		return false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stat.Uid == c.dir.User.UID
}

// Names returns the names of the existing configuration files in the data directory that ramd would overwrite.
func (c *Configuration) Names() (names []string, err error) {
	for _, file := range configTexts(&pg.ConfigFiles{}) {
		_, err := c.dir.User.Lstat(filepath.Join(c.dir.Path, file.name))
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
