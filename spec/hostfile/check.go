package hostfile

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/ramhq/ram/pg/base/secretfile"
	"github.com/ramhq/ram/spec"
)

// CheckUser returns an error if PostgreSQL may not run as the named system user. A user that is already inUse is
// allowed.
func (h Host) CheckUser(name string, inUse bool) error {
	isDefault := name == "" || name == defaultUser
	if h.Unrestricted || inUse || isDefault {
		return nil
	}
	return h.requireListed(name, "users", "is not an allowed system user for PostgreSQL on this host",
		func(a additions) []string { return a.Users })
}

// CheckBinDir returns an error if users other than root and PostgreSQL's user can replace the binaries in dir, unless
// the policy allows dir or it is already inUse. An empty dir means the distribution's default location.
func (h Host) CheckBinDir(dir string, user uint32, inUse bool) error {
	if h.Unrestricted || inUse || dir == "" {
		return nil
	}
	reason := ReplaceableReason(filepath.Join(dir, "postgres"), user)
	if reason == "" {
		return nil // including when there is no binary, which program.Find reports
	}
	return h.requireListed(dir, "bin_dirs", "is not an allowed location for binaries, because "+reason,
		func(a additions) []string { return a.BinDirs })
}

// ReplaceableReason describes how users other than root and user could replace the executable program. It returns "" if
// they cannot, or if the executable does not exist.
func ReplaceableReason(program string, user uint32) string {
	real, err := filepath.EvalSymlinks(program)
	if err != nil {
		return ""
	}
	// The first two paths are the same unless program is reached through a symbolic link.
	for _, name := range []string{filepath.Dir(program), filepath.Dir(real), real} {
		if reason := writableBy(name, user); reason != "" {
			return reason
		}
	}
	return ""
}

// writableBy describes how users other than root and user could modify name or a directory above it. It returns "" if
// they cannot, or if a path cannot be examined.
func writableBy(name string, user uint32) string {
	innermost := true // a sticky bit makes a writable parent safe, but not the initial path
	for {
		info, err := os.Lstat(name)
		if err != nil {
			return ""
		}
		if !ownedBy(info, 0, user) {
			return name + " belongs to another user"
		}
		// In a directory such as /tmp only the owner of a file can replace it.
		protectedBySticky := info.Mode()&os.ModeSticky != 0 && !innermost
		// The permission bits of a symbolic link have no effect.
		isLink := info.Mode()&os.ModeSymlink != 0
		othersMayWrite := info.Mode()&0o022 != 0
		if othersMayWrite && !isLink && !protectedBySticky {
			return "other users can write to " + name
		}
		if name == filepath.Dir(name) {
			return ""
		}
		name = filepath.Dir(name)
		innermost = false
	}
}

// CheckDataDir returns an error if root may not create dir as a data directory owned by PostgreSQL's user. The path
// must not contain symbolic links. If inUse is set, this user already has a directory there, which is allowed.
func (h Host) CheckDataDir(dir string, inUse bool) error {
	if h.Unrestricted || inUse || isBelow(dir, append([]string{h.StateDir}, defaultDataDirs...)) {
		return nil
	}
	return h.requireListed(dir, "data_dirs", "is not an allowed location for a data directory",
		func(a additions) []string { return a.DataDirs })
}

// CheckRepository returns an error if the policy does not allow the location or the key file of a new backup
// repository.
func (h Host) CheckRepository(r spec.Repository) error {
	if r.Encryption != nil {
		if err := h.CheckKeyFile(r.Encryption.KeyFile); err != nil {
			return err
		}
	}
	location, err := url.Parse(r.URL)
	// The policy restricts only local directories, and validation rejects a malformed URL.
	if err != nil || location.Scheme != "file" {
		return nil
	}
	real, err := resolve(filepath.Clean(location.Path))
	if err != nil {
		return err
	}
	if h.Unrestricted || isBelow(real, append([]string{h.StateDir}, defaultBackupDirs...)) {
		return nil
	}
	return h.requireListed(real, "backup_dirs", "is not an allowed location for a backup repository",
		func(a additions) []string { return a.BackupDirs })
}

// CheckRegular returns an error if a key file exists but is unsafe to read: it is not a regular file, or exceeds 1 MB.
func CheckRegular(name string) error {
	if info, err := os.Stat(name); err == nil && (!info.Mode().IsRegular() || info.Size() > maxFileBytes) {
		return fmt.Errorf("%s is not a key file: specify one created by ramctrl backup keygen", name)
	}
	return nil
}

// CheckKeyFile returns an error if the policy does not allow ramd to read a secret file that a spec refers to.
func (h Host) CheckKeyFile(name string) error {
	real, err := resolve(name)
	if err != nil {
		return err
	}
	if h.Unrestricted || isBelow(real, append([]string{h.StateDir}, defaultKeyFiles...)) {
		return nil
	}
	return h.requireListed(real, "key_files", "is not an allowed location for key files",
		func(a additions) []string { return a.KeyFiles })
}

// ReadKeyFile returns the content of a secret file that a spec refers to. It returns an error if CheckKeyFile or
// CheckContent does, or if users other than the owner can read the file.
func (h Host) ReadKeyFile(name string) ([]byte, error) { return h.readFile(name, secretfile.Read) }

// ReadPublicFile is like ReadKeyFile for a file that others may read, such as a CA certificate.
func (h Host) ReadPublicFile(name string) ([]byte, error) {
	return h.readFile(name, secretfile.ReadShared)
}

func (h Host) readFile(name string, read func(string) ([]byte, error)) ([]byte, error) {
	if err := h.CheckKeyFile(name); err != nil {
		return nil, err
	}
	content, err := read(name)
	if err != nil {
		return nil, fmt.Errorf("%s cannot be used: %w", name, err)
	}
	if err := h.CheckContent(name, content); err != nil {
		return nil, err
	}
	return content, nil
}

// ReadToken returns the token in a file, which ramd sends to a server chosen by the spec. To prevent a spec from
// exfiltrating other secrets, the file's name must contain "token" and must not be admin.token.
func (h Host) ReadToken(name string) (string, error) {
	real, err := resolve(name)
	if err != nil {
		return "", err
	}
	if base := strings.ToLower(filepath.Base(real)); !strings.Contains(base, "token") || base == "admin.token" {
		return "", fmt.Errorf(`%s cannot be sent to a server: the name of a token_file must contain "token", and must not be admin.token`, real)
	}
	content, err := h.ReadKeyFile(real)
	if err != nil {
		return "", err
	}
	words := strings.Fields(string(content))
	if len(words) != 1 {
		return "", fmt.Errorf("%s must contain a token and nothing else", name)
	}
	return words[0], nil
}

// CheckCommand returns an error if the policy does not allow a spec to run an executable as PostgreSQL's user.
// Unrestricted does not apply to a witness. On a data node, the spec's author can already run code as that user through
// PostgreSQL; on a witness, a command is the only way for a spec to run code.
func (h Host) CheckCommand(program string, witness bool) error {
	if h.Unrestricted && !witness {
		return nil
	}
	return h.requireListed(program, "commands",
		"is not an allowed command on this host", func(a additions) []string { return a.Commands })
}

// resolve evaluates the symbolic links in the part of a path that exists.
func resolve(name string) (string, error) {
	real, err := filepath.EvalSymlinks(name)
	if !os.IsNotExist(err) || name == filepath.Dir(name) {
		return real, err
	}
	parent, err := resolve(filepath.Dir(name))
	return filepath.Join(parent, filepath.Base(name)), err
}
