package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
)

// CheckReadable returns an error if a base backup would fail because the server is not permitted to read a file or
// directory. It skips PostgreSQL's own directories, which can have millions of files, and ignores all other errors.
func (l *Location) CheckReadable(ctx context.Context) error {
	check := func(path string, entry fs.DirEntry, err error) error {
		if err == nil {
			isOwn := filepath.Dir(path) == l.Path && IsServerState(entry.Name())
			isSkipped := isOwn || isOmittedFromBackups(entry.Name())
			if isSkipped && entry.IsDir() {
				return fs.SkipDir
			}
			// A base backup omits links and special files.
			if !isSkipped && entry.Type().IsRegular() {
				err = l.tryOpen(path)
			}
		}
		if errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("system user %s cannot read %s: change its owner or mode, or move it out of the data "+
				"directory", l.User.Name, path)
		}
		return ctx.Err()
	}
	return l.User.Do(func() error { return filepath.WalkDir(l.Path, check) })
}

// isOmittedFromBackups reports whether a base backup omits an entry with this name in any directory.
func isOmittedFromBackups(name string) bool {
	return strings.HasPrefix(name, "pgsql_tmp") || strings.HasPrefix(name, "pg_internal.init") ||
		name == AutoConf+".tmp"
}

func (l *Location) tryOpen(path string) error {
	file, err := l.User.OpenRegular(path)
	if err != nil {
		return err
	}
	return file.Close()
}
