// Package migration does the work of each state.Migration on the primary, and checks origins for plans.
//
// Package reconcile/feature/migration decides the stages, and pg/logical has the SQL. The work runs independently of
// the agent, and keeps no state that a successor would need.
//
// The terms are those of package logical. To detach is to drop the migration's slots, publications and subscriptions.
package migration

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Server is the local PostgreSQL server. *local.Server implements it.
type Server interface {
	// Opened returns nil until the server has been opened.
	Opened() *instance.Instance
	Address() state.Server
	WALDir() string
}

// Config is the argument of New. All fields are required.
type Config struct {
	Server Server
	Latest *local.Latest
	// Password returns the plain password of a role block.
	Password func(spec.Role) (string, error)
	// RecordChanged returns a channel that is closed when the cluster state changes.
	RecordChanged func() <-chan struct{}
	// ReportNow makes the agent send a report. It must not block.
	ReportNow func()
	// HoldClients makes the poolers of some nodes hold the clients of a migrated database, until the cutover has ended.
	HoldClients func(ctx context.Context, m state.Migration, nodes []string)
}

// Migrator runs this node's part of the migrations. It is safe for concurrent use.
type Migrator struct {
	env local.Environment
	cfg Config
	// copying has a value while a database is copied. Two copies could share a temporary role.
	copying  chan struct{}
	checking sync.Mutex // held while the scratch directory is in use

	mu      sync.Mutex                       // guards the rest
	reports map[string]state.MigrationReport // by ID
	// progressed has the time at which each report's activity or progress last changed.
	progressed map[string]time.Time
}

// New returns a Migrator that does nothing until Run is called.
func New(env local.Environment, cfg Config) *Migrator {
	return &Migrator{
		env: env, cfg: cfg, copying: make(chan struct{}, 1),
		reports: map[string]state.MigrationReport{}, progressed: map[string]time.Time{},
	}
}

// AddToReport adds the progress of the migrations.
func (mv *Migrator) AddToReport(r *state.Report) {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	r.Migrations = slices.SortedFunc(maps.Values(mv.reports), func(a, b state.MigrationReport) int { return strings.Compare(a.ID, b.ID) })
	for i, report := range r.Migrations {
		if report.Activity != "" {
			r.Migrations[i].SinceProgress = time.Since(mv.progressed[report.ID]).Truncate(time.Minute)
		}
	}
}

// task identifies the work for one migration. It is canceled when any field changes.
type task struct {
	id           string
	serial, term uint64
	// pid is that of the primary's postmaster. It is zero on any other node, which can only open the origin.
	pid int
}

// tasks returns the work that follows from the cluster state.
func (mv *Migrator) tasks(rec *state.Record) map[task]state.Migration {
	assigned := mv.cfg.Latest.Assignment()
	server := mv.cfg.Latest.Observation().Server
	isAssigned := rec.Primary == mv.env.Node && assigned.Role() == state.RolePrimary && assigned.Term == rec.Term
	runsAsPrimary := server.State == pg.ServerRunning && !server.Recovery
	// A server that is slow to respond keeps its tasks, because hours of copying may be the cause.
	runs := server.PID != 0 && (runsAsPrimary || server.State == pg.ServerUnresponsive)
	tasks := map[task]state.Migration{}
	for _, m := range rec.Migrations {
		t := task{id: m.ID, serial: m.Serial, term: rec.Term}
		switch {
		case isAssigned && runs && mv.cfg.Server.Opened() != nil:
			t.pid = server.PID
			tasks[t] = m
		case m.Stage == state.MigrationOpen && m.Serving == spec.SideOrigin:
			// Any node can admit applications to the origin again, so they need not wait for a primary.
			tasks[t] = m
		}
	}
	return tasks
}

// observeInterval is how often Run looks at the local server while there are migrations.
const observeInterval = 250 * time.Millisecond

// Run does this node's work until ctx is done, and then returns nil.
func (mv *Migrator) Run(ctx context.Context) error {
	mv.env.CatchUp.Wait(ctx)
	running := map[task]func(){} // each stops its task, and waits for it
	defer func() {
		for _, stop := range running {
			stop()
		}
	}()
	for ctx.Err() == nil {
		changed := mv.cfg.RecordChanged()
		rec := mv.env.Record()
		wanted := mv.tasks(rec)
		for t, stop := range running {
			if _, continues := wanted[t]; !continues {
				stop()
				delete(running, t)
			}
		}
		for t, m := range wanted {
			if running[t] == nil {
				running[t] = mv.start(ctx, t, m)
			}
		}
		var tick <-chan time.Time
		if len(rec.Migrations) > 0 {
			tick = time.After(observeInterval)
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-tick:
		}
	}
	return nil
}

// start runs a task in a goroutine, and returns the function that ends it and removes its report.
func (mv *Migrator) start(ctx context.Context, t task, m state.Migration) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	w := &worker{
		Migrator: mv, task: t, migration: m,
		log: mv.env.Log.With().Str("database", m.Database).Str("stage", string(m.Stage)).Logger(),
	}
	var done sync.WaitGroup
	done.Go(func() { w.run(ctx) })
	return func() {
		cancel()
		done.Wait()
		mv.mu.Lock()
		defer mv.mu.Unlock()
		delete(mv.reports, t.id)
		delete(mv.progressed, t.id)
	}
}
