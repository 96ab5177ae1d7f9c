package datadir

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
)

// walMountFile is the state file that maps each Config.WALDir in which the node has created a directory to the mount
// point of its file system.
const walMountFile = "wal-mount.json"

// ownWALPrefix begins the names of the directories that this node creates in Config.WALDir.
func (l *Location) ownWALPrefix() string { return pg.WALDirPrefix + l.Cluster + "." + l.Node + "." }

// newTarget returns the path of a new directory in dir, which is a value of Config.WALDir, or an empty string if dir is
// empty. It returns the errors of CheckDir. The name is random, so the link of an earlier data directory, whose disk
// may have been replaced, never leads to it.
func (l *WALLink) newTarget(dir string) (string, error) {
	if dir == "" {
		return "", nil
	}
	if err := l.CheckDir(dir); err != nil {
		return "", err
	}
	mountPoint, err := mountPointOf(dir)
	if err != nil {
		return "", err
	}
	const randomLength = 8 // 40 bits
	name := l.dir.ownWALPrefix() + strings.ToLower(rand.Text()[:randomLength])
	return filepath.Join(dir, name), l.recordMount(dir, mountPoint)
}

// recordMount sets one entry of walMountFile. The others stay, because a spec may return to an earlier wal_dir.
func (l *WALLink) recordMount(dir, mountPoint string) error {
	l.recording.Lock()
	defer l.recording.Unlock()
	mountPoints := map[string]string{}
	if _, err := l.state.Read(walMountFile, &mountPoints); err != nil {
		return err
	}
	mountPoints[dir] = mountPoint
	return l.state.Write(walMountFile, mountPoints)
}

// recordOrphans records as leftovers the node's directories in Config.WALDir to which none of its data directories
// links, as after the loss of the disk with the data. They are not removed, because they may have the only copy of some
// commits (S7). The caller must hold changing.
func (l *WALLink) recordOrphans() error {
	if l.dir.WALDir == "" {
		return nil
	}
	as := l.dir.User.WithoutRoot()
	walDirPath, err := Resolve(l.dir.WALDir)
	if err != nil {
		return err
	}
	// A link precedes its target, so reading the targets first spares those of a concurrent verification or restore.
	targets, err := as.PathsWithPrefix(filepath.Join(walDirPath, l.dir.ownWALPrefix()))
	if err != nil {
		return err
	}
	siblings, err := l.dir.User.PathsWithPrefix(l.dir.Path + ".ram-")
	if err != nil {
		return err
	}
	linked := map[string]bool{}
	for _, dir := range append(siblings, l.dir.Path) {
		// Staging and scratch directories have their data directory one level down.
		for _, dataDir := range []string{dir, filepath.Join(dir, "data")} {
			for _, name := range []string{walDir, newWAL, oldWAL} {
				linked[filepath.Base(l.target(dataDir, name))] = true
			}
		}
	}
	orphans := slices.DeleteFunc(targets, func(path string) bool {
		return linked[filepath.Base(path)] || strings.HasSuffix(path, reserveSuffix)
	})
	return l.tablespaces.updateLeftovers(orphans, nil)
}

// CheckDir returns an error if dir cannot be Config.WALDir. It accepts an empty string, and changes nothing.
//
// ram never creates that directory, and does not use root privileges in it. The mount point of a disk that is not
// mounted is therefore rejected, because it belongs to root. Otherwise walMountFile reveals that the disk is missing.
func (l *WALLink) CheckDir(dir string) error {
	if dir == "" {
		return nil
	}
	if err := l.dir.User.WithoutRoot().CheckWritable(dir); err != nil {
		return fmt.Errorf("system user %s cannot write to wal_dir %s: %v; mount its disk, and create the directory "+
			"there (install -d -m 700 -o %[1]s '%[2]s')", l.dir.User.Name, dir, err)
	}
	resolved, err := Resolve(dir)
	if err != nil {
		return err
	}
	inDataDir := strings.HasPrefix(resolved+"/", l.dir.Path+"/")
	if inDataDir || slices.ContainsFunc(strings.Split(resolved, "/"), pg.IsInWALDir) {
		return fmt.Errorf("wal_dir %s is in a directory that a clone replaces; choose one outside it", dir)
	}
	var mountPoints map[string]string
	if _, err := l.state.Read(walMountFile, &mountPoints); err != nil || mountPoints[dir] == "" {
		return err
	}
	if mounted, err := isMountPoint(mountPoints[dir]); mounted || err != nil {
		return err
	}
	return fmt.Errorf("the disk of wal_dir %s is not mounted at %s; mount it, or delete %s if it was removed for good",
		dir, mountPoints[dir], filepath.Join(l.dir.StateDir, walMountFile))
}

// minCloneWAL is the least space that a clone needs for its WAL: two segments of PostgreSQL's default size. The rest
// depends on the writes during the clone.
const minCloneWAL = 32 * pg.MB

// CheckClone is like CheckDir, but also returns an error if dir has no room for the WAL of a new data directory.
func (l *WALLink) CheckClone(dir string) error {
	if err := l.CheckDir(dir); err != nil || dir == "" {
		return err
	}
	return l.checkRoom(dir, minCloneWAL)
}

// CheckMove returns an error if Move would fail because of CheckDir, or for lack of space. It returns nil if the WAL is
// in to already. It changes nothing, and the server may be running.
func (l *WALLink) CheckMove(to string) error {
	if l.isIn(to) {
		return nil
	}
	if err := l.CheckDir(to); err != nil {
		return err
	}
	if to == "" {
		to = l.dir.Path
	}
	var needed pg.Bytes
	err := l.dir.User.Do(func() error {
		entries, err := l.dir.User.ReadDir(filepath.Join(l.dir.Path, walDir))
		if err != nil {
			return err
		}
		for _, entry := range entries {
			if info, err := entry.Info(); err == nil { // a running server removes segments
				needed += pg.Bytes(info.Size())
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("measure the WAL: %w", err)
	}
	return l.checkRoom(to, needed)
}

// checkRoom returns an error unless the file system of the directory to has the free space that some WAL needs.
func (l *WALLink) checkRoom(to string, needed pg.Bytes) error {
	var disk unix.Statfs_t
	if err := l.dir.User.Do(func() error { return unix.Statfs(to, &disk) }); err != nil {
		return fmt.Errorf("measure the free space in %s: %w", to, err)
	}
	if free := pg.Bytes(disk.Bavail) * pg.Bytes(disk.Bsize); free < needed {
		return fmt.Errorf("the WAL needs %s, and %s has %s of free space; free some, or change wal_dir",
			needed.Human(), to, free.Human())
	}
	return nil
}

// mountPointOf returns the mount point of the file system that contains path, or an empty string for the root.
func mountPointOf(path string) (string, error) {
	path, err := Resolve(path)
	if err != nil {
		return "", err
	}
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		if mounted, err := isMountPoint(path); mounted || err != nil {
			return path, err
		}
	}
	return "", nil
}
