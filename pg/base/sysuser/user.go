// Package sysuser looks up the system user that PostgreSQL runs as, and accesses files with that user's privileges.
//
// An SQL superuser can act as this system user, and must not be able to become root through ramd. ramd often runs as
// root and works in the user's directories, where a symbolic link could redirect it anywhere. The methods of User that
// take a path therefore use root's privileges only in directories that the user cannot modify. Packages that work in
// PostgreSQL's directories use these methods instead of package os; a test enforces this.
package sysuser

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
)

// User is the system user that PostgreSQL runs as.
type User struct {
	Name   string   `json:"name"`
	UID    uint32   `json:"uid"`
	GID    uint32   `json:"gid"`
	Groups []uint32 `json:"groups,omitempty"`
	// Other is set if this is not the user that ramd runs as, which implies that ramd is root.
	Other bool `json:"other,omitempty"`
	// neverRoot is set by WithoutRoot.
	neverRoot bool
}

// defaultUser is the system user that distributions create for PostgreSQL.
const defaultUser = "postgres"

// LookUp finds the system user for PostgreSQL; an empty name means "postgres". If ramd is not root it cannot change
// users, so name is ignored and PostgreSQL runs as ramd's own user. It returns an error if the user does not exist or
// is root.
func LookUp(name string) (User, error) {
	uid := os.Geteuid()
	if uid != 0 {
		own, err := user.LookupId(strconv.Itoa(uid))
		if err != nil { // a container may run under a UID without a name
			return User{Name: strconv.Itoa(uid), UID: uint32(uid), GID: uint32(os.Getegid())}, nil
		}
		return User{Name: own.Username, UID: uint32(uid), GID: uint32(os.Getegid())}, nil
	}
	name = cmp.Or(name, defaultUser)
	found, err := user.Lookup(name)
	if err != nil {
		return User{}, fmt.Errorf("system user %q for PostgreSQL does not exist; "+
			"create it (useradd --system %s) or name another in postgres.user", name, name)
	}
	u := User{Name: name, Other: true}
	u.UID, err = number(found.Uid)
	if err != nil {
		return User{}, err
	}
	u.GID, err = number(found.Gid)
	if err != nil {
		return User{}, err
	}
	if u.UID == 0 {
		return User{}, fmt.Errorf("PostgreSQL refuses to run as root; name an ordinary system user in postgres.user, "+
			"such as %q", defaultUser)
	}
	ids, err := found.GroupIds()
	if err != nil {
		return User{}, fmt.Errorf("groups of system user %q: %w", name, err)
	}
	for _, id := range ids {
		if group, err := number(id); err == nil {
			u.Groups = append(u.Groups, group)
		}
	}
	return u, nil
}

// PeerAuthUsers returns the names of ramd's user and of PostgreSQL's user. Both have full control over the server
// anyway, so they may log in as superuser without a password. It returns nil if one of them has no name, because
// PostgreSQL could not identify it.
func (u User) PeerAuthUsers() []string {
	var names []string
	for _, uid := range []uint32{uint32(os.Geteuid()), u.UID} {
		known, err := user.LookupId(strconv.FormatUint(uint64(uid), 10))
		if err != nil {
			return nil
		}
		names = append(names, known.Username)
	}
	return slices.Compact(names)
}

func number(id string) (uint32, error) {
	n, err := strconv.ParseUint(id, 10, 32)
	return uint32(n), err
}

// Credential returns the credential for running a child process as this user, or nil if ramd already runs as this user.
func (u User) Credential() *syscall.Credential {
	if !u.Other {
		return nil
	}
	return &syscall.Credential{Uid: u.UID, Gid: u.GID, Groups: u.Groups}
}

// chown makes the user the owner of an open file or directory.
func (u User) chown(f *os.File) error {
	if !u.Other {
		return nil
	}
	return f.Chown(int(u.UID), int(u.GID))
}

// CheckTraversal returns an error if the user cannot enter a directory, or any directory above it.
func (u User) CheckTraversal(path string) error {
	if !u.Other {
		return nil
	}
	for dir := path; ; dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if err != nil {
			return err
		}
		if !u.mayEnter(info) {
			return fmt.Errorf("system user %s cannot enter %s (%s), which is a parent of %s; "+
				"allow it (chmod o+x %s) or choose another location",
				u.Name, dir, info.Mode(), path, dir)
		}
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
}

func (u User) mayEnter(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return true
	}
	switch {
	case stat.Uid == u.UID:
		return info.Mode()&0o100 != 0
	case stat.Gid == u.GID || slices.Contains(u.Groups, stat.Gid):
		return info.Mode()&0o010 != 0
	}
	return info.Mode()&0o001 != 0
}

// GrantTraversal gives the user's group search permission on a directory owned by ramd, unless the user can already
// enter it.
func (u User) GrantTraversal(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	info, err := dir.Stat()
	if err != nil || u.mayEnter(info) {
		return err
	}
	if err := dir.Chown(-1, int(u.GID)); err != nil {
		return err
	}
	// The directory's group changes, and the new group gets only search permission.
	return dir.Chmod(info.Mode().Perm()&^0o070 | 0o010)
}
