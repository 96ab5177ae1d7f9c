package provision

import (
	"context"
	"errors"
	"path/filepath"
	"strings"

	"github.com/ramhq/ram/cmd/internal/node/archive"
	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/reconcile/state"
)

// Provisioner fills the data directory by initdb, a clone, a rewind or a restore, and removes the one that it replaces.
// Except for CheckRestore and RestoreStalls, only the agent's goroutine uses it.
type Provisioner struct {
	env               local.Environment
	server            *local.Server
	latest            *local.Latest
	passwords         *roles.PasswordKeeper
	control           *control.Controller
	archive           *archive.Archive
	lastFailedRestore failedRestore

	// Prover must receive every observation, and every start of the server. It is never nil.
	Prover *Prover
	// RestoreStalls detects a stall of Restore, whose caller records the progress of the fetch and the end.
	RestoreStalls pitr.StallWatch
}

// Config is the argument of New. All fields are required.
type Config struct {
	Server    *local.Server
	Latest    *local.Latest
	Passwords *roles.PasswordKeeper
	Control   *control.Controller
	Archive   *archive.Archive
}

// New returns the Provisioner of the local data directory.
func New(env local.Environment, c Config) *Provisioner {
	return &Provisioner{
		env: env, server: c.Server, latest: c.Latest, passwords: c.Passwords, control: c.Control,
		archive: c.Archive, Prover: &Prover{env: env, passwords: c.Passwords},
	}
}

// Clone replaces the data directory with a clone of the assignment's upstream.
func (pr *Provisioner) Clone(
	ctx context.Context, inst *instance.Instance, a state.Assignment, progress func(done, total pg.Bytes),
) error {
	secrets, ok := pr.passwords.Secrets()
	if !ok {
		return roles.ErrNoSecrets
	}
	if err := pr.control.WriteSecretFiles(inst, a); err != nil {
		return err
	}
	// With a reason, the replaced data directory is kept permanently. diverged is the WAL that only it has.
	retain, diverged := pr.retainReason(a)
	o := standby.CloneOptions{
		Generation: a.Data.Generation, SystemID: a.SystemID, SourceNode: a.Upstream().Node,
		Source: pr.env.UpstreamConninfo(a, state.ReplicationRole), Slot: a.Upstream().Slot,
		Password: secrets.Replication, SuperuserPassword: secrets.Superuser, CheckWAL: wal.CheckCopies,
		Files: pr.env.InitialConfig(inst, a), Progress: progress, Retain: retain, Diverged: diverged,
	}
	if a.Cascaded() {
		o.Primary = pr.env.PrimaryConninfo(a)
	}
	if c := pr.env.Record().Spec; c != nil {
		o.MaxRate = c.Replication.CloneMaxRate
		// Within a site, compression on one processor of the source would be slower than the network.
		own, _ := c.Node(a.Node)
		upstream, _ := c.Node(a.Upstream().Node)
		o.Compress = own.Site != upstream.Site
	}
	return inst.Clone(ctx, o)
}

// basis returns the directory whose blocks the restore of a backup reuses, or an empty string.
func (pr *Provisioner) basis(inst *instance.Instance, a state.Assignment) string {
	switch {
	case a.Data.FullCopy, a.Restore() != nil && a.Restore().FullCopy:
		return ""
	case pr.HasPreviousData(inst, a):
		return pr.previousDataDir(a)
	}
	return inst.DataDir()
}

// HasPreviousData reports whether the previous data directory still exists after this node's data has moved.
func (pr *Provisioner) HasPreviousData(inst *instance.Instance, a state.Assignment) bool {
	return a.Data.MovedFrom != nil && inst.Data.Kept.IsPrevious(pr.previousDataDir(a))
}

func (pr *Provisioner) previousDataDir(a state.Assignment) string {
	return pr.env.DataDirOf(state.Server{DataDir: *a.Data.MovedFrom})
}

// RemovePreviousData removes the directory from which this node's data has moved, if there is one.
func (pr *Provisioner) RemovePreviousData(inst *instance.Instance, a state.Assignment) error {
	if a.Data.MovedFrom == nil {
		return nil
	}
	// The spec's path of the new directory may lead through a link in the previous one.
	needed := []string{pr.env.DataDirOf(a.Server)}
	for name, value := range a.Settings {
		if strings.HasPrefix(name, "ssl_") && filepath.IsAbs(value) {
			needed = append(needed, value)
		}
	}
	return inst.Data.Kept.RemovePrevious(pr.previousDataDir(a), needed...)
}

// checkAsSource returns an error if a clone of this node is known to fail.
func (pr *Provisioner) checkAsSource(ctx context.Context) error {
	inst := pr.server.Opened()
	if inst == nil {
		return nil
	}
	return inst.Data.CheckReadable(ctx)
}

// checkLocation returns an error if no new data directory could be put in the place that server specifies.
func (pr *Provisioner) checkLocation(server state.Server) error {
	as, err := pr.server.User()
	if err != nil {
		return err
	}
	path, err := datadir.Resolve(pr.env.DataDirOf(server))
	if err != nil {
		return err
	}
	dir := datadir.New(datadir.Config{Path: path, StateDir: pr.env.StateDir, Runner: program.Runner{User: as}})
	return errors.Join(dir.CheckCreatable(), dir.WALLink.CheckClone(server.WALDir))
}
