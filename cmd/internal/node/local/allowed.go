package local

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/hostfile"
)

// PolicyErrors holds an error for each attribute of a server that this host does not allow.
type PolicyErrors struct{ User, Programs, DataDir error }

// Err returns a NotAllowedError, or nil if the host allows all attributes.
func (r PolicyErrors) Err() error {
	if err := errors.Join(r.User, r.Programs, r.DataDir); err != nil {
		return NotAllowedError{err}
	}
	return nil
}

// NotAllowedError is returned for a server that this host does not allow. No part of that server has been created.
type NotAllowedError struct{ error }

// Policy checks a server against the host file.
type Policy struct {
	env  Environment
	Host hostfile.Host
}

// NewPolicy returns the policy that a host file defines.
func NewPolicy(env Environment, host hostfile.Host) *Policy {
	return &Policy{env: env, Host: host}
}

// usedFile returns the path of the file that records the most recently allowed server. That server stays allowed even
// if the data disk is lost. Only ramd can write the file.
func (p *Policy) usedFile() string { return filepath.Join(p.env.StateDir, "allowed.json") }

// used returns the most recently allowed binaries, user and data directory. An unreadable file allows nothing, and is
// a warning until rememberUsed replaces it.
func (p *Policy) used() (server state.Server) {
	err := statedir.ReadJSON(p.usedFile(), &server)
	if err != nil {
		server = state.Server{}
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	p.env.Warnings.Update(p.env.Log, err, "could not read the user and paths of PostgreSQL that were allowed before",
		"allow them in the host file if they are rejected")
	return server
}

func (p *Policy) rememberUsed(server state.Server) {
	server = state.Server{BinDir: server.BinDir, User: server.User, DataDir: server.DataDir}
	if p.Host.Unrestricted || p.used() == server {
		return
	}
	if err := statedir.WriteJSON(p.usedFile(), server); err != nil {
		p.env.Log.Warn().Err(err).
			Msg("could not save the allowed user and paths of PostgreSQL; if its disk is lost, " +
				"they may have to be allowed again")
	}
}

// Check checks server against the host's policy. Attributes that PostgreSQL already uses stay allowed, because the
// administrator set them up before the host file existed.
func (p *Policy) Check(server state.Server) (r PolicyErrors) {
	if p.Host.Unrestricted {
		return r
	}
	path, err := datadir.Resolve(p.env.DataDirOf(server))
	if err != nil {
		return r // opening the server reports the error
	}
	as, err := sysuser.LookUp(server.User)
	if err != nil {
		return r
	}
	// The last argument of each check is whether the attribute is already in use.
	before, owned := p.used(), isOwned(path, as.UID)
	r.User = p.Host.CheckUser(server.User, server.User == before.User || owned && p.isOwn(as, path))
	if r.User == nil {
		r.Programs = p.Host.CheckBinDir(server.BinDir, as.UID,
			server.BinDir == before.BinDir || owned && ranFrom(as, path, server.BinDir))
		r.DataDir = p.Host.CheckDataDir(path, server.DataDir == before.DataDir || owned)
	}
	return r
}

// isOwned reports whether uid already owns the data directory or a sibling left by a replacement. If the data directory
// does not exist, its nearest existing parent counts instead. If uid owns one of these, root grants the user no new
// access.
func isOwned(path string, uid uint32) bool {
	dirs, _ := filepath.Glob(EscapeGlob(path) + ".ram-*")
	for dirs = append(dirs, path); ; path = filepath.Dir(path) {
		if _, err := os.Lstat(path); err == nil || path == filepath.Dir(path) {
			break
		}
	}
	return slices.ContainsFunc(append(dirs, path), func(dir string) bool {
		info, err := os.Lstat(dir)
		if err != nil || !info.IsDir() {
			return false
		}
		stat, ok := info.Sys().(*syscall.Stat_t)
		return ok && stat.Uid == uid
	})
}

// EscapeGlob returns a pattern for filepath.Glob that matches only path.
func EscapeGlob(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

// isOwn reports whether a directory contains this node's data.
func (p *Policy) isOwn(as sysuser.User, path string) bool {
	marker, marked, err := datadir.ReadMarker(as, path)
	if err != nil || !marked {
		return false
	}
	return marker.Cluster == p.env.Cluster && marker.Node == p.env.Node
}

// ranFrom reports whether the server in path was last started with the binaries in binDir.
func ranFrom(as sysuser.User, path, binDir string) bool {
	text, exists, err := as.ReadFile(filepath.Join(path, "postmaster.opts"))
	if err != nil || !exists {
		return false
	}
	started, _, _ := strings.Cut(string(text), ` "`)
	last, err := os.Stat(started)
	if err != nil {
		return false
	}
	now, err := os.Stat(filepath.Join(binDir, "postgres"))
	return err == nil && os.SameFile(last, now)
}
