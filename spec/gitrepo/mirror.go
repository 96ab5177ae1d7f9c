package gitrepo

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// nobody is the user and group ID under which git runs if this process is root. PostgreSQL's user is unsuitable,
// because SQL superusers can run commands as that user, and they must neither read the credentials nor alter the
// repository.
const nobody = 65534

// Mirror is a private bare repository with the complete history of the commits that were fetched. It is a cache that
// may be deleted between uses. Fetch must not run concurrently with other methods.
type Mirror struct {
	Repo
	// tmp holds the files of running commands. Only the user of this process can write to it.
	tmp string
}

// OpenMirror opens the mirror in dir, which is created if necessary, and removes temporary files of earlier processes.
//
// If this process is root, git runs as user 65534 with the group of dir's parent as a supplementary group. That group
// gets permission to traverse the parent; the directories above it must be traversable already.
func OpenMirror(dir string) (*Mirror, error) {
	repo, err := ReadMirror(dir)
	if err != nil {
		return nil, err
	}
	m := &Mirror{Repo: *repo, tmp: filepath.Join(filepath.Dir(repo.dir), "tmp")}
	if err := sysuser.RemoveAll(m.tmp); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(m.tmp, 0o711); err != nil {
		return nil, err
	}
	return m, errors.Join(os.Chmod(dir, 0o711), os.Chmod(m.tmp, 0o711)) // regardless of the umask
}

// ReadMirror opens the mirror in dir for reading only. It may be used during a Fetch; a command then fails if the
// mirror is being replaced.
func ReadMirror(dir string) (*Repo, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	r := &Repo{dir: filepath.Join(dir, "repository.git")}
	r.env = []string{
		"LC_ALL=C", "HOME=/nonexistent", "GIT_DIR=" + r.dir, "GIT_CONFIG_NOSYSTEM=1", "GIT_TERMINAL_PROMPT=0",
		"GIT_ALLOW_PROTOCOL=ssh:https:file", "GIT_NO_REPLACE_OBJECTS=1", "GIT_NO_LAZY_FETCH=1", "GIT_ALLOC_LIMIT=512m",
	}
	for _, name := range []string{"PATH", "HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"} {
		if value, ok := os.LookupEnv(name); ok {
			r.env = append(r.env, name+"="+value)
		}
	}
	if os.Geteuid() == 0 {
		r.user, err = unprivileged(filepath.Dir(dir))
	}
	return r, err
}

// unprivileged returns the identity of git for a mirror in the directory parent, and makes parent traversable for it.
// Unless all users can traverse parent, git does so through its group. Git must not join root's group, so such a
// directory is given to the group nobody instead, with no other permission than traversal.
func unprivileged(parent string) (*syscall.Credential, error) {
	user := &syscall.Credential{Uid: nobody, Gid: nobody}
	info, err := os.Stat(parent)
	if err != nil || info.Mode()&0o001 != 0 {
		return user, err
	}
	if gid := info.Sys().(*syscall.Stat_t).Gid; gid != 0 {
		user.Groups = []uint32{gid}
		if info.Mode()&0o010 != 0 {
			return user, nil
		}
		return user, os.Chmod(parent, info.Mode()|0o010)
	}
	if err := os.Chown(parent, -1, nobody); err != nil {
		return nil, err
	}
	return user, os.Chmod(parent, info.Mode()&^0o070|0o010)
}

// TempDir creates a directory that only the user of this process can enter, for example for Export. The caller removes
// it; otherwise the next OpenMirror does.
func (m *Mirror) TempDir() (string, error) { return os.MkdirTemp(m.tmp, "") }

// chown changes the owner of a file to the user that runs git.
func (m *Mirror) chown(path string) error {
	if m.user == nil {
		return nil
	}
	return os.Lchown(path, int(m.user.Uid), int(m.user.Gid))
}

// emptyDir is the name of an empty directory in each home directory.
const emptyDir = "empty"

// home creates a home directory with the given files for one command. Only the user that runs git can read it.
func (m *Mirror) home(files map[string][]byte) (dir string, err error) {
	if dir, err = m.TempDir(); err != nil {
		return "", err
	}
	empty := filepath.Join(dir, emptyDir)
	err = errors.Join(os.Mkdir(empty, 0o700), m.chown(empty))
	for name, content := range files {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.WriteFile(path, content, 0o600), m.chown(path))
	}
	// The directory changes its owner last, so that root never writes to a directory of another user.
	if err = errors.Join(err, m.chown(dir)); err != nil {
		return "", errors.Join(err, sysuser.RemoveAll(dir))
	}
	return dir, nil
}

// with returns the repository with additional environment variables.
func (r Repo) with(env ...string) *Repo {
	r.env = slices.Concat(r.env, env)
	return &r
}

// create replaces the repository with an empty one. The object format is "sha1" or "sha256".
func (m *Mirror) create(ctx context.Context, objectFormat string) error {
	if err := sysuser.RemoveAll(m.dir); err != nil {
		return err
	}
	if err := errors.Join(os.Mkdir(m.dir, 0o700), m.chown(m.dir)); err != nil {
		return err
	}
	_, err := m.git(ctx, "init", "--quiet", "--bare", "--template=", "--object-format="+objectFormat)
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("git runs as user %d, which cannot reach %s; make the directories above it traversable (chmod o+x): %w",
			nobody, m.dir, err)
	}
	return err
}

// scan returns the size of the repository in bytes, and whether it contains lock files or temporary files of a git
// process that was killed.
func (m *Mirror) scan() (size int64, interrupted bool) {
	_ = filepath.WalkDir(m.dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil // a running git has renamed the file
		}
		if info, err := entry.Info(); err == nil {
			size += info.Size()
		}
		interrupted = interrupted || strings.HasSuffix(entry.Name(), ".lock") || strings.HasPrefix(entry.Name(), "tmp_")
		return nil
	})
	return size, interrupted
}
