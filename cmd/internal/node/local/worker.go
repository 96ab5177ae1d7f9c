package local

import (
	"context"

	"github.com/ramhq/ram/reconcile/state"
)

// Worker is a background loop of a node. The daemon starts all workers together, in no particular order, and waits for
// all of them before it closes anything that they use.
type Worker interface {
	// Run works until ctx is done, and then returns nil. An error stops the other workers and ends ramd, so a worker
	// retries and reports every failure that it can outlast.
	Run(ctx context.Context) error
	// AddToReport adds the worker's latest results to a report that has the agent's observation of the server. It is
	// called concurrently with Run, and also before it. It must not block on I/O.
	AddToReport(r *state.Report)
}

// Loop is a Worker that adds nothing to reports.
type Loop func(ctx context.Context) error

// Run implements Worker.
func (l Loop) Run(ctx context.Context) error { return l(ctx) }

// AddToReport implements Worker.
func (Loop) AddToReport(*state.Report) {}
