package localpg

import (
	"context"
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/review/lockout"
	"github.com/ramhq/ram/reconcile/state"
)

// clientMemory stores the kinds of session that the local server has had. It outlives the server's process and its
// role, so a previous primary still has the clients that have yet to reconnect. It is safe for concurrent use.
type clientMemory struct {
	mu     sync.Mutex
	memory lockout.Memory
}

func (c *clientMemory) add(sample lockout.Sample) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.memory.Add(sample, time.Now())
}

func (c *clientMemory) recall(current lockout.Sample) state.SeenClients {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.memory.Recall(current, time.Now())
}

// clientsTimeout limits the query of Clients. The plan may be the remedy for a server that hangs.
const clientsTimeout = 10 * time.Second

// Clients samples the sessions of the local server now, and returns them with those of earlier samples. It may be
// called at any time.
func (m *Manager) Clients(ctx context.Context) state.SeenClients {
	memory := &m.sessions.clients
	current, problem := m.sampleClients(ctx)
	memory.add(current)
	seen := memory.recall(current)
	if problem != "" {
		seen.Problem = problem
	}
	return seen
}

// sampleClients returns the sessions of the local server, or the reason why they are unknown.
func (m *Manager) sampleClients(ctx context.Context) (_ lockout.Sample, problem string) {
	inst := m.Server.Opened()
	server := m.latest.Observation().Server
	switch {
	case server.State == pg.ServerUnresponsive:
		return nil, "PostgreSQL is not responding"
	case server.State == pg.ServerUnknown:
		return nil, "the state of PostgreSQL is unknown"
	case inst == nil, server.State != pg.ServerRunning:
		return nil, "" // a server that accepts no connections has no clients
	}
	ctx, cancel := context.WithTimeout(ctx, clientsTimeout)
	defer cancel()
	// The text of the statements is not needed.
	activity, err := inst.Monitor.Activity(ctx, false)
	if err != nil {
		return nil, err.Error()
	}
	return lockout.SampleOf(activity), ""
}
