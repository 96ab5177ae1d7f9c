package localpg

import (
	"cmp"
	"context"
	"os"
	"path/filepath"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// environment is the immutable configuration that the parts of a Manager share. Its methods derive paths and
// connection parameters.
type environment struct {
	cluster, node string
	stateDir      string // ramd's own directory
	guardCommand  []string
	log           zerolog.Logger
	warnings      *logs.Warnings
	repositories  repositories.Set
	resolver      *transport.Resolver
	lifetime      context.Context // for background work; canceled by Manager.Close
}

// dataDirOf returns the data directory of a server. By default it is inside ramd's own directory.
func (env *environment) dataDirOf(server state.Server) string {
	return cmp.Or(server.DataDir, filepath.Join(env.stateDir, "postgres"))
}

// runDir is the directory for sockets. Only ramd and PostgreSQL's user may enter it.
func (env *environment) runDir() string { return filepath.Join(env.stateDir, "run") }

// executable returns the path of this ramd, which PostgreSQL calls in its archive_command and
// restore_command.
func (env *environment) executable() string {
	if len(env.guardCommand) > 0 {
		return env.guardCommand[0]
	}
	path, err := os.Executable()
	if err != nil {
		return "ramd" // resolved through PATH
	}
	return path
}

func (env *environment) caFile() string {
	return filepath.Join(env.stateDir, transport.CABundleFile)
}

// fixedConfigPaths returns the part of configPaths that does not depend on the state of the server.
func (env *environment) fixedConfigPaths(inst *instance.Instance) pgconf.HostValues {
	socket := filepath.Join(env.runDir(), walSocket)
	return pgconf.HostValues{
		SocketDir:      inst.SocketDir(),
		Passfile:       inst.PasswordFile(),
		Certificate:    inst.CertificateFile(),
		CAFile:         env.caFile(),
		Addresses:      env.resolver.Known(),
		RequireSCRAM:   inst.RequiresSCRAM(),
		PeerAuthUsers:  inst.PeerAuthUsers(),
		ArchiveCommand: wal.ArchiveCommand(env.executable(), socket, filepath.Join(env.runDir(), archivedMarkers)),
		RestoreCommand: wal.RestoreCommand(env.executable(), socket, filepath.Join(env.runDir(), restoreSwitch)),
	}
}

// initialConfig returns the configuration for a new data directory.
func (env *environment) initialConfig(inst *instance.Instance, a state.Assignment) pg.ConfigFiles {
	return pgconf.FilesFor(a, env.fixedConfigPaths(inst))
}

// upstreamConninfo returns the parameters with which a role connects from a standby to its upstream.
func (env *environment) upstreamConninfo(a state.Assignment, role string) pg.Conninfo {
	return pgconf.UpstreamConninfo(a, role, env.caFile(), env.resolver.Known())
}

// primaryConninfo returns the parameters with which a standby's ramd connects to the primary as superuser.
func (env *environment) primaryConninfo(a state.Assignment) pg.Conninfo {
	c := env.upstreamConninfo(a, pg.OwnSuperuser)
	c["application_name"], c["connect_timeout"] = "ramd", "5"
	return c
}
