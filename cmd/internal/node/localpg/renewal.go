package localpg

import (
	"context"
	"time"

	"github.com/ramhq/ram/reconcile/failover/liveness"
)

// RenewLease implements agent.Host. The guard receives a duration, which is computed just before sending because the
// call may have been delayed.
func (m *Manager) RenewLease(ctx context.Context, lease liveness.Lease) error {
	if lease.Grace > 0 && liveness.BypassesStandbys(m.env.Record(), m.diagnoser.roleSettings()) {
		lease.Grace = 0
	}
	sent, err := m.Lease.Renew(ctx, m.Server.Opened(), lease)
	if !sent {
		return err
	}
	m.observeIfResumed()
	return nil
}

// DelegateLease implements agent.Host.
func (m *Manager) DelegateLease(ctx context.Context, term uint64, duration time.Duration) error {
	if err := m.Lease.Delegate(ctx, m.Server.Opened(), term, duration); err != nil {
		return err
	}
	m.observeIfResumed()
	return nil
}

// observeIfResumed wakes the agent if a guard of version 0.2 had suspended the server and has a lease again, because
// health checks fail until the next observation.
func (m *Manager) observeIfResumed() {
	if m.latest.Observation().Suspended && m.Lease.Remaining() > 0 {
		m.Server.SignalExited()
	}
}

// LeaveUnattended lets a local primary keep running without ramd, until the next ramd on this node renews its lease.
// duration is failover.lease.
func (m *Manager) LeaveUnattended(ctx context.Context, duration time.Duration) {
	if len(m.env.Record().Members) == 1 {
		// No other node can replace it, and it has no standby that could renew its lease.
		m.Lease.Lift(ctx, m.Server.Opened())
		return
	}
	m.Lease.LeaveToStandbys(ctx, m.Server.Opened(), duration)
}

// InDoubt reports whether a local primary runs in the grace period of its lease, and so may have been replaced.
func (m *Manager) InDoubt() bool { return m.Lease.InDoubt(m.env.Lifetime, m.Server.Opened()) }
