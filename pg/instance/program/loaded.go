package program

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Comparison compares the binaries and libraries that a running server has loaded with the installed ones. The zero
// value is ready to use. It is not safe for concurrent use.
type Comparison struct {
	// found is the latest result for the postmaster pid, or nil if unknown. It is replaced, never modified.
	found    *pg.BinaryVersions
	pid      int
	compared time.Time
	// installed is the postgres binary whose version is found.Installed. It is nil if postgres is a wrapper script,
	// because an unmodified script can still run another version.
	installed fs.FileInfo
}

// Of returns the latest result for a postmaster, or nil if there is none.
func (c *Comparison) Of(pid int) *pg.BinaryVersions {
	if pid != c.pid {
		return nil
	}
	return c.found
}

const (
	// urgentCompareInterval is the interval between comparisons for a server that may be about to be promoted.
	urgentCompareInterval = time.Minute
	// versionTimeout is how long a program may take to print its version. The probe blocks for that time.
	versionTimeout = 500 * time.Millisecond
)

// IsOverdue reports whether a comparison is due even for a server that may be about to be promoted. Comparisons are not
// suspended entirely for such a server, because a standby whose replication was stopped looks like one indefinitely. A
// postmaster pid that has not been compared yet is always due, because a minor upgrade continues only once the
// restarted standby is known to run the new version. So is a newly replaced binary, which may be the reason why the
// standby does not stream.
func (c *Comparison) IsOverdue(r Runner, pid int) bool {
	if pid != c.pid || time.Since(c.compared) >= urgentCompareInterval {
		return true
	}
	onDisk, err := os.Stat(r.Binaries.Path("postgres"))
	return err == nil && c.installed != nil && !os.SameFile(c.installed, onDisk)
}

// Refresh repeats the comparison if it is due. pid is the postmaster's process ID, running is its server_version
// setting, and r is the runner with which the postmaster was started.
func (c *Comparison) Refresh(ctx context.Context, r Runner, pid int, running string) {
	if pid == c.pid && time.Since(c.compared) < pg.CompareProgramsInterval {
		return
	}
	c.pid, c.compared = pid, time.Now()
	loaded, err := loadedBy(r.User, pid)
	if err != nil {
		c.found = nil
		return
	}
	found := &pg.BinaryVersions{Running: running, Installed: running, Replaced: loaded.deletedLibraries}
	path := r.Binaries.Path("postgres")
	onDisk, err := os.Stat(path)
	if err == nil && isScript(r.User, path) {
		// A wrapper script cannot be compared with the running executable; see differsFrom.
		onDisk = nil
	}
	// A binary that is missing counts as replaced.
	if err != nil || loaded.differsFrom(onDisk) {
		found.Replaced = append(found.Replaced, "postgres")
		found.Installed, err = c.versionOf(ctx, r, onDisk)
		if err != nil {
			c.found = nil
			return
		}
	}
	slices.Sort(found.Replaced)
	found.Replaced = slices.Compact(found.Replaced)
	c.found, c.installed = found, onDisk
}

// versionOf returns the version of the installed binaries, or an empty string if they are incomplete. It runs postgres
// only if the binary was replaced since the last comparison. It returns an error only on cancellation or timeout.
func (c *Comparison) versionOf(ctx context.Context, r Runner, onDisk fs.FileInfo) (string, error) {
	sameFile := c.installed != nil && onDisk != nil && os.SameFile(c.installed, onDisk)
	unchanged := sameFile && c.installed.ModTime().Equal(onDisk.ModTime())
	if unchanged && c.found != nil && c.found.Installed != "" {
		return c.found.Installed, nil
	}
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	installed, err := check(ctx, r.Binaries.Dir, r.Binaries.Major, r.User)
	if err != nil {
		return "", ctx.Err()
	}
	return installed.ServerVersion, nil
}

// loadedFiles describes the executable and the libraries that a server has loaded.
type loadedFiles struct {
	// path is the path of the executable. It ends in " (deleted)" if the file has been replaced or removed.
	path    string
	program fs.FileInfo
	// deletedLibraries are the names of the libraries that have been replaced or removed.
	deletedLibraries []string
}

// differsFrom reports whether the running executable differs from the one on disk. onDisk is nil if postgres is a
// wrapper script, in which case only the deletion of the executable can be detected.
func (l loadedFiles) differsFrom(onDisk fs.FileInfo) bool {
	path, deleted := strings.CutSuffix(l.path, deletedMark)
	if deleted {
		return true
	}
	return onDisk != nil && filepath.Base(path) == "postgres" && !os.SameFile(l.program, onDisk)
}

// isScript reports whether a file begins with "#!".
func isScript(as sysuser.User, path string) bool {
	start := make([]byte, 2)
	err := as.Do(func() error {
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close()
		_, err = io.ReadFull(file, start)
		return err
	})
	return err == nil && string(start) == "#!"
}

// loadedBy inspects a process with the privileges of its user. Root cannot inspect other users' processes without
// CAP_SYS_PTRACE, which it often lacks in a container.
func loadedBy(as sysuser.User, pid int) (loaded loadedFiles, err error) {
	process := "/proc/" + strconv.Itoa(pid)
	err = as.Do(func() (err error) {
		loaded.path, err = os.Readlink(process + "/exe")
		if err != nil {
			return err
		}
		loaded.program, err = os.Stat(process + "/exe")
		if err != nil {
			return err
		}
		loaded.deletedLibraries, err = deletedLibraries(pid)
		return err
	})
	return loaded, err
}

// deletedMark is the suffix that the kernel appends to the path of an unlinked file.
const deletedMark = " (deleted)"

var libraryName = regexp.MustCompile(`\.so(\.[0-9.]+)?$`)

// deletedLibraries returns the names of the libraries that a process has mapped and that were deleted since.
func deletedLibraries(pid int) (names []string, err error) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return nil, err
	}
	mappings, err := proc.ProcMaps()
	for _, m := range mappings {
		if path, deleted := strings.CutSuffix(m.Pathname, deletedMark); deleted && libraryName.MatchString(path) {
			names = append(names, filepath.Base(path))
		}
	}
	return names, err
}
