package localpg

import (
	"context"
	"time"
)

// RenewLease implements agent.Host. The guard receives a duration, which is computed just before sending because the
// call may have been delayed.
func (m *Manager) RenewLease(ctx context.Context, term uint64, until time.Time) error {
	inst := m.Server.Opened()
	sent, err := m.Lease.Renew(ctx, inst, term, until)
	if sent {
		m.control.Clients.PrepareCrash(ctx, inst, m.control.Applied.PID())
	}
	return err
}

// SuspendLease suspends the lease of a local primary, so that it keeps running without ramd until the next ramd on this
// node opens the server.
func (m *Manager) SuspendLease(ctx context.Context) { m.Lease.Suspend(ctx, m.Server.Opened()) }
