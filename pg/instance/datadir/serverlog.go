package datadir

import (
	"cmp"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/ramhq/ram/pg"
)

// With logging_collector, the server's log is in the data directory by default (log_directory). A rewind or clone
// treats the log as data and replaces it with the primary's, just when an operator needs the old log to find the cause
// of a failure. The log directory is therefore moved next to the data directory during those operations.

func (d *Dir) savedLog() string { return d.Path + ".ram-log" }

// logDir returns the log directory of a configuration. It returns false if the log directory is outside the data
// directory, or may also contain data.
func (d *Dir) logDir(files pg.ConfigFiles) (path string, inside bool) {
	entries, err := pg.ParseConf(files.Managed + "\n" + files.Auto)
	if err != nil {
		return "", false
	}
	path = cmp.Or(pg.EffectiveConf(entries)["log_directory"], "log")
	if !filepath.IsAbs(path) {
		path = filepath.Join(d.Path, path)
	}
	relative, inside := d.relative(filepath.Clean(path))
	top, _, _ := strings.Cut(relative, "/")
	mayContainData := top == "." || top == "base" || top == "global" || strings.HasPrefix(top, "pg_") && !isLogName(top)
	return filepath.Join(d.Path, relative), inside && !mayContainData
}

// isLogName reports whether a name that begins with pg_ is customary for a log directory. A prefix match would include
// PostgreSQL's pg_logical.
func isLogName(name string) bool { return name == "pg_log" || name == "pg_logs" }

// WithLogPreserved calls replace, which may overwrite or replace the data directory of the stopped server, and
// preserves the log directory. A failure to preserve the directory is only logged, so that the node can still rejoin
// the cluster. If ramd is killed during the call, the next call or RestoreLog moves the log back. Call WithLogPreserved
// within Change.
func (d *Dir) WithLogPreserved(files pg.ConfigFiles, replace func() error) error {
	path, inside := d.logDir(files)
	if _, err := d.User.Lstat(d.savedLog()); inside && errors.Is(err, fs.ErrNotExist) {
		if err := d.User.Rename(path, d.savedLog()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			d.Logger.Warn().Err(err).Msg("could not preserve the server's log directory; it will be overwritten")
		}
	}
	defer d.RestoreLog()
	return replace()
}

// RestoreLog moves back a log directory that WithLogPreserved has set aside, replacing the one copied from the primary.
// It does nothing if there is none. The server must be stopped.
func (d *Dir) RestoreLog() {
	if !d.has(d.savedLog()) {
		return
	}
	files, err := d.ReadConfig()
	if path, inside := d.logDir(files); err == nil && inside {
		if err = d.User.RemoveAll(path); err == nil {
			err = d.User.Rename(d.savedLog(), path)
		}
	}
	if err != nil {
		d.Logger.Warn().Err(err).Str("path", d.savedLog()).Msg("could not move the server's log directory back")
	}
}
