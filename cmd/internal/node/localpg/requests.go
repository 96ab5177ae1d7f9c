package localpg

import (
	"context"
	"errors"
	"io"
	"runtime/debug"

	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/delta"
	"github.com/ramhq/ram/reconcile/state"
)

// SecretsVersion returns the version of the cluster's secrets whose passwords and CA the local server uses.
func (m *Manager) SecretsVersion() uint64 {
	return min(m.passwords.Version(), m.certificates.Version())
}

// TryStart returns the reason why the server, which may be running, would not start with the
// settings of an assignment, or an empty string. It returns an error if the test has no result. It may be called at any
// time.
func (m *Manager) TryStart(ctx context.Context, a state.Assignment) (reason string, err error) {
	inst := m.Server.Opened()
	if inst == nil {
		return "", errors.New("PostgreSQL has not been observed yet")
	}
	return m.control.TryStart(ctx, inst, a)
}

// ServeClone sends a clone of the local server to another node, and closes the stream. Any error is sent to that node
// too.
func (m *Manager) ServeClone(ctx context.Context, stream io.ReadWriteCloser, node string, request delta.Request) {
	defer debug.FreeOSMemory()
	if inst, a := m.Server.Opened(), m.latest.Assignment(); inst != nil && a.Upstream() != nil {
		if err := inst.Replication.AwaitRestartpoint(ctx, m.env.PrimaryConninfo(a), 0); err != nil {
			m.env.Log.Warn().Err(err).Str("to", node).Msg("the clone may fail for lack of a recent restartpoint")
		}
	}
	secrets, _ := m.passwords.Secrets() // without the secrets, the login fails
	err := take.Relay(ctx, stream, take.RelayOptions{
		Request: request, Source: m.Server.BackupSource(m.latest), Password: secrets.Replication,
		Workers: m.env.Workers(), Logger: m.env.Log,
	})
	if err != nil {
		m.env.Log.Warn().Err(err).Str("to", node).Msg("could not send a clone")
		return
	}
	m.env.Log.Info().Str("to", node).Msg("sent a clone")
}

// CheckRestore returns the reason why this node could not restore the backup that an assignment names, or an empty
// string. It may be called at any time.
func (m *Manager) CheckRestore(ctx context.Context, a state.Assignment) (reason string) {
	return m.data.CheckRestore(ctx, a)
}
