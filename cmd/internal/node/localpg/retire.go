package localpg

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// observeLeftovers updates the files that a retired node reports. The leader removes the member at the first report that
// shows its retirement, so the files are a part of the observation.
func (m *Manager) observeLeftovers(a state.Assignment) {
	if a.Role() == state.RoleRetired {
		m.leftovers.Store(new(m.Leftovers()))
	}
}

// Leftovers returns the directories that this node leaves on its host after its removal from the cluster.
func (m *Manager) Leftovers() state.Leftovers {
	wal, _ := filepath.Glob(local.EscapeGlob(m.Server.DataDir()) + ".ram-wal-*")
	data, _ := filepath.Glob(local.EscapeGlob(m.Server.DataDir()) + ".ram-removed-*") // their names end in a timestamp
	slices.Sort(data)
	return state.Leftovers{RamdDir: m.env.StateDir, Data: slices.Concat(wal, m.dirsInWALDir(data), data)}
}

// dirsInWALDir returns the directories in wal_dir that have the WAL of the given data directories.
func (m *Manager) dirsInWALDir(dataDirs []string) (found []string) {
	as, err := m.Server.PostgresUser()
	if err != nil {
		return nil // PostgreSQL cannot have files if its user does not exist
	}
	for _, dir := range dataDirs {
		// Any other link may lead to a directory that an operator must not be advised to delete.
		if wal := datadir.LinkedWAL(as, dir); pg.IsInWALDir(wal) {
			found = append(found, wal)
		}
	}
	return found
}

// Abandon is like Retire, but also forgets the start permits that the node has used. Those are the serial numbers of
// the assignments with which it was started as a primary, and mean nothing in the unrelated Raft group that it joins.
// If Abandon returns an error, it must be repeated.
func (m *Manager) Abandon(ctx context.Context, id pg.SystemID) error {
	m.Retire(ctx, id)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	inst, err := m.Server.Instance(ctx)
	if err != nil {
		return err
	}
	return inst.History.ForgetStarts()
}

// Retire stops PostgreSQL and renames its data directory after this node was removed from the cluster while
// unreachable. It does not touch the data of another cluster, or data that ram has not adopted. It retries until it
// succeeds or ctx is done.
func (m *Manager) Retire(ctx context.Context, id pg.SystemID) {
	// No leader assigns anything to a removed node, so it runs the agent's loop on an assignment of its own.
	a := state.Assignment{Serial: 1, SystemID: id, Duty: state.Retire()}
	for ctx.Err() == nil {
		done, err := m.retireStep(ctx, a)
		if done {
			return
		}
		if err != nil {
			m.env.Log.Warn().Err(err).
				Msg("could not stop PostgreSQL and rename its data directory after this node was removed; retrying")
			clock.Sleep(ctx, time.Second)
		}
	}
}

// retireStep executes the next action of a, the assignment of a removed node. done is set if there is none, or if the
// data directory must be left alone: it may belong to another cluster, or ram has neither created nor adopted it.
func (m *Manager) retireStep(ctx context.Context, a state.Assignment) (done bool, err error) {
	observed, err := m.Observe(ctx, a)
	// A directory that has lost a disk cannot be read, but its ram.json may still show that it is this node's.
	isIdentified := observed.Data.Generation != 0
	if err != nil && !isIdentified {
		return false, err
	}
	isOwnSystem := a.SystemID != 0 && observed.Data.SystemID == a.SystemID
	if observed.Data.State == pg.DirCluster && !isOwnSystem {
		m.env.Log.Warn().Stringer("system_id", observed.Data.SystemID).
			Msg("left the data directory of PostgreSQL as it is, because it may belong to another cluster; " +
				"move it away before this node joins again")
		return true, nil
	}
	if observed.Data.NotAdopted(observed.Server) {
		m.env.Log.Info().Msg("left PostgreSQL and its data as they are, because ram has not adopted them")
		return true, nil
	}
	action := nodeplan.NextAction(a, observed)
	if action.Kind == nodeplan.ActNone {
		return true, nil
	}
	return false, m.Execute(ctx, a, action, func(_, _ pg.Bytes) {})
}
