package roles

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// passwords tracks which passwords the local server uses for its upstream.
type passwords struct {
	// version is the version of the secrets that the server has applied.
	version uint64
	// old is set while the upstream still has the passwords that precede checkedVersion.
	old            bool
	checkedVersion uint64
}

// PasswordKeeper applies a rotation of the cluster's passwords to the local server. It is safe for concurrent use.
type PasswordKeeper struct {
	env local.Environment

	mu        sync.Mutex // guards the fields below
	passwords passwords
}

// NewPasswordKeeper returns a PasswordKeeper that has not applied any secrets yet.
func NewPasswordKeeper(env local.Environment) *PasswordKeeper {
	return &PasswordKeeper{env: env}
}

// Secrets returns the secrets with which this node authenticates to its upstream. It returns false until this node has
// the cluster state.
func (k *PasswordKeeper) Secrets() (state.Secrets, bool) {
	rec := k.env.Record()
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.passwords.secretsIn(rec), rec.Formed()
}

func (p passwords) secretsIn(rec *state.Record) state.Secrets {
	if previous := rec.Rotation.Previous; previous != nil && p.old {
		return *previous
	}
	return rec.Secrets
}

// Version returns the version of the cluster's secrets whose passwords the local server has applied.
func (k *PasswordKeeper) Version() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.passwords.version
}

// Update switches the local server to the cluster's latest passwords.
func (k *PasswordKeeper) Update(
	ctx context.Context, inst *instance.Instance, rec *state.Record, a state.Assignment, observed nodeplan.HostState,
) {
	previous, running := rec.Rotation.Previous, observed.Server.State == pg.ServerRunning
	if running {
		k.restorePasswordFile(inst, rec)
	}
	replacing := previous != nil && rec.SystemID != 0 && a.Role() != state.RoleRetired
	if replacing && !running {
		return // the server may start as the primary, with roles that have the previous passwords
	}
	isPrimary := replacing && !observed.Server.Recovery
	if k.Version() == rec.Rotation.Version && !isPrimary {
		return
	}
	next := passwords{version: rec.Rotation.Version}
	var err error
	switch {
	case isPrimary: // even if this version was applied: the server may have been promoted since
		err = replacePasswords(ctx, inst, *previous, rec.Secrets)
	case replacing:
		next, err = k.replicatedPasswords(ctx, inst, rec, a, observed)
	}
	if err != nil {
		k.env.Log.Debug().Err(err).Msg("could not change to the new passwords of the cluster yet; retrying")
		return
	}
	k.mu.Lock()
	k.passwords = next
	k.mu.Unlock()
	if secrets, ok := k.Secrets(); ok && running {
		if err := k.writePasswordFile(inst, secrets); err != nil {
			k.mu.Lock()
			// The version no longer counts as applied, so the next call retries.
			k.passwords.version = 0
			k.mu.Unlock()
		}
	}
}

// restorePasswordFile rewrites the password file if it was deleted or changed. PostgreSQL reads it only for its next
// connection to an upstream, so nothing else would show the fault before a failover.
func (k *PasswordKeeper) restorePasswordFile(inst *instance.Instance, rec *state.Record) {
	if _, err := os.Lstat(inst.PasswordFile()); err == nil && k.Version() != rec.Rotation.Version {
		return // Update has yet to choose the password
	}
	if secrets, ok := k.Secrets(); ok {
		_ = k.writePasswordFile(inst, secrets) // retried at the next observation
	}
}

// writePasswordFile is like WritePasswordFile, but also reports a failure as a warning of the node.
func (k *PasswordKeeper) writePasswordFile(inst *instance.Instance, secrets state.Secrets) error {
	err := WritePasswordFile(inst, secrets)
	k.env.Warnings.Update(k.env.Log, err, "could not give PostgreSQL its password for replication",
		"remove the cause, and ramd retries")
	return err
}

// upstreamTimeout is how long an upstream may take to accept or reject a password.
const upstreamTimeout = time.Second

// replicatedPasswords determines which passwords a running standby needs.
func (k *PasswordKeeper) replicatedPasswords(
	ctx context.Context, inst *instance.Instance, rec *state.Record, a state.Assignment, observed nodeplan.HostState,
) (passwords, error) {
	have, err := inst.Roles.RoleState(ctx, session.Role{Name: state.ReplicationRole, Password: rec.Secrets.Replication})
	if err != nil || have == session.RoleValid {
		return passwords{version: rec.Rotation.Version}, err
	}
	k.mu.Lock()
	before := k.passwords
	k.mu.Unlock()
	next := passwords{version: before.version, old: true, checkedVersion: rec.Rotation.Version}
	first, streaming := before.checkedVersion != next.checkedVersion, observed.Server.Receiver.Streaming()
	switch {
	case a.Upstream() == nil, first && streaming:
		return next, nil // the change will probably be replicated soon
	case streaming && !before.old:
		// The upstream has already accepted the new password.
		return before, nil
	}
	ctx, cancel := context.WithTimeout(ctx, upstreamTimeout)
	defer cancel()
	source := k.env.UpstreamConninfo(a, state.ReplicationRole)
	source["application_name"] = "ramd"
	accepted, err := standby.AcceptsPassword(ctx, source, rec.Secrets.Replication)
	next.old = !accepted
	return next, err
}

// replacePasswords sets the new passwords on a primary. It skips a role that does not have the previous password: such
// a role already has the new password or was changed manually. The replication role comes last, because standbys infer
// from its new password that all roles have changed.
func replacePasswords(ctx context.Context, inst *instance.Instance, previous, latest state.Secrets) error {
	next := rolesOf(latest)
	for i, role := range rolesOf(previous) {
		if err := inst.Roles.ReplacePassword(ctx, next[i], role.Password); err != nil {
			return err
		}
	}
	return nil
}

// replaceRetiredPassword sets the current password of pg.Superuser if it has a retired one, as after a restore of an
// older backup. A manually set password is kept.
func replaceRetiredPassword(ctx context.Context, inst *instance.Instance, rec *state.Record) error {
	latest := rolesOf(rec.Secrets)[0]
	have, err := inst.Roles.RoleState(ctx, latest)
	if err != nil || have != session.RoleChanged {
		return err
	}
	for _, previous := range rec.Rotation.Retired {
		if err := inst.Roles.ReplacePassword(ctx, latest, previous.Superuser); err != nil {
			return err
		}
	}
	return nil
}

// rolesOf returns the roles that have the passwords of the cluster.
func rolesOf(s state.Secrets) []session.Role {
	return []session.Role{
		{Name: pg.Superuser, Password: s.Superuser, Superuser: true},
		session.OwnSuperuser(s.Superuser),
		{Name: state.ReplicationRole, Password: s.Replication},
	}
}

// ErrNoSecrets is the error for work that needs the cluster's passwords before this node has the cluster state.
var ErrNoSecrets = errors.New("this node has not received the passwords of the cluster yet")

// WritePasswordFile writes the file from which PostgreSQL reads the password for its upstream.
func WritePasswordFile(inst *instance.Instance, secrets state.Secrets) error {
	return inst.WritePasswordFile(pg.PassfileEntry{User: state.ReplicationRole, Password: secrets.Replication})
}
