package localpg

import (
	"context"
	"errors"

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

// CheckRestore returns the reason why this node could not restore the backup that an assignment names, or an empty
// string. It may be called at any time.
func (m *Manager) CheckRestore(ctx context.Context, a state.Assignment) (reason string) {
	return m.data.CheckRestore(ctx, a)
}
