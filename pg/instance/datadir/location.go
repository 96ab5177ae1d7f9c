package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
)

// Location is the place of a data directory on the host: its path, the marker that identifies its owner, and the lock
// that serializes changes. All parts of a Dir share it.
type Location struct {
	Config

	// changing is held while the data directory is written, built or renamed.
	changing sync.Mutex
}

// Locked runs fn while holding the lock that serializes changes to the data directory.
func (l *Location) Locked(fn func() error) error {
	l.changing.Lock()
	defer l.changing.Unlock()
	return fn()
}

// Exists reports whether there is a data directory at Path. It returns ErrForeign if there is something else.
func (l *Location) Exists() (bool, error) {
	state, err := StateOf(l.User, l.Path)
	if state == pg.DirForeign {
		err = fmt.Errorf("%s %w; move it away or change data_dir", l.Path, ErrForeign)
	}
	return state == pg.DirCluster, err
}

// has reports whether a file is known to exist.
func (l *Location) has(path string) bool {
	_, err := l.User.Lstat(path)
	return err == nil
}

// isAbsent reports whether there is no data directory.
func (l *Location) isAbsent() bool {
	absent, err := l.User.IsEmptyOrAbsent(l.Path)
	return absent && err == nil
}

// relative returns path relative to the data directory, and whether it is inside it. Symlinks are resolved in all but
// the last element.
func (l *Location) relative(path string) (relative string, inside bool) {
	dir, err := Resolve(filepath.Dir(path))
	if err != nil {
		return "", false
	}
	relative, err = filepath.Rel(l.Path, filepath.Join(dir, filepath.Base(path)))
	return relative, err == nil && filepath.IsLocal(relative)
}

// CheckStopped returns ErrRunning if any PostgreSQL process is using the data directory.
func (l *Location) CheckStopped() error {
	found, err := guard.Processes(l.Path)
	if err != nil {
		return err
	}
	if len(found) > 0 {
		return fmt.Errorf("%w %s (process %d); stop it first", ErrRunning, l.Path, found[0].PID)
	}
	return nil
}

// CheckRenamable returns ErrNotReplaceable if the data directory cannot be renamed, and another error if
// PostgreSQL's user cannot reach it.
func (l *Location) CheckRenamable() error {
	path, parent := l.Path, filepath.Dir(l.Path)
	mounted, err := isMountPoint(path)
	if err != nil {
		return err
	}
	if mounted {
		return fmt.Errorf("%s %w: it is a mount point; set data_dir to a directory inside, such as %s",
			path, ErrNotReplaceable, filepath.Join(path, "data"))
	}
	if err := l.User.CheckWritable(parent); err != nil {
		return fmt.Errorf("%s %w: its parent directory is not writable: %w; make %s writable for system user %s or change data_dir",
			path, ErrNotReplaceable, err, parent, l.User.Name)
	}
	return l.User.CheckTraversal(parent)
}

// CheckCreatable returns an error if a data directory cannot be created at Path. It removes the test directory that it
// creates.
func (l *Location) CheckCreatable() error {
	parent := filepath.Dir(l.Path)
	for {
		// Stop at the nearest ancestor that exists.
		if _, err := os.Lstat(parent); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		parent = filepath.Dir(parent)
	}
	test := filepath.Join(parent, fmt.Sprintf(".ram-check-%d-%d", os.Getpid(), time.Now().UnixNano()))
	if err := l.makeAndRemove(test); err != nil {
		return fmt.Errorf("data directory %s cannot be created: %w; correct that, or change data_dir", l.Path, err)
	}
	// Only an existing parent can be checked for a rename. ramd creates a missing one itself.
	if parent == filepath.Dir(l.Path) {
		return l.CheckRenamable()
	}
	return l.User.CheckTraversal(parent)
}

func (l *Location) makeAndRemove(dir string) error {
	if err := l.User.MakeDir(dir); err != nil {
		return err
	}
	return l.User.Remove(dir)
}

// isMountPoint reads the kernel's table of mounts, which also contains bind mounts within one
// file system.
func isMountPoint(path string) (bool, error) {
	mounts, err := procfs.GetMounts()
	return slices.ContainsFunc(mounts, func(m *procfs.MountInfo) bool { return unescapeMount(m.MountPoint) == path }), err
}

// unescapeMount undoes the octal escapes of mountinfo.
func unescapeMount(s string) string {
	return strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace(s)
}
