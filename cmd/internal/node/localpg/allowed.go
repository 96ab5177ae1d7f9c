package localpg

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/sysuser"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/hostfile"
)

// refusals are the attributes of a server that this host does not allow.
type refusals struct{ user, programs, dataDir error }

func (r refusals) any() error {
	if err := errors.Join(r.user, r.programs, r.dataDir); err != nil {
		return notAllowedError{err}
	}
	return nil
}

// notAllowedError is returned for a server that this host does not allow. Nothing of it exists.
type notAllowedError struct{ error }

// hostPolicy checks a server against the host file.
type hostPolicy struct {
	environment
	allowed hostfile.Host
}

// usedFile names what this host has allowed last, so that it stays allowed when the disk with the data is lost. Only
// ramd can write it.
func (p *hostPolicy) usedFile() string { return filepath.Join(p.stateDir, "allowed.json") }

// used returns the programs, user and data directory that this host has allowed last.
func (p *hostPolicy) used() (server state.Server) {
	if text, err := os.ReadFile(p.usedFile()); err == nil {
		_ = json.Unmarshal(text, &server)
	}
	return server
}

func (p *hostPolicy) rememberUsed(server state.Server) {
	server = state.Server{BinDir: server.BinDir, User: server.User, DataDir: server.DataDir}
	if p.allowed.Unrestricted || p.used() == server {
		return
	}
	text, err := json.Marshal(server)
	if err == nil {
		err = renameio.WriteFile(p.usedFile(), append(text, '\n'), 0o600)
	}
	if err != nil {
		p.log.Warn().Err(err).Msg("could not save the allowed user and paths of PostgreSQL; if its disk is lost, they may have to be allowed again")
	}
}

// refusedOf returns what this host does not allow of a server. What PostgreSQL uses already stays allowed: the
// administrator has set it up before there was a file for this.
func (p *hostPolicy) refusedOf(server state.Server) (r refusals) {
	if p.allowed.Unrestricted {
		return r
	}
	path, err := datadir.Resolve(p.dataDirOf(server))
	if err != nil {
		return r // opening the server explains it
	}
	as, err := sysuser.LookUp(server.User)
	if err != nil {
		return r
	}
	before, owned := p.used(), isOwned(path, as.UID)
	r.user = p.allowed.CheckUser(server.User, server.User == before.User || owned && p.isOwn(as, path))
	if r.user == nil {
		r.programs = p.allowed.CheckPrograms(server.BinDir, as.UID, server.BinDir == before.BinDir || owned && ranFrom(as, path, server.BinDir))
		r.dataDir = p.allowed.CheckDataDir(path, server.DataDir == before.DataDir || owned)
	}
	return r
}

// isOwned reports whether a data directory belongs to a user already, or one beside it that a replacement has left, or the
// directory in which it would be made. Then root gives nothing away.
func isOwned(path string, uid uint32) bool {
	dirs, _ := filepath.Glob(escapeGlob(path) + ".ram-*")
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

func escapeGlob(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

// isOwn reports whether a directory has data of this node.
func (p *hostPolicy) isOwn(as sysuser.User, path string) bool {
	marker, marked, err := datadir.ReadMarker(as, path)
	return err == nil && marked && marker.Cluster == p.cluster && marker.Node == p.node
}

// ranFrom reports whether the server of a data directory was started last with the programs of a directory.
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
