package localpg

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/delta"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/state"
)

// provisioner fills the data directory by a clone, a rewind or a restore, and removes the directory that this replaces.
// Only the agent's goroutine calls it.
type provisioner struct {
	environment
	server            *Server
	latest            *latest
	passwords         *passwordKeeper
	control           *controller
	archive           *Archive
	requestClone      func(ctx context.Context, node string, r delta.Request) (io.ReadWriteCloser, error)
	lastFailedRestore failedRestore
	restoreStalls     stallWatch
}

func (pr *provisioner) clone(
	ctx context.Context, inst *instance.Instance, a state.Assignment, progress func(done, total pg.Bytes),
) error {
	secrets, ok := pr.passwords.secrets()
	if !ok {
		return errNoSecrets
	}
	if err := pr.control.writeSecretFiles(inst, a); err != nil {
		return err
	}
	defer debug.FreeOSMemory() // a clone needs more memory than ramd needs otherwise
	retain, diverged := pr.retainReason(a)
	return inst.Clone(ctx, standby.CloneOptions{
		Generation: a.Data.Generation, SystemID: a.SystemID,
		Source:   pr.upstreamConninfo(a, state.ReplicationRole),
		Password: secrets.Replication, Slot: a.Upstream().Slot, Files: pr.initialConfig(inst, a), Progress: progress,
		Retain: retain, Diverged: diverged, Basis: pr.basis(inst, a),
		Connect: func(ctx context.Context, r delta.Request) (io.ReadWriteCloser, error) {
			return pr.requestClone(ctx, a.Upstream().Node, r)
		},
	})
}

// basis returns the directory whose blocks a clone or restore reuses, or an empty string.
func (pr *provisioner) basis(inst *instance.Instance, a state.Assignment) string {
	switch {
	case a.Data.FullCopy, a.Restore() != nil && a.Restore().FullCopy:
		return ""
	case pr.hasPreviousData(a):
		return pr.previousDataDir(a)
	}
	return inst.DataDir()
}

// ServeClone sends a clone of the local server to another node, and closes the stream. Any error is sent to that node
// too.
func (m *Manager) ServeClone(ctx context.Context, stream io.ReadWriteCloser, node string, request delta.Request) {
	defer debug.FreeOSMemory()
	secrets, _ := m.passwords.secrets() // without the secrets, the login fails
	err := take.Relay(ctx, stream, take.RelayOptions{
		Request: request, Source: NewJobRunner(m).backupSource(), Password: secrets.Replication,
		Logger: m.log,
	})
	if err != nil {
		m.log.Warn().Err(err).Str("to", node).Msg("could not send a clone")
		return
	}
	m.log.Info().Str("to", node).Msg("sent a clone")
}

func (pr *provisioner) rewind(
	ctx context.Context, inst *instance.Instance, a state.Assignment, progress func(done, total pg.Bytes),
) error {
	secrets, ok := pr.passwords.secrets()
	if !ok {
		return errNoSecrets
	}
	restoreWAL, disableRestore := pr.archive.enableRestoreCommand()
	defer disableRestore()
	o := pr.rewindOptions(a, secrets)
	o.KeepWAL, o.RestoreWAL, o.Progress = pr.keepWALReason(ctx, a), restoreWAL, progress
	err := inst.Rewind(ctx, o)
	if errors.Is(err, standby.ErrRewindImpossible) {
		return fmt.Errorf("%w: %w", agent.ErrImpossible, err)
	}
	return err
}

// usePreseeded turns a pre-seeded data directory into this node's standby.
func (pr *provisioner) usePreseeded(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	secrets, ok := pr.passwords.secrets()
	if !ok {
		return errNoSecrets
	}
	if err := pr.control.writeSecretFiles(inst, a); err != nil {
		return err
	}
	err := inst.UsePreseeded(ctx, pr.rewindOptions(a, secrets))
	if errors.Is(err, standby.ErrPreseededUnusable) {
		return fmt.Errorf("%w: %w", agent.ErrImpossible, err)
	}
	return err
}

func (pr *provisioner) rewindOptions(a state.Assignment, secrets state.Secrets) standby.RewindOptions {
	return standby.RewindOptions{Source: pr.primaryConninfo(a), Password: secrets.Superuser, Generation: a.Data.Generation, Term: a.Term}
}

// hasPreviousData reports whether the previous data directory still exists after this node's data has moved.
func (pr *provisioner) hasPreviousData(a state.Assignment) bool {
	if a.Data.MovedFrom == nil {
		return false
	}
	as, err := pr.server.postgresUser()
	if err != nil {
		return false
	}
	found, err := datadir.StateOf(as, pr.previousDataDir(a))
	return err == nil && found == pg.DirCluster
}

func (pr *provisioner) previousDataDir(a state.Assignment) string {
	return pr.dataDirOf(state.Server{DataDir: *a.Data.MovedFrom})
}

func (pr *provisioner) removePreviousData(inst *instance.Instance, a state.Assignment) error {
	if a.Data.MovedFrom == nil {
		return nil
	}
	return inst.Data.Kept.RemovePrevious(pr.previousDataDir(a))
}
