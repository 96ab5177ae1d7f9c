package datadir

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

const walDir = "pg_wal"

// walLocationFile is the state file with the target of pg_wal in a data directory that was moved away; see SaveLayout.
const walLocationFile = "wal-location.json"

// LinkedWAL returns the target of pg_wal if it is a symlink that points outside the data directory, or an empty string.
func LinkedWAL(as sysuser.User, dir string) (target string) {
	link := filepath.Join(dir, walDir)
	if _, err := as.Readlink(link); err != nil {
		return ""
	}
	err := as.Do(func() (err error) {
		target, err = filepath.EvalSymlinks(link)
		return err
	})
	if err != nil {
		return ""
	}
	if relative, err := filepath.Rel(dir, target); err == nil && filepath.IsLocal(relative) {
		return ""
	}
	return target
}

// externalDirs returns the directories of a data directory's tablespaces, and that of its WAL if pg_wal is a link.
func externalDirs(as sysuser.User, dir string) (tsDirs []string, err error) {
	links, err := TablespaceLinks(as, dir)
	tsDirs = slices.Collect(maps.Values(links))
	if wal := LinkedWAL(as, dir); wal != "" {
		tsDirs = append(tsDirs, wal)
	}
	slices.Sort(tsDirs)
	return tsDirs, err
}

// walLink keeps the WAL of a new data directory on the same disk as that of the old one.
//
// pg_wal may be a symlink to another disk. The link's target is treated like a tablespace: a new clone gets a new
// directory next to the target.
type walLink struct {
	dir         *Location
	state       *StateDir
	tablespaces *Tablespaces
}

// create moves the WAL of the new data directory dir to the disk that has the WAL of the current data directory. If the
// copy fails, the WAL stays in dir, so that the node can still start. create does nothing unless the current pg_wal is
// a link, or was one at SaveLayout if the directory is gone. generation is part of the name of the new WAL directory.
func (l *walLink) create(dir string, generation uint64) error {
	previous := LinkedWAL(l.dir.User, l.dir.Path)
	if l.dir.isAbsent() {
		if _, err := l.state.Read(walLocationFile, &previous); err != nil {
			return err
		}
	}
	if previous == "" {
		return nil
	}
	if err := l.clearUnfinished(previous); err != nil {
		return err
	}
	inside, tsDir := filepath.Join(dir, walDir), l.tablespaces.Locator(generation)(previous)
	if err := l.copyWALTo(inside, tsDir); err != nil {
		l.dir.Logger.Warn().Err(errors.Join(err, l.clearUnfinished(previous))).Str("path", tsDir).
			Msg("pg_wal of the new data directory is not a symbolic link: could not move its WAL next to the " +
				"previous WAL directory")
		return nil
	}
	if err := errors.Join(l.dir.User.SyncDir(filepath.Dir(tsDir)), l.dir.User.RemoveAll(inside)); err != nil {
		return err
	}
	if err := l.dir.User.Symlink(tsDir, inside); err != nil {
		return err
	}
	return l.dir.User.SyncDir(dir)
}

// unfinishedMark is a file in a WAL directory that is being populated. The file contains the path of the data
// directory, because nothing else distinguishes this WAL directory from similarly named directories of other servers on
// the host. The name of the file sorts last, so the file is removed last.
const unfinishedMark = "unfinished-copy"

// copyWALTo copies a pg_wal directory to tsDir, which must be empty or absent.
func (l *walLink) copyWALTo(from, tsDir string) error {
	if err := l.tablespaces.Make(tsDir); err != nil {
		return err
	}
	if !l.tablespaces.isFree(tsDir) {
		return errors.New("the directory is not empty")
	}
	if err := l.dir.User.WithoutRoot().WriteFile(filepath.Join(tsDir, unfinishedMark), []byte(l.dir.Path)); err != nil {
		return err
	}
	return l.copyTree(from, tsDir)
}

// finish removes unfinishedMark once the new data directory is in place.
func (l *walLink) finish() error {
	return RemoveIfExists(l.dir.User.WithoutRoot(), filepath.Join(l.dir.Path, walDir, unfinishedMark))
}

// clearUnfinished removes the partial copies that interrupted attempts have left next to a WAL directory.
func (l *walLink) clearUnfinished(beside string) error {
	used, err := l.tablespaces.InUse("")
	if err != nil {
		return err
	}
	// If the listing fails, nothing is removed.
	tsDirs, _ := l.dir.User.PathsWithPrefix(l.tablespaces.siblingPrefix(beside) + l.dir.Node + "-")
	for _, tsDir := range tsDirs {
		mark, _, _ := l.dir.User.WithoutRoot().ReadFile(filepath.Join(tsDir, unfinishedMark))
		// A directory that is in use may still have the mark, if ramd was killed before finish.
		if string(mark) != l.dir.Path || used[tsDir] {
			continue
		}
		if err := l.tablespaces.removeEntries(tsDir, isWAL); err != nil {
			return err
		}
	}
	return nil
}

// copyTree durably copies the contents of one directory into another.
func (l *walLink) copyTree(from, to string) error {
	as := l.dir.User.WithoutRoot()
	entries, err := as.ReadDir(from)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		source, target := filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())
		if !entry.IsDir() {
			if err := as.CopyFile(source, target); err != nil {
				return err
			}
			continue
		}
		if err := as.MakeDir(target); err != nil {
			return err
		}
		if err := l.copyTree(source, target); err != nil {
			return err
		}
	}
	return as.SyncDir(to)
}

// archiveStatus exists in every pg_wal, but not in a WAL archive. Its name sorts after the names of WAL files, so it is
// removed last, and isWALDir still recognizes a partially removed directory.
const archiveStatus = "archive_status"

// isWAL reports whether name is an entry that PostgreSQL or copyWALTo creates in pg_wal.
func isWAL(name string) bool {
	_, err := pg.ParseWALFile(name)
	return err == nil || slices.Contains([]string{archiveStatus, "summaries", unfinishedMark}, name)
}
