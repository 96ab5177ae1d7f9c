package localpg

import (
	"context"
	"errors"
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

func (m *Manager) rewind(ctx context.Context, inst *instance.Instance, a state.Assignment, progress func(done, total pg.Bytes)) error {
	secrets, ok := m.secrets()
	if !ok {
		return errNoSecrets
	}
	restoreWAL, disableRestore := m.enableRestoreCommand()
	defer disableRestore()
	o := m.rewindOptions(a, secrets)
	o.KeepWAL, o.RestoreWAL, o.Progress = m.whyKeepWAL(ctx, a), restoreWAL, progress
	err := inst.Rewind(ctx, o)
	if errors.Is(err, standby.ErrRewindImpossible) {
		return fmt.Errorf("%w: %w", agent.ErrImpossible, err)
	}
	return err
}

// useCopy makes a data directory this node's standby that somebody has copied to this host.
func (m *Manager) useCopy(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	secrets, ok := m.secrets()
	if !ok {
		return errNoSecrets
	}
	if err := m.writeSecretFiles(inst, a); err != nil {
		return err
	}
	err := inst.UseCopy(ctx, m.rewindOptions(a, secrets))
	if errors.Is(err, standby.ErrCopyUnusable) {
		return fmt.Errorf("%w: %w", agent.ErrImpossible, err)
	}
	return err
}

func (m *Manager) rewindOptions(a state.Assignment, secrets state.Secrets) standby.RewindOptions {
	return standby.RewindOptions{Source: m.primaryConninfo(a), Password: secrets.Superuser, Generation: a.Generation, Term: a.Term}
}

// primaryConninfo returns how the ramd of a standby logs in to the primary as superuser.
func (m *Manager) primaryConninfo(a state.Assignment) pg.Conninfo {
	c := pgconf.UpstreamConninfo(a, pg.OwnSuperuser, m.authoritiesFile())
	c["application_name"], c["connect_timeout"] = "ramd", "5"
	return c
}
