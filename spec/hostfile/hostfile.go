// Package hostfile enforces the host policy: the executables, system users, directories and key files that a spec may
// use on this host. The host's administrator sets the policy, because ramd runs as root and the authors of a spec may
// not have root access.
package hostfile

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/hashicorp/hcl/v2/hclsimple"
)

// DefaultPath is the default location of the policy file.
const DefaultPath = "/etc/ram/host.hcl"

// Host is the policy of one host.
type Host struct {
	// Path is the policy file. It is read on each check, so changes need no restart.
	Path string
	// StateDir is ramd's own directory. Everything below it is allowed.
	StateDir string
	// Unrestricted allows everything except commands on a witness. It is set if ramd does not run as root, and
	// therefore has no privileges beyond those of its user.
	Unrestricted bool
	// HasClusterSecret reports whether a text contains one of this cluster's tokens, passwords or keys. It is nil until
	// ramd has loaded the cluster state.
	HasClusterSecret func(text string) bool
}

// New returns the policy of this host. An empty file means DefaultPath.
func New(file, stateDir string) Host {
	return Host{Path: cmp.Or(file, DefaultPath), StateDir: stateDir, Unrestricted: os.Geteuid() != 0}
}

// additions are the attributes of the policy file, which extend the defaults. A directory includes everything below it,
// and * matches any name.
type additions struct {
	BinDirs    []string `hcl:"bin_dirs,optional"`
	Users      []string `hcl:"users,optional"`
	DataDirs   []string `hcl:"data_dirs,optional"`
	BackupDirs []string `hcl:"backup_dirs,optional"`
	KeyFiles   []string `hcl:"key_files,optional"`
	Commands   []string `hcl:"commands,optional"`
}

// AllowAll is the text of a policy file that allows everything, for development clusters.
const AllowAll = `bin_dirs    = ["/"]
users       = ["*"]
data_dirs   = ["/"]
backup_dirs = ["/"]
key_files   = ["/"]
commands    = ["/"]
`

// Locations allowed by default. They contain nothing that root executes or trusts.
var (
	defaultDataDirs   = []string{"/var/lib/postgresql", "/var/lib/pgsql", "/var/lib/ram", "/srv", "/mnt", "/media", "/data"}
	defaultBackupDirs = append([]string{"/var/backups", "/backup", "/backups"}, defaultDataDirs...)
	defaultKeyFiles   = []string{"/etc/ram", "/etc/postgresql", "/run/secrets", "/var/lib/ram"}
)

const defaultUser = "postgres"

// maxFileBytes limits the size of the policy file and of key files.
const maxFileBytes = 1 << 20

// read parses the policy file. A missing file adds nothing to the defaults.
func (h Host) read() (a additions, err error) {
	f, err := os.Open(h.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return a, nil
	}
	if err != nil {
		return a, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return a, err
	}
	if !info.Mode().IsRegular() || !ownedBy(info, 0) || info.Mode()&0o022 != 0 {
		return a, fmt.Errorf("%s must be a regular file owned by root and writable only by root (chown root, chmod 0644)", h.Path)
	}
	text, err := io.ReadAll(io.LimitReader(f, maxFileBytes))
	if err != nil {
		return a, err
	}
	name := h.Path // hclsimple selects the syntax by the extension
	if filepath.Ext(name) != ".hcl" {
		name += ".hcl"
	}
	if err := hclsimple.Decode(name, text, nil, &a); err != nil {
		return a, err
	}
	for _, p := range slices.Concat(a.BinDirs, a.DataDirs, a.BackupDirs, a.KeyFiles, a.Commands) {
		if !path.IsAbs(p) {
			return a, fmt.Errorf("%s: %q is not an absolute path", h.Path, p)
		}
	}
	return a, nil
}

// requireListed returns nil if the policy file allows value, and otherwise an error that includes the line to add.
func (h Host) requireListed(value, attribute, reason string, listed func(additions) []string) error {
	a, err := h.read()
	if err != nil {
		return fmt.Errorf("%s %s, and the file that could allow it cannot be used: %w", value, reason, err)
	}
	if slices.ContainsFunc(listed(a), func(pattern string) bool { return covers(pattern, value) }) {
		return nil
	}
	line := slices.Concat(listed(a), []string{value})
	return fmt.Errorf("%s %s. To allow it, the host's administrator must write %s = %s into %s", value, reason,
		attribute, quoted(line), h.Path)
}

func quoted(list []string) string {
	for i := range list {
		list[i] = fmt.Sprintf("%q", list[i])
	}
	return "[" + strings.Join(list, ", ") + "]"
}

// covers reports whether pattern matches name or one of its parent directories.
func covers(pattern, name string) bool {
	pattern = path.Clean(pattern)
	for above := path.Clean(name); ; above = path.Dir(above) {
		if match, err := path.Match(pattern, above); match && err == nil {
			return true
		}
		if above == path.Dir(above) {
			return false
		}
	}
}

func isBelow(name string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return covers(dir, name) })
}

func ownedBy(info fs.FileInfo, users ...uint32) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && slices.Contains(users, stat.Uid)
}
