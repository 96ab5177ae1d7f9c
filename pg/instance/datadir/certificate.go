package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/ramhq/ram/pg"
)

// certificateDefaults are the settings that name these files, with PostgreSQL's defaults.
var certificateDefaults = map[string]string{"ssl_cert_file": "server.crt", "ssl_key_file": "server.key"}

// Certificate preserves the server's certificate and key while the data directory is rewound or replaced.
//
// By default, an operator's certificate and key are in the data directory. They are specific to this host, but a rewind
// or clone would replace them with those of the source, so they are saved in ramd's directory during those operations.
type Certificate struct {
	dir   *Location
	state *StateDir
}

func (c *Certificate) savedDir() string { return filepath.Join(c.dir.StateDir, "own-certificate") }

// paths returns the certificate and key files that are inside the data directory, as a map from setting name to
// relative path. It returns nil unless ssl is on.
func (c *Certificate) paths(files pg.ConfigFiles) map[string]string {
	entries, err := pg.ParseConf(files.Managed)
	settings, inside := pg.EffectiveConf(entries), map[string]string{}
	if ssl, _ := pg.LookupSetting("ssl", c.dir.Major); err != nil || ssl.Normalize(settings["ssl"]) != "on" {
		return nil
	}
	for name, byDefault := range certificateDefaults {
		path := cmp.Or(settings[name], byDefault)
		if !filepath.IsAbs(path) {
			path = filepath.Join(c.dir.Path, path)
		}
		if relative, is := c.dir.relative(path); is {
			inside[name] = relative
		}
	}
	return inside
}

// Save saves copies of the certificate and key that are in the data directory, for Restore. After
// an interrupted rewind, or if there is no data directory, it keeps the copies saved earlier. It must be called within
// Change.
func (c *Certificate) Save(files pg.ConfigFiles) error {
	mark, _, err := ReadMarker(c.dir.User, c.dir.Path)
	if err != nil {
		return err
	}
	saved := c.savedDir()
	_, rewinding, _ := c.state.Rewinding(mark)
	originalsMayBeLost := rewinding || c.dir.isAbsent()
	// Owns is true if the directory of saved copies exists and belongs to PostgreSQL's user.
	if originalsMayBeLost && c.dir.User.Owns(saved) {
		return nil
	}
	if err := c.replaceSaved(files); err != nil {
		return fmt.Errorf("save the certificate and key of this server: %w", err)
	}
	return nil
}

// replaceSaved replaces the saved copies with the files that are in the data directory now.
func (c *Certificate) replaceSaved(files pg.ConfigFiles) error {
	if err := c.removeSaved(); err != nil {
		return err
	}
	saved := c.savedDir()
	for name, relative := range c.paths(files) {
		target := c.followInside(relative)
		path := filepath.Join(c.dir.Path, target)
		if !c.dir.has(path) {
			continue
		}
		copied := filepath.Join(saved, name)
		err := errors.Join(c.dir.User.WithRoot().MakeDir(saved), c.copyPrivately(path, copied))
		if target != relative {
			err = errors.Join(err, c.dir.User.WriteFile(copied+targetSuffix, []byte(target)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// targetSuffix marks an extra file that is saved when a certificate setting names a symlink. That file holds the target
// of the link, relative to the data directory.
const targetSuffix = ".target"

// followInside resolves symlinks as long as their targets are inside the data directory, where the targets would not
// survive a rewind. The argument and the result are relative to that directory.
func (c *Certificate) followInside(relative string) string {
	const maxLinks = 40 // as in Linux
	for range maxLinks {
		path := filepath.Join(c.dir.Path, relative)
		target, err := c.dir.User.Readlink(path)
		if err != nil {
			break
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		}
		next, inside := c.dir.relative(target)
		if !inside {
			break
		}
		relative = next
	}
	return relative
}

// Remove removes the files saved by Save from the data directory, because pg_rewind fails on
// read-only files and on symlinks.
func (c *Certificate) Remove(files pg.ConfigFiles) error {
	return c.withSaved(c.dir.Path, files, func(_, path, target string) error {
		return errors.Join(RemoveIfExists(c.dir.User, path), RemoveIfExists(c.dir.User, target))
	})
}

// Restore copies the files saved by Save back into the data directory.
func (c *Certificate) Restore(files pg.ConfigFiles) error {
	return c.restoreTo(c.dir.Path, files)
}

func (c *Certificate) restoreTo(dir string, files pg.ConfigFiles) error {
	return c.withSaved(dir, files, func(saved, path, target string) error {
		as := c.dir.User
		if err := errors.Join(as.MakeParents(target), c.copyPrivately(saved, target)); err != nil || path == target {
			return err
		}
		link, err := filepath.Rel(filepath.Dir(path), target)
		return errors.Join(err, as.MakeParents(path), RemoveIfExists(as, path), as.Symlink(link, path))
	})
}

// withSaved calls fn for each file saved by Save. saved is the saved copy. path is the location
// in dir that the setting names, and target is the location of the actual file. The two differ if path is a symlink.
func (c *Certificate) withSaved(dir string, files pg.ConfigFiles, fn func(saved, path, target string) error) error {
	for name, relative := range c.paths(files) {
		saved, target := filepath.Join(c.savedDir(), name), relative
		if !c.dir.has(saved) {
			continue
		}
		text, _, err := c.dir.User.ReadFile(saved + targetSuffix)
		if filepath.IsLocal(string(text)) { // untrusted: PostgreSQL's user could have written it
			target = string(text)
		}
		if err != nil {
			return fmt.Errorf("%s of this server: %w", name, err)
		}
		if err := fn(saved, filepath.Join(dir, relative), filepath.Join(dir, target)); err != nil {
			return fmt.Errorf("%s of this server: %w", name, err)
		}
	}
	return nil
}

func (c *Certificate) removeSaved() error {
	return c.dir.User.WithRoot().RemoveAll(c.savedDir())
}

// copyPrivately copies a symlink as is, or a regular file with access for PostgreSQL's user only. PostgreSQL accepts a
// group-readable key only if it is owned by root.
//
// See https://www.postgresql.org/docs/current/ssl-tcp.html.
func (c *Certificate) copyPrivately(from, to string) error {
	// ReadFile does not follow a symlink, and returns false for it.
	content, regular, err := c.dir.User.ReadFile(from)
	switch {
	case err != nil:
		return err
	case regular:
		return c.dir.User.WriteFile(to, content)
	}
	return c.dir.User.Copy(from, to)
}
