package local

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
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// Names in RunDir.
const (
	WALSocket       = "wal.sock"  // socket of the WAL service
	RestoreSwitch   = "wal.shut"  // exists while restore_command is disabled
	ArchivedMarkers = "wal-ahead" // directory with a marker for each segment archived ahead of archive_command
)

// Environment is the immutable configuration that the parts of a node share. Each part holds a copy. Its methods derive
// paths and connection parameters.
type Environment struct {
	Cluster, Node string
	StateDir      string // ramd's own directory
	GuardCommand  []string
	Log           zerolog.Logger
	Warnings      *logs.Warnings
	Repositories  repositories.Set
	RecordChanged func() <-chan struct{} // its channel is closed when Record changes; may be nil
	CatchUp       *CatchUp
	Resolver      *transport.Resolver
	Lifetime      context.Context // for background work; canceled by localpg.Manager.Close
}

// Record returns this node's copy of the cluster state, which must not be modified.
func (env *Environment) Record() *state.Record { return env.Repositories.Record() }

// Workers returns spec.Node.Workers of this node in the current spec, or else the default of this host. It is at least 1.
func (env *Environment) Workers() int {
	c := env.Record().Spec
	if c == nil {
		return backup.DefaultWorkers()
	}
	node, _ := c.Node(env.Node)
	return cmp.Or(node.Workers, backup.DefaultWorkers())
}

// DataDirOf returns the data directory of a server. By default it is inside ramd's own directory.
func (env *Environment) DataDirOf(server state.Server) string {
	return cmp.Or(server.DataDir, filepath.Join(env.StateDir, "postgres"))
}

// RunDir is the directory for sockets. Only ramd and PostgreSQL's user may enter it.
func (env *Environment) RunDir() string { return filepath.Join(env.StateDir, "run") }

// Executable returns the path of this ramd, which PostgreSQL calls in its archive_command and
// restore_command.
func (env *Environment) Executable() string {
	if len(env.GuardCommand) > 0 {
		return env.GuardCommand[0]
	}
	path, err := os.Executable()
	if err != nil {
		return "ramd" // resolved through PATH
	}
	return path
}

// CAFile returns the path of the file with the certificates of the cluster's CAs.
func (env *Environment) CAFile() string {
	return filepath.Join(env.StateDir, transport.CABundleFile)
}

// FixedConfigPaths returns the host-specific parts of the configuration that do not depend on the state of the server.
func (env *Environment) FixedConfigPaths(inst *instance.Instance) pgconf.HostValues {
	socket := filepath.Join(env.RunDir(), WALSocket)
	return pgconf.HostValues{
		DataDir:        inst.DataDir(),
		AddsCopyCheck:  env.Record().Format >= state.PlainDefaultsFormat,
		AwaitsLastWAL:  env.Record().Format >= pgconf.AwaitsLastWALFormat,
		SocketDir:      inst.SocketDir(),
		Passfile:       inst.PasswordFile(),
		Certificate:    inst.CertificateFile(),
		CAFile:         env.CAFile(),
		Addresses:      env.Resolver.Known(),
		RequireSCRAM:   inst.RequiresSCRAM(),
		PeerAuthUsers:  inst.PeerAuthUsers(),
		ArchiveCommand: wal.ArchiveCommand(env.Executable(), socket, filepath.Join(env.RunDir(), ArchivedMarkers)),
		RestoreCommand: wal.RestoreCommand(env.Executable(), socket, filepath.Join(env.RunDir(), RestoreSwitch)),

		StandbyExitsAtCrash: env.Record().Format >= pgconf.StandbyExitsAtCrashFormat,
	}
}

// InitialConfig returns the configuration for a new data directory.
func (env *Environment) InitialConfig(inst *instance.Instance, a state.Assignment) pg.ConfigFiles {
	return pgconf.FilesFor(a, env.FixedConfigPaths(inst))
}

// UpstreamConninfo returns the parameters with which a role connects from a standby to its upstream.
func (env *Environment) UpstreamConninfo(a state.Assignment, role string) pg.Conninfo {
	return pgconf.UpstreamConninfo(a, role, env.CAFile(), env.Resolver.Known())
}

// PrimaryConninfo returns the parameters with which a standby's ramd connects to the primary as superuser.
func (env *Environment) PrimaryConninfo(a state.Assignment) pg.Conninfo {
	c := pgconf.PrimaryConninfo(a, pg.OwnSuperuser, env.CAFile(), env.Resolver.Known())
	c["application_name"], c["connect_timeout"] = "ramd", "5"
	return c
}
