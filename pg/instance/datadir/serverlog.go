package datadir

import (
	"cmp"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// ServerLog preserves the server's log directory while the data directory is rewound or replaced.
//
// With logging_collector, the server's log is in the data directory by default (log_directory). A rewind or clone
// treats the log as data and replaces it with the primary's, just when an operator needs the old log to find the cause
// of a failure. The log directory is therefore moved next to the data directory during those operations.
type ServerLog struct {
	dir  *Location
	conf *Configuration
}

func (l *ServerLog) savedDir() string { return l.dir.Path + ".ram-log" }

// logDir returns the log directory of a configuration. It returns false if the log directory is outside the data
// directory, or may also contain data.
func (l *ServerLog) logDir(files pg.ConfigFiles) (path string, inside bool) {
	entries, err := pg.ParseConf(files.Managed + "\n" + files.Auto)
	if err != nil {
		return "", false
	}
	path = cmp.Or(pg.EffectiveConf(entries)["log_directory"], "log")
	if !filepath.IsAbs(path) {
		path = filepath.Join(l.dir.Path, path)
	}
	relative, inside := l.dir.relative(filepath.Clean(path))
	top, _, _ := strings.Cut(relative, "/")
	isServerDir := strings.HasPrefix(top, "pg_") && !isLogName(top) // such as pg_wal, but not pg_log
	mayContainData := isServerDir || slices.Contains([]string{".", "base", "global"}, top)
	return filepath.Join(l.dir.Path, relative), inside && !mayContainData
}

// isLogName reports whether a name that begins with pg_ is customary for a log directory. A prefix match would include
// PostgreSQL's pg_logical.
func isLogName(name string) bool { return name == "pg_log" || name == "pg_logs" }

// Preserve calls replace, which may overwrite or replace the data directory of the stopped server, and
// preserves the log directory. A failure to preserve the directory is only logged, so that the node can still rejoin
// the cluster. If ramd is killed during the call, the next call or Restore moves the log back. Call Preserve
// within Change.
func (l *ServerLog) Preserve(files pg.ConfigFiles, replace func() error) error {
	path, inside := l.logDir(files)
	// A saved directory that exists is from an interrupted call, and has this server's own log.
	if _, err := l.dir.User.Lstat(l.savedDir()); inside && errors.Is(err, fs.ErrNotExist) {
		if err := l.dir.User.Rename(path, l.savedDir()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			l.dir.Logger.Warn().Err(err).Msg("could not preserve the server's log directory; it will be overwritten")
		}
	}
	defer l.Restore()
	return replace()
}

// Restore moves back a log directory that Preserve has set aside, replacing the one copied from the primary.
// It does nothing if there is none. The server must be stopped.
func (l *ServerLog) Restore() {
	if !l.dir.has(l.savedDir()) {
		return
	}
	if err := l.moveBack(); err != nil {
		l.dir.Logger.Warn().Err(err).Str("path", l.savedDir()).Msg("could not move the server's log directory back")
	}
}

func (l *ServerLog) moveBack() error {
	files, err := l.conf.Read()
	if err != nil {
		return err
	}
	path, inside := l.logDir(files)
	if !inside {
		return nil
	}
	if err := l.dir.User.RemoveAll(path); err != nil {
		return err
	}
	return l.dir.User.Rename(l.savedDir(), path)
}
