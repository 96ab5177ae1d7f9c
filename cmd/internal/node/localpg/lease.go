package localpg

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/spec"
)

// lease permits a server to accept writes as the primary of a term. It expires on the monotonic
// clock.
type lease struct {
	term    uint64
	expires time.Time
}

// worthReplacingBy reports whether the guard has to be told of a newer lease: if it is of
// another term, expires earlier, or adds a tenth or more to the remaining time.
func (l lease) worthReplacingBy(newer lease) bool {
	gain := newer.expires.Sub(l.expires)
	return newer.term != l.term || gain < 0 || gain >= time.Until(l.expires)/10
}

// RenewLease implements agent.Host. The guard gets a duration, which is computed just before it is
// sent: the call may have waited for long.
func (m *Manager) RenewLease(ctx context.Context, term uint64, until time.Time) error {
	renewed := lease{term, until}
	m.mu.Lock()
	m.confirmedLease = renewed
	inst, guardLease := m.inst, m.guardLease
	m.mu.Unlock()
	if inst == nil || !guardLease.worthReplacingBy(renewed) {
		return nil
	}
	err := inst.Process.Renew(ctx, term, time.Until(until))
	if errors.Is(err, guard.ErrNotRunning) {
		return nil // a server that starts later begins with confirmedLease
	}
	if err == nil {
		m.mu.Lock()
		m.guardLease = renewed
		m.mu.Unlock()
		m.prepareCrash(ctx, inst)
	}
	return err
}

// remainingLease returns the remaining time of the confirmed lease, or an error if it has
// expired or is of another term.
func (m *Manager) remainingLease(term uint64) (time.Duration, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	remaining := time.Until(m.confirmedLease.expires)
	if m.confirmedLease.term != term || remaining <= 0 {
		return 0, fmt.Errorf("this node has no lease to run the primary of term %d: a majority of the ramds has to answer first", term)
	}
	return remaining, nil
}

// LeaseLeft returns the remaining time of the confirmed lease; zero if there is none.
func (m *Manager) LeaseLeft() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return max(time.Until(m.confirmedLease.expires), 0)
}

const (
	// suspendedLease is longer than any server runs.
	suspendedLease = 10 * 365 * 24 * time.Hour
	// restartGrace is added to the first lease after a suspension. If all ramds were stopped,
	// they need time to find each other.
	restartGrace = 15 * time.Second
)

// SuspendLease suspends the lease of a local primary: it runs on without ramd, until the next ramd
// on this node calls restoreLease.
func (m *Manager) SuspendLease(ctx context.Context) {
	m.mu.Lock()
	term, inst := m.confirmedLease.term, m.inst
	m.mu.Unlock()
	if inst == nil || term == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	err := inst.Process.Renew(ctx, term, suspendedLease)
	if err != nil && !errors.Is(err, guard.ErrNotRunning) {
		m.log.Warn().Err(err).Msg("could not suspend the lease of PostgreSQL: it stops when its lease expires; start ramd again before that")
	}
}

// restoreLease ends the suspension of a lease by an earlier ramd: the server gets a lease that
// expires, even before this ramd has reached another one, because it may never reach a majority.
// The caller holds mu.
func (m *Manager) restoreLease(ctx context.Context, inst *instance.Instance) error {
	current, ok := inst.Process.Lease()
	if !ok {
		return nil
	}
	m.confirmedLease.term = max(m.confirmedLease.term, current.Term)
	if current.Left < suspendedLease/2 {
		return nil
	}
	return inst.Process.Renew(ctx, current.Term, m.leaseDuration+restartGrace)
}

// Probe implements agent.Host. A server that refuses the write has answered.
func (m *Manager) Probe(ctx context.Context) error {
	m.mu.Lock()
	inst := m.inst
	m.mu.Unlock()
	if inst == nil {
		return nil
	}
	err := inst.Monitor.WriteProbe(ctx)
	m.mu.Lock()
	m.writeError = writeError(err)
	m.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return err
	case err == nil, errors.As(err, new(*pgconn.PgError)):
		return nil
	}
	return fmt.Errorf("%w: %w", agent.ErrNoConnection, err)
}

// writeError returns PostgreSQL's message if it has rejected the transaction of a write probe. A rejected login and a
// shutdown (FATAL) or a cancellation (class 57) do not show that writes fail.
func writeError(err error) string {
	var rejected *pgconn.PgError
	if !errors.As(err, &rejected) || rejected.SeverityUnlocalized != "ERROR" || strings.HasPrefix(rejected.Code, "57") {
		return ""
	}
	return rejected.Message
}

const (
	// holdLimit is how long new clients wait at most while the primary restarts. If it takes longer,
	// a failover may have begun, and they had better try the other nodes.
	holdLimit = 5 * time.Second
	// lookupTimeout is how long the name server may take for the names of the nodes.
	lookupTimeout = 100 * time.Millisecond
)

// hold returns how the clients of a restarting primary wait. The other nodes do not: a standby has to be back
// before the first commit, and TCP retransmits a dropped SYN only after a second. A standby need not connect from its
// node's address (several interfaces, NAT, loopback), so the address of its latest connection is exempt as well.
func (m *Manager) hold(ctx context.Context) *guard.Hold {
	h := &guard.Hold{Limit: holdLimit}
	cluster := m.repositories.Record().Spec
	if cluster == nil || hasOneServer(cluster) {
		return h
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	for _, n := range cluster.Nodes {
		m.mu.Lock()
		if address, known := m.senderAddrs[pg.ApplicationName(n.Name)]; known {
			h.Except = append(h.Except, address)
		}
		m.mu.Unlock()
		if address, err := netip.ParseAddr(n.Host); err == nil {
			h.Except = append(h.Except, address)
			continue
		}
		found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", n.Host) // a node that is not found waits like others
		h.Except = append(h.Except, found...)
	}
	return h
}

// recordSenderAddrs updates senderAddrs, which outlives the server. The caller holds mu.
func (m *Manager) recordSenderAddrs(senders []pg.WALSender) {
	if m.senderAddrs == nil {
		m.senderAddrs = map[string]netip.Addr{}
	}
	for _, s := range senders {
		if address, err := netip.ParseAddr(s.ClientAddr); err == nil {
			m.senderAddrs[s.Application] = address
		}
	}
}

// crashHold says what the guard of a server does after a crash.
type crashHold struct {
	serverPID int
	holds     bool
}

// prepareCrash has new clients wait after a crash of the primary, if no other node has the data. Otherwise there is
// a failover, and clients find the new primary earlier if they are refused at once.
func (m *Manager) prepareCrash(ctx context.Context, inst *instance.Instance) {
	cluster := m.repositories.Record().Spec
	m.mu.Lock()
	wanted, prepared := crashHold{m.serverPID, cluster != nil && hasOneServer(cluster)}, m.crashHold
	m.mu.Unlock()
	if wanted.serverPID == 0 || wanted == prepared {
		return
	}
	var hold *guard.Hold
	if wanted.holds {
		hold = &guard.Hold{Limit: holdLimit}
	}
	if err := inst.Clients.HoldClientsAfterCrash(ctx, hold); err != nil && !errors.Is(err, guard.ErrUnknownOp) {
		m.log.Debug().Err(err).Msg("new clients would be refused after a crash of PostgreSQL")
		return
	}
	m.mu.Lock()
	m.crashHold = wanted
	m.mu.Unlock()
}

func hasOneServer(c *spec.Cluster) bool {
	servers := 0
	for _, n := range c.Nodes {
		if !n.Witness {
			servers++
		}
	}
	return servers == 1
}

// holdClients makes new clients wait for the restart of the primary that follows.
func (m *Manager) holdClients(ctx context.Context, inst *instance.Instance) {
	err := inst.Clients.HoldClients(ctx, *m.hold(ctx))
	if err == nil {
		return
	}
	event := m.log.Info()
	if errors.Is(err, guard.ErrUnknownOp) {
		event = m.log.Debug()
	}
	event.Err(err).Msg("new clients are refused while PostgreSQL restarts, because the guard cannot keep its port open")
}
