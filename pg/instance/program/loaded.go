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
)

// Comparison compares what a running server has loaded with what is installed. The zero Comparison has not looked yet.
type Comparison struct {
	// found is the latest result, of the postmaster pid; nil if it is not known. It is never changed, only replaced.
	found    *pg.Programs
	pid      int
	compared time.Time
	// installed is the postgres on disk whose version is found.Installed; nil if that is a script, which may run another version
	// without a change of its own.
	installed fs.FileInfo
}

// Of returns the latest result for a postmaster; nil if it is not known.
func (c *Comparison) Of(pid int) *pg.Programs {
	if pid != c.pid {
		return nil
	}
	return c.found
}

const (
	// compareUrgentEvery is the time between two looks at the files of a server that may be about to be promoted.
	compareUrgentEvery = time.Minute
	// versionTimeout is how long a program may take to print its version. Whoever probes the server waits for that.
	versionTimeout = 500 * time.Millisecond
)

// IsLongAgo reports whether it is time to look again even at a server that may be about to be promoted: a standby whose replication
// was stopped looks like that for as long as it runs. pid is the postmaster. One that was not looked at yet is always due, because
// a minor upgrade goes on only when the restarted standby is known to run the new version.
func (c *Comparison) IsLongAgo(pid int) bool {
	return pid != c.pid || time.Since(c.compared) >= compareUrgentEvery
}

// Refresh looks again if that is due. pid is the postmaster, and running its version as in the setting server_version. The runner
// is the one with which the server was started.
func (c *Comparison) Refresh(ctx context.Context, r Runner, pid int, running string) {
	if pid == c.pid && time.Since(c.compared) < pg.CompareProgramsEvery {
		return
	}
	c.pid, c.compared = pid, time.Now()
	loaded, err := loadedBy(r.User, pid)
	if err != nil {
		c.found = nil
		return
	}
	found := &pg.Programs{Running: running, Installed: running, Replaced: loaded.deletedLibraries}
	path := r.Binaries.Path("postgres")
	onDisk, err := os.Stat(path)
	if err == nil && isScript(r.User, path) {
		onDisk = nil
	}
	if err != nil || loaded.isOther(onDisk) {
		found.Replaced = append(found.Replaced, "postgres")
		if found.Installed, err = c.versionOf(ctx, r, onDisk); err != nil {
			c.found = nil
			return
		}
	}
	slices.Sort(found.Replaced)
	found.Replaced = slices.Compact(found.Replaced)
	c.found, c.installed = found, onDisk
}

// versionOf returns the version of the installed programs; empty if they are not complete. It runs one of them only if they were
// replaced since the last look. The error is that of a context that has ended.
func (c *Comparison) versionOf(ctx context.Context, r Runner, onDisk fs.FileInfo) (string, error) {
	same := c.installed != nil && onDisk != nil && os.SameFile(c.installed, onDisk) && c.installed.ModTime().Equal(onDisk.ModTime())
	if same && c.found != nil && c.found.Installed != "" {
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

// loadedFiles are the files with code that a server has loaded.
type loadedFiles struct {
	// path is that of its program. It ends in " (deleted)" if it has led to another file, or to none, since.
	path    string
	program fs.FileInfo
	// deletedLibraries are the names of those whose path has led to another file, or to none, since.
	deletedLibraries []string
}

// isOther reports whether the file of the program is another than the one on disk. If a script starts the program, only the
// program itself tells; onDisk is nil if that is known.
func (l loadedFiles) isOther(onDisk fs.FileInfo) bool {
	path, deleted := strings.CutSuffix(l.path, deletedMark)
	return deleted || onDisk != nil && filepath.Base(path) == "postgres" && !os.SameFile(l.program, onDisk)
}

// isScript reports whether a file is run by an interpreter that its first line names.
func isScript(as User, path string) bool {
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

// loadedBy looks into a process with the rights of its user: a root without the capability CAP_SYS_PTRACE, as in a container, may
// not look into processes of others.
func loadedBy(as User, pid int) (loaded loadedFiles, err error) {
	process := "/proc/" + strconv.Itoa(pid)
	err = as.Do(func() (err error) {
		if loaded.path, err = os.Readlink(process + "/exe"); err != nil {
			return err
		}
		if loaded.program, err = os.Stat(process + "/exe"); err != nil {
			return err
		}
		loaded.deletedLibraries, err = deletedLibraries(pid)
		return err
	})
	return loaded, err
}

// deletedMark is what the kernel adds to the path of a file that has no name any more.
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
