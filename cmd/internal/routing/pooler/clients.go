package pooler

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/routing/pooler/pgbouncer"
	"github.com/ramhq/ram/reconcile/review/lockout"
	"github.com/ramhq/ram/reconcile/state"
)

// sampleInterval is the time between two samples of a PgBouncer's clients. It equals that for PostgreSQL's sessions.
const sampleInterval = 10 * time.Second

// clientMemory stores the kinds of client that the node's poolers have had. It is safe for concurrent use.
type clientMemory struct {
	mu     sync.Mutex
	memory lockout.Memory
	// sourceAddress is state.SeenClients.PoolerAddress.
	sourceAddress string
}

// sample stores the clients that are connected to a service now, and adds them to current.
func (c *clientMemory) sample(ctx context.Context, s *service, current lockout.Sample) error {
	resp, err := (pgbouncer.Client{Dir: s.dir}).Clients(ctx)
	if isNotRunning(err) {
		return nil // PgBouncer does not outlive its supervisor
	}
	if err != nil {
		return err
	}
	route := state.ViaPooler
	if s.reads {
		route = state.ViaReadPooler
	}
	for _, count := range resp.Clients.Kinds {
		current[state.ClientKind{Client: count.Client, Route: route}] += count.Sessions
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.memory.Add(current, time.Now())
	c.sourceAddress = cmp.Or(resp.Clients.SourceAddress, c.sourceAddress)
	return nil
}

// sampleIfDue samples the clients of a service periodically. An idle pooler costs no request, and neither does one that
// holds its clients for a planned change.
func (n *Node) sampleIfDue(ctx context.Context, s *service, status pgbouncer.Status) {
	if status.Clients == 0 || status.Held || time.Since(s.sampledAt) < sampleInterval {
		return
	}
	s.sampledAt = time.Now()
	if err := n.clients.sample(ctx, s, lockout.Sample{}); err != nil {
		n.cfg.Logger.Debug().Err(err).Msg("could not sample the clients of the pooler; retrying")
	}
}

// AddClients samples the clients of the poolers now, and adds them to seen with those of earlier samples. It may be
// called at any time.
func (n *Node) AddClients(ctx context.Context, seen *state.SeenClients) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	current := lockout.Sample{}
	for _, s := range []*service{n.writes, n.reads} {
		if err := n.clients.sample(ctx, s, current); err != nil {
			seen.Problem = err.Error()
		}
	}
	n.clients.mu.Lock()
	defer n.clients.mu.Unlock()
	pooled := n.clients.memory.Recall(current, time.Now())
	seen.Clients = append(seen.Clients, pooled.Clients...)
	seen.Problem = cmp.Or(seen.Problem, pooled.Problem)
	seen.Peaks = seen.Peaks.Max(pooled.Peaks)
	seen.PoolerAddress = n.clients.sourceAddress
	if len(pooled.Clients) == state.MaxClientKinds { // older kinds may have been discarded
		seen.Period = min(seen.Period, pooled.Period)
	}
}
