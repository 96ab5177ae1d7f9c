package localpg

import (
	"context"
	"time"

	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// RenewLease implements agent.Host. The guard receives a duration, which is computed just before sending because the
// call may have been delayed.
func (m *Manager) RenewLease(ctx context.Context, lease liveness.Lease) error {
	inst := m.Server.Opened()
	sent, err := m.Lease.Renew(ctx, inst, lease)
	if !sent {
		return err
	}
	m.observeIfResumed()
	return nil
}

// DelegateLease implements agent.Host.
func (m *Manager) DelegateLease(ctx context.Context, term uint64, duration time.Duration) error {
	if err := m.Lease.Delegate(ctx, m.Server.Opened(), term, duration, m.successors()); err != nil {
		return err
	}
	m.observeIfResumed()
	return nil
}

// observeIfResumed wakes the agent if the server was suspended and has a lease again, because health checks fail until
// the next observation.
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
	m.Lease.LeaveToStandbys(ctx, m.Server.Opened(), duration, m.successors())
}

// successors returns the connections to the servers that could replace the local primary.
func (m *Manager) successors() guard.Successors {
	rec := m.env.Record()
	secrets, _ := m.passwords.Secrets()
	successors := guard.Successors{Password: secrets.Replication}
	for _, n := range liveness.PossibleSuccessors(rec, m.env.Node) {
		assigned, hasServer := rec.Assignments[n.Name]
		if !hasServer {
			continue
		}
		server := &state.Upstream{Host: assigned.Server.Host, Port: assigned.Server.Port}
		info := pgconf.ConninfoTo(server, rec.Assignments[m.env.Node], state.ReplicationRole, m.env.CAFile(), nil)
		successors.Servers = append(successors.Servers, info)
	}
	return successors
}
