package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/ramhq/ram/pg"
)

// By default, an operator's certificate and key are in the data directory. They are specific to this host, but a rewind
// or clone would replace them with those of the source, so they are saved in ramd's directory during those operations.

// certificateDefaults are the settings that name these files, with PostgreSQL's defaults.
var certificateDefaults = map[string]string{"ssl_cert_file": "server.crt", "ssl_key_file": "server.key"}

func (d *Dir) savedCertificateDir() string { return filepath.Join(d.StateDir, "own-certificate") }

// certificateFiles returns the certificate and key files that are inside the data directory, as a map from setting name
// to relative path.
func (d *Dir) certificateFiles(files pg.ConfigFiles) map[string]string {
	entries, err := pg.ParseConf(files.Managed)
	settings, inside := pg.EffectiveConf(entries), map[string]string{}
	if ssl, _ := pg.LookupSetting("ssl", d.Major); err != nil || ssl.Normalize(settings["ssl"]) != "on" {
		return nil
	}
	for name, byDefault := range certificateDefaults {
		path := cmp.Or(settings[name], byDefault)
		if !filepath.IsAbs(path) {
			path = filepath.Join(d.Path, path)
		}
		if relative, is := d.relative(path); is {
			inside[name] = relative
		}
	}
	return inside
}

// SaveCertificate saves copies of the certificate and key that are in the data directory, for RestoreCertificate. After
// an interrupted rewind, or if there is no data directory, it keeps the copies saved earlier. It must be called within
// Change.
func (d *Dir) SaveCertificate(files pg.ConfigFiles) error {
	mark, _, err := ReadMarker(d.User, d.Path)
	if err != nil {
		return err
	}
	saved := d.savedCertificateDir()
	if _, rewinding, _ := d.Rewinding(mark); (rewinding || d.isAbsent()) && d.User.Owns(saved) {
		return nil
	}
	err = d.removeSavedCertificate()
	for name, relative := range d.certificateFiles(files) {
		target := d.followInside(relative)
		path, copied := filepath.Join(d.Path, target), filepath.Join(saved, name)
		if err == nil && d.has(path) {
			err = errors.Join(d.User.WithRoot().MakeDir(saved), d.copyPrivately(path, copied))
			if target != relative {
				err = errors.Join(err, d.User.WriteFile(copied+targetSuffix, []byte(target)))
			}
		}
	}
	if err != nil {
		return fmt.Errorf("save the certificate and key of this server: %w", err)
	}
	return nil
}

// targetSuffix marks an extra file that is saved when a certificate setting names a symlink. That file holds the target
// of the link, relative to the data directory.
const targetSuffix = ".target"

// followInside resolves symlinks as long as their targets are inside the data directory, where the targets would not
// survive a rewind. The argument and the result are relative to that directory.
func (d *Dir) followInside(relative string) string {
	const maxLinks = 40 // as in Linux
	for range maxLinks {
		path := filepath.Join(d.Path, relative)
		target, err := d.User.Readlink(path)
		if err != nil {
			break
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		}
		next, inside := d.relative(target)
		if !inside {
			break
		}
		relative = next
	}
	return relative
}

// relative returns path relative to the data directory, and whether it is inside it. Symlinks are resolved in all but
// the last element.
func (d *Dir) relative(path string) (relative string, inside bool) {
	dir, err := Resolve(filepath.Dir(path))
	if err == nil {
		relative, err = filepath.Rel(d.Path, filepath.Join(dir, filepath.Base(path)))
	}
	return relative, err == nil && filepath.IsLocal(relative)
}

// RemoveCertificate removes the files saved by SaveCertificate from the data directory, because pg_rewind fails on
// read-only files and on symlinks.
func (d *Dir) RemoveCertificate(files pg.ConfigFiles) error {
	return d.withSavedCertificate(d.Path, files, func(_, path, target string) error {
		return errors.Join(RemoveIfExists(d.User, path), RemoveIfExists(d.User, target))
	})
}

// RestoreCertificate copies the files saved by SaveCertificate back into the data directory.
func (d *Dir) RestoreCertificate(files pg.ConfigFiles) error {
	return d.restoreCertificateTo(d.Path, files)
}

func (d *Dir) restoreCertificateTo(dir string, files pg.ConfigFiles) error {
	return d.withSavedCertificate(dir, files, func(saved, path, target string) error {
		if err := errors.Join(d.User.MakeParents(target), d.copyPrivately(saved, target)); err != nil || path == target {
			return err
		}
		link, err := filepath.Rel(filepath.Dir(path), target)
		return errors.Join(err, d.User.MakeParents(path), RemoveIfExists(d.User, path), d.User.Symlink(link, path))
	})
}

// withSavedCertificate calls fn for each file saved by SaveCertificate. saved is the saved copy. path is the location
// in dir that the setting names, and target is the location of the actual file. The two differ if path is a symlink.
func (d *Dir) withSavedCertificate(dir string, files pg.ConfigFiles, fn func(saved, path, target string) error) error {
	for name, relative := range d.certificateFiles(files) {
		saved, target := filepath.Join(d.savedCertificateDir(), name), relative
		if !d.has(saved) {
			continue
		}
		text, _, err := d.User.ReadFile(saved + targetSuffix)
		if filepath.IsLocal(string(text)) { // untrusted: PostgreSQL's user could have written it
			target = string(text)
		}
		if err == nil {
			err = fn(saved, filepath.Join(dir, relative), filepath.Join(dir, target))
		}
		if err != nil {
			return fmt.Errorf("%s of this server: %w", name, err)
		}
	}
	return nil
}

func (d *Dir) removeSavedCertificate() error {
	return d.User.WithRoot().RemoveAll(d.savedCertificateDir())
}

// copyPrivately copies a symlink as is, or a regular file with access for PostgreSQL's user only. PostgreSQL accepts a
// group-readable key only if it is owned by root.
//
// See https://www.postgresql.org/docs/current/ssl-tcp.html.
func (d *Dir) copyPrivately(from, to string) error {
	content, regular, err := d.User.ReadFile(from)
	switch {
	case err != nil:
		return err
	case regular:
		return d.User.WriteFile(to, content)
	}
	return d.User.Copy(from, to)
}
