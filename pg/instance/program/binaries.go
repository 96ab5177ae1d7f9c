package program

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Binaries is one installation of PostgreSQL's server programs.
type Binaries struct {
	Dir string
	// Version is the full version, such as 15.18.
	Version string
	// ServerVersion is the version in the format of the server_version setting, such as "15.18 (Debian
	// 15.18-0+deb12u1)".
	ServerVersion string
	Major         int
}

// ErrNoBinaries is returned when no usable installation was found.
var ErrNoBinaries = errors.New("PostgreSQL's server binaries were not found")

// programs are the programs that ram requires of an installation. Every distribution ships them in its server package.
var programs = []string{"postgres", "initdb", "pg_basebackup", "pg_rewind", "pg_waldump"}

// Find locates PostgreSQL's server programs for a major version. It searches only binDir if that is set, and otherwise
// the directories that distributions use, followed by PATH. Binaries are executed as the given user, because a
// directory named in a spec is untrusted.
//
// If the search fails, the error wraps ErrNoBinaries, and lists the problem with each directory and the package to
// install.
func Find(binDir string, major int, as sysuser.User) (Binaries, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	var searched []string
	for _, dir := range searchPath(binDir, major) {
		found, err := check(ctx, dir, major, as)
		if err == nil {
			return found, nil
		}
		searched = append(searched, fmt.Sprintf("%s (%v)", dir, err))
	}
	return Binaries{}, fmt.Errorf("%w, version %d; searched %s; install them (apt-get install postgresql-%d, "+
		"or dnf install postgresql%d-server) or set bin_dir",
		ErrNoBinaries, major, strings.Join(searched, ", "), major, major)
}

func searchPath(binDir string, major int) []string {
	if binDir != "" {
		return []string{binDir}
	}
	n := strconv.Itoa(major)
	dirs := []string{
		"/usr/lib/postgresql/" + n + "/bin",
		"/usr/pgsql-" + n + "/bin",
		"/usr/local/pgsql/bin",
		"/opt/homebrew/opt/postgresql@" + n + "/bin",
		"/usr/local/opt/postgresql@" + n + "/bin",
	}
	if path, err := exec.LookPath("postgres"); err == nil {
		dirs = append(dirs, filepath.Dir(path))
	}
	return dirs
}

// check returns the installation in one directory.
func check(ctx context.Context, dir string, major int, as sysuser.User) (Binaries, error) {
	if err := (Binaries{Dir: dir}).CheckFiles(); err != nil {
		return Binaries{}, err
	}
	var out bytes.Buffer
	runner := Runner{Binaries: Binaries{Dir: dir}, User: as}
	if err := runner.Run(ctx, Command{Program: "postgres", Args: []string{"--version"}, Stdout: &out}); err != nil {
		return Binaries{}, err
	}
	version, err := pg.ParseVersion(out.String())
	if err != nil {
		return Binaries{}, err
	}
	if version.Major != major {
		return Binaries{}, fmt.Errorf("version %s", version)
	}
	_, full, _ := strings.Cut(strings.TrimSpace(out.String()), ") ")
	return Binaries{Dir: dir, Version: version.String(), ServerVersion: full, Major: major}, nil
}

// CheckFiles returns an error if one of the required programs is missing. It runs none of them.
func (b Binaries) CheckFiles() error {
	if _, err := os.Stat(b.Dir); err != nil {
		return errors.New("not there")
	}
	for _, name := range programs {
		info, err := os.Stat(b.Path(name))
		if err != nil || info.IsDir() || info.Mode()&0o111 == 0 {
			return fmt.Errorf("no %s", name)
		}
	}
	return nil
}

// Path returns the absolute path of the named program.
func (b Binaries) Path(program string) string { return filepath.Join(b.Dir, program) }

// IsServerProgram reports whether name is one of the programs that Find requires.
func IsServerProgram(name string) bool { return slices.Contains(programs, name) }
