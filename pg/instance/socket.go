package instance

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
)

// DefaultSocketDirs returns the default of unix_socket_directories, in which the clients of the same installation look for
// the socket. It depends on the build, so DefaultSocketDirs runs postgres, and returns an error if that fails.
func (in *installation) DefaultSocketDirs(ctx context.Context) ([]string, error) {
	var value strings.Builder
	err := in.dir.Run(ctx, program.Command{
		Program: "postgres", Stdout: &value,
		Args: []string{"-C", "unix_socket_directories", "-c", "config_file=/dev/null", "-D", "/"},
	})
	if err != nil {
		return nil, err
	}
	return pg.SplitList(strings.TrimSpace(value.String())), nil
}

// CanCreateSocket reports whether the stopped server could create its Unix socket in dir: it may write there, and no
// other server with the same port holds the socket's lock file.
func (in *installation) CanCreateSocket(dir string) bool {
	if len(in.UnusableSocketDirs([]string{dir})) > 0 {
		return false
	}
	path := filepath.Join(dir, ".s.PGSQL."+strconv.Itoa(in.cfg.Port)+".lock")
	info, err := in.dir.User.Lstat(path)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	// In a directory such as /tmp, any user can create a file that PostgreSQL cannot replace.
	if stat, ok := info.Sys().(*syscall.Stat_t); !ok || stat.Uid != in.dir.User.UID || !info.Mode().IsRegular() {
		return false
	}
	text, _, err := in.dir.User.ReadFile(path)
	if err != nil {
		return false
	}
	lock, err := pg.ParsePostmasterPID(string(text))
	if err != nil || lock.DataDir == in.cfg.DataDir {
		return true // the guard removes a damaged file, and one that this server has left
	}
	// PostgreSQL replaces the file of a process that has exited.
	return errors.Is(syscall.Kill(lock.PID, 0), syscall.ESRCH)
}
