package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/flock"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// These are the names of the WAL in a data directory. Each is a directory, or a symbolic link to one.
const (
	walDir = "pg_wal"
	// newWAL is the possibly incomplete copy of a move.
	newWAL = walDir + ".ram-new"
	// oldWAL is the original of a move, from the time when the copy is complete until the original is removed.
	oldWAL = walDir + ".ram-old"
)

// walLocationFile is the state file with the target of pg_wal in a data directory that was moved away; see SaveLayout.
const walLocationFile = "wal-location.json"

// LinkedWAL returns the target of pg_wal if it is a symlink that points outside the data directory, or an empty string.
func LinkedWAL(as sysuser.User, dir string) string { return resolveLink(as, dir, walDir) }

// resolveLink is LinkedWAL for any entry of the data directory.
func resolveLink(as sysuser.User, dir, name string) (target string) {
	link := filepath.Join(dir, name)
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

// WALLink keeps the WAL of the node's data directories on its disk.
//
// pg_wal may be a symlink to another disk. The link's target is treated like a tablespace: each data directory has its
// own. It is in Config.WALDir or, if an operator has created the first link, next to the target of that link.
type WALLink struct {
	dir         *Location
	state       *StateDir
	tablespaces *Tablespaces
	wal         *WAL
	// recording is held while walMountFile is written.
	recording sync.Mutex
}

// ErrWALMissing is returned for a data directory whose pg_wal is a link to a missing or empty directory.
var ErrWALMissing = errors.New("the WAL is missing")

// target returns the absolute path to which an entry of a data directory links, whether or not that path exists. It
// returns an empty string if the entry is not a link.
func (l *WALLink) target(dir, name string) string {
	target, err := l.dir.User.Readlink(filepath.Join(dir, name))
	if err != nil {
		return ""
	}
	if filepath.IsAbs(target) {
		return filepath.Clean(target)
	}
	return filepath.Join(dir, target)
}

// CheckPresent returns ErrWALMissing if pg_wal is a link that leads to no files, as when its disk is not mounted.
func (l *WALLink) CheckPresent() error { return l.checkPresent(l.dir.Path) }

func (l *WALLink) checkPresent(dir string) error {
	target := l.target(dir, walDir)
	if target == "" {
		return nil
	}
	missing, err := l.dir.User.WithoutRoot().IsEmptyOrAbsent(target)
	if err != nil {
		return fmt.Errorf("%w: %v; check its disk", ErrWALMissing, err)
	}
	if missing {
		return fmt.Errorf("%w: pg_wal links to %s, which is empty or absent; mount its disk", ErrWALMissing, target)
	}
	return nil
}

// lockTimeout is how long Move waits for the guard of a stopped server to release the data directory.
const lockTimeout = 2 * time.Second

// Move moves the WAL of the stopped server into a new directory in to, which is a value of Config.WALDir. It does
// nothing if the WAL is there already; see pg.DataDirectory.HasWALIn. It returns ErrRunning if a server is running, and
// the errors of CheckMove. After an error or a kill, the WAL is complete in one of the two places.
func (l *WALLink) Move(ctx context.Context, to string) error {
	return l.dir.Locked(func() error {
		if err := l.dir.CheckStopped(); err != nil {
			return err
		}
		lock, err := l.dir.User.OpenDir(l.dir.Path)
		if err != nil {
			return err
		}
		defer lock.Close()
		// A guard takes the same lock, so no server can start meanwhile.
		if err := flock.Lock(lock, lockTimeout); err != nil {
			return fmt.Errorf("lock the data directory: %w", err)
		}
		if err := l.Settle(l.dir.Path); err != nil || l.isIn(to) {
			return err
		}
		if err := errors.Join(l.CheckPresent(), l.CheckMove(to)); err != nil {
			return err
		}
		target, err := l.newTarget(to)
		if err != nil {
			return err
		}
		if err := l.move(ctx, l.dir.Path, target); err != nil {
			return fmt.Errorf("move the WAL: %w", err)
		}
		l.dir.Logger.Info().Str("wal_dir", to).Msg("moved the WAL")
		return nil
	})
}

// isIn is pg.DataDirectory.HasWALIn for the node's data directory.
func (l *WALLink) isIn(dir string) bool {
	return pg.DataDirectory{WALLink: l.target(l.dir.Path, walDir)}.HasWALIn(dir)
}

// move replaces pg_wal of the data directory dir with a link to a copy in target or, if target is empty, with a copy.
func (l *WALLink) move(ctx context.Context, dir, target string) error {
	err := l.copyAndSwap(ctx, dir, target)
	return errors.Join(err, l.Settle(dir))
}

// copyAndSwap is move, but leaves newWAL or oldWAL to Settle.
func (l *WALLink) copyAndSwap(ctx context.Context, dir, target string) error {
	as, current, replacement := l.dir.User, filepath.Join(dir, walDir), filepath.Join(dir, newWAL)
	var err error
	if target == "" {
		err = as.MakeDir(replacement)
	} else {
		err = l.link(replacement, target)
	}
	if err != nil {
		return err
	}
	// This comes first, so that isWALDir recognizes a partial copy.
	if err := as.WithoutRoot().MakeDir(filepath.Join(replacement, archiveStatus)); err != nil {
		return err
	}
	if err := l.copyTree(ctx, current, replacement, l.spareSegments(ctx, dir)); err != nil {
		return err
	}
	l.dir.Failpoint("WAL copied")
	if err := l.rename(dir, walDir, oldWAL); err != nil {
		return err
	}
	l.dir.Failpoint("old WAL aside")
	if err := l.rename(dir, newWAL, walDir); err != nil {
		return err
	}
	l.dir.Failpoint("new WAL in place")
	return nil
}

// link durably creates a link, and then the directory to which it leads. In this order, Settle finds every directory.
func (l *WALLink) link(path, target string) error {
	as := l.dir.User.WithoutRoot()
	if err := as.Symlink(target, path); err != nil {
		return err
	}
	if err := as.SyncDir(filepath.Dir(path)); err != nil {
		return err
	}
	l.dir.Failpoint("WAL linked")
	if err := as.MakeDir(target); err != nil {
		return err
	}
	return as.SyncDir(filepath.Dir(target))
}

// rename durably renames an entry of dir.
func (l *WALLink) rename(dir, from, to string) error {
	if err := l.dir.User.Rename(filepath.Join(dir, from), filepath.Join(dir, to)); err != nil {
		return err
	}
	return l.dir.User.SyncDir(dir)
}

// Settle ends an interrupted move of the WAL of the data directory dir. It keeps the copy if that has become pg_wal,
// and otherwise the original, and removes the other. No server may run on dir, and no other move may be in progress.
func (l *WALLink) Settle(dir string) error {
	_, err := l.dir.User.Lstat(filepath.Join(dir, walDir))
	if errors.Is(err, fs.ErrNotExist) && l.dir.has(filepath.Join(dir, oldWAL)) {
		err = l.rename(dir, oldWAL, walDir)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil // dir is absent or incomplete
	}
	if err != nil {
		return err
	}
	if l.checkPresent(dir) != nil {
		return nil // the other one may be the only copy (S7)
	}
	return errors.Join(l.remove(dir, newWAL), l.remove(dir, oldWAL))
}

// finishMove is Settle for the node's data directory. It returns ErrBuilding if that is locked.
func (l *WALLink) finishMove() error {
	if !l.dir.has(filepath.Join(l.dir.Path, newWAL)) && !l.dir.has(filepath.Join(l.dir.Path, oldWAL)) {
		return nil
	}
	lock, err := Lock(l.dir.User, l.dir.Path)
	if err != nil {
		return err
	}
	defer lock.Close()
	return l.Settle(l.dir.Path)
}

// Discard removes all WAL of the unfinished or temporary data directory dir, including that on another disk.
func (l *WALLink) Discard(dir string) error {
	return errors.Join(l.remove(dir, newWAL), l.remove(dir, oldWAL), l.remove(dir, walDir))
}

// remove removes an entry of the data directory dir that holds WAL. If it is a link, its target is removed first.
func (l *WALLink) remove(dir, name string) error {
	path := filepath.Join(dir, name)
	if !l.dir.has(path) {
		return nil
	}
	if err := l.removeTarget(dir, name); err != nil {
		return err
	}
	l.dir.Failpoint("removing WAL")
	return l.dir.User.RemoveAll(path)
}

// removeTarget removes the directory outside dir to which an entry links. It records that directory as a leftover
// instead if this node did not create it, or if its disk is not mounted or has failed.
func (l *WALLink) removeTarget(dir, name string) error {
	named, target := l.target(dir, name), resolveLink(l.dir.User, dir, name)
	if target == "" && l.tablespaces.isOwnSibling(named) {
		return l.tablespaces.updateLeftovers([]string{named}, nil)
	}
	if target == "" {
		return nil
	}
	used, err := l.tablespaces.InUse("")
	if err != nil || used[target] {
		return err
	}
	if !l.tablespaces.isOwnSibling(target) {
		return l.tablespaces.updateLeftovers([]string{target}, nil)
	}
	// Version 0 matches the files of no tablespace.
	if err := l.tablespaces.Remove(target, 0); err != nil {
		l.dir.Logger.Warn().Err(err).Str("path", target).Msg("could not remove WAL that is no longer used")
		return l.tablespaces.updateLeftovers([]string{target}, nil)
	}
	return nil
}

// Create creates pg_wal of the empty data directory dir as a link into Config.WALDir, if that is set. It returns the
// errors of CheckDir.
func (l *WALLink) Create(dir string) error {
	target, err := l.newTarget(l.dir.WALDir)
	if err != nil || target == "" {
		return err
	}
	return l.link(filepath.Join(dir, walDir), target)
}

// place moves the WAL of the new data directory dir to Config.WALDir or else, with followOperator, to the disk that an
// operator has chosen. It does nothing if pg_wal is a link already.
func (l *WALLink) place(dir string, generation uint64) error {
	if l.target(dir, walDir) != "" {
		return nil
	}
	if l.dir.WALDir == "" {
		return l.followOperator(dir, generation)
	}
	target, err := l.newTarget(l.dir.WALDir)
	if err != nil {
		return err
	}
	return l.move(context.Background(), dir, target)
}

// followOperator moves the WAL of the new data directory dir to the disk that has the WAL of the current one.
// If that fails, the WAL stays in dir, so that the node can still start. It does nothing unless the current pg_wal is
// a link, or was one at SaveLayout if the directory is gone. generation is part of the name of the new WAL directory.
func (l *WALLink) followOperator(dir string, generation uint64) error {
	previous := LinkedWAL(l.dir.User, l.dir.Path)
	if l.dir.isAbsent() {
		if _, err := l.state.Read(walLocationFile, &previous); err != nil {
			return err
		}
	}
	// The second kind of link is from a wal_dir that the spec no longer has.
	if previous == "" || pg.IsInWALDir(previous) {
		return nil
	}
	target := l.tablespaces.Locator(generation)(previous)
	if err := l.moveToSibling(dir, target); err != nil {
		l.dir.Logger.Warn().Err(err).Str("path", target).
			Msg("pg_wal of the new data directory is not a symbolic link: could not move its WAL next to the " +
				"previous WAL directory")
	}
	return l.Settle(dir)
}

// moveToSibling is copyAndSwap for a target that Tablespaces.Locator has chosen.
func (l *WALLink) moveToSibling(dir, target string) error {
	if err := l.tablespaces.Make(target); err != nil {
		return err
	}
	if !l.tablespaces.isFree(target) {
		return errors.New("the directory is not empty")
	}
	return l.copyAndSwap(context.Background(), dir, target)
}

// spareSegments returns the names of the segments that a primary has recycled or preallocated for future WAL. After a
// clean shutdown they are most of pg_wal, and writes would pause while they are copied. It returns nil unless dir is the
// node's data directory and is known to be in that state.
//
// See https://www.postgresql.org/docs/current/wal-configuration.html.
func (l *WALLink) spareSegments(ctx context.Context, dir string) map[string]bool {
	if dir != l.dir.Path {
		return nil
	}
	control, err := l.wal.control.Read(ctx)
	if err != nil || control.State != "shut down" {
		return nil
	}
	entries, _ := l.dir.User.ReadDir(filepath.Join(dir, walDir)) // the copy reports the error
	spare := map[string]bool{}
	for _, entry := range entries {
		file, err := pg.ParseWALFile(entry.Name())
		if err != nil || file.Kind != pg.WALSegment {
			continue
		}
		// The header is checked too, because the control file may be older than the WAL, which is on another disk.
		start := file.StartLSN(int64(control.SegmentSize))
		spare[entry.Name()] = start > control.Checkpoint && !l.wal.BeginsAt(entry.Name(), start)
	}
	return spare
}

// copyTree durably copies the WAL in one directory into another, except for the entries that omitted names.
func (l *WALLink) copyTree(ctx context.Context, from, to string, omitted map[string]bool) error {
	as := l.dir.User.WithoutRoot()
	entries, err := as.ReadDir(from)
	if err != nil {
		return err
	}
	entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return isBesideWAL(e) || omitted[e.Name()] })
	for _, entry := range entries {
		if err := ctx.Err(); err != nil {
			return err
		}
		source, target := filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())
		if !entry.IsDir() {
			if err := copyWithTime(as, source, target); err != nil {
				return err
			}
			l.dir.Failpoint("WAL file copied")
			continue
		}
		if err := as.MakeDir(target); err != nil {
			return err
		}
		if err := l.copyTree(ctx, source, target, nil); err != nil {
			return err
		}
	}
	return as.SyncDir(to)
}

// copyWithTime copies a file with its modification time. That of a history file is the beginning of its timeline.
func copyWithTime(as sysuser.User, from, to string) error {
	info, err := as.Lstat(from)
	if err != nil {
		return err
	}
	if err := as.CopyFile(from, to); err != nil {
		return err
	}
	return as.Do(func() error { return os.Chtimes(to, time.Time{}, info.ModTime()) })
}

// isBesideWAL reports whether an entry of pg_wal belongs to the file system or to another data directory. Such entries
// exist if an operator has linked pg_wal to a mount point.
func isBesideWAL(entry fs.DirEntry) bool {
	return entry.Name() == "lost+found" || strings.HasPrefix(entry.Name(), "ram-")
}

// archiveStatus exists in every pg_wal, but not in a WAL archive. Its name sorts after the names of WAL files, so it is
// removed last, and isWALDir still recognizes a partially removed directory.
const archiveStatus = "archive_status"

// isWAL reports whether name is an entry that PostgreSQL creates in pg_wal.
func isWAL(name string) bool {
	_, err := pg.ParseWALFile(name)
	return err == nil || name == archiveStatus || name == "summaries"
}
