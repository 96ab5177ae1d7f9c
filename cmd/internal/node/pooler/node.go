package pooler

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgbouncer"
	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Config is what NewNode needs.
type Config struct {
	Node string
	// DataDir is ramd's own directory.
	DataDir string
	// Command starts a program that runs Main. It is followed by one more argument, for people who list processes.
	Command []string
	// Record returns the record of the cluster, and Changed a channel that is closed when it changes.
	Record  func() *state.Record
	Changed func() <-chan struct{}
	// Instance returns the local PostgreSQL server.
	Instance func(context.Context) (*instance.Instance, error)
	// CheckCommand returns an error if the host does not allow a program that the spec names.
	CheckCommand func(program string) error
	Logger       zerolog.Logger
}

// Node keeps PgBouncer running on this node as the record says. What goes wrong with it is reported, and harms nothing else.
type Node struct {
	cfg Config
	// writes leads to the primary, and reads to standbys if the spec has a read_port.
	writes, reads *service

	// databases are those in which this node has seen that poolers can look up roles, and loginEnsured is when the primary's
	// databases were last looked at. Only the loop of writes uses these and what follows.
	databases    []string
	loginEnsured time.Time
	// removed are the databases in which poolers can no longer look up roles, after their block was taken out of the spec, and
	// removalFailed is when the rest could not be removed, for which removalProblem is the latest reason in the log.
	removed        []string
	removalFailed  time.Time
	removalProblem string
}

// NewNode returns a Node that does nothing until Run is called.
func NewNode(cfg Config) *Node {
	// instance.CheckStateDir knows only the first of these directories. The name of a socket in the other one is no longer.
	return &Node{
		cfg:    cfg,
		writes: &service{cfg: cfg, dir: filepath.Join(cfg.DataDir, "run"), logFile: filepath.Join(cfg.DataDir, "pgbouncer.log")},
		reads:  &service{cfg: cfg, reads: true, dir: filepath.Join(cfg.DataDir, "ro"), logFile: filepath.Join(cfg.DataDir, "pgbouncer-read.log")},
	}
}

const (
	// interval is the time between two looks at PgBouncer if the record does not change.
	interval = time.Second
	// requestTimeout is how long the process may take for a request that does not wait for clients.
	requestTimeout = 10 * time.Second
)

// Run keeps PgBouncer as the record says until ctx ends. PgBouncer goes on then.
func (n *Node) Run(ctx context.Context) error {
	var loops sync.WaitGroup
	for _, s := range []*service{n.writes, n.reads} {
		loops.Go(func() { n.keep(ctx, s) }) // one that hangs does not delay the other
	}
	loops.Wait()
	return nil
}

func (n *Node) keep(ctx context.Context, s *service) {
	for {
		changed := n.cfg.Changed()
		var again <-chan time.Time
		if n.update(ctx, s) {
			again = time.After(interval)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-again:
		}
	}
}

// AddToReport adds the state of PgBouncer, or of the hook in its place, to a report, if the spec asks for it.
func (n *Node) AddToReport(r *state.Report) {
	r.Pooler, r.ReadPooler = n.writes.currentReport(), n.reads.currentReport()
	if rec := n.cfg.Record(); r.Pooler != nil && rec.Spec != nil && rec.Spec.Pooler != nil && rec.Spec.Pooler.Hook != nil {
		r.Pooler, r.PoolerHook = nil, &state.HookReport{Problem: r.Pooler.Problem, Held: r.Pooler.Held}
	}
}

// update makes a PgBouncer as the record says. It reports whether to do so again soon.
func (n *Node) update(ctx context.Context, s *service) (again bool) {
	rec := n.cfg.Record()
	if !rec.Formed() || rec.Spec == nil {
		return false // this ramd has just started, or the cluster has no spec yet
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, ok := rec.Spec.Node(n.cfg.Node); !ok || !s.wanted(rec.Spec.Pooler) {
		s.setReport(nil)
		if err := s.stop(ctx); err != nil {
			n.cfg.Logger.Warn().Err(err).Msg("could not stop PgBouncer, which the spec no longer has; retrying")
			return true
		}
		return !s.reads && n.removeLogin(ctx, rec)
	}
	if rec.SystemID == 0 {
		return true // PostgreSQL is yet to be set up
	}
	status, err := n.keepRunning(ctx, rec, s)
	if !errors.Is(ctx.Err(), context.Canceled) {
		s.note(rec.Spec.Pooler, status, err)
	}
	return true
}

// keepRunning starts the process if it does not run, and tells it what the record says.
func (n *Node) keepRunning(ctx context.Context, rec *state.Record, s *service) (pgbouncer.Status, error) {
	inst, err := n.cfg.Instance(ctx)
	if err != nil {
		return pgbouncer.Status{}, err
	}
	if !s.reads {
		n.ensureLogin(ctx, rec, inst)
	}
	settings, err := n.settings(ctx, rec, inst)
	if err != nil && rec.Spec.Pooler.Hook != nil {
		return pgbouncer.Status{}, errors.Join(err, s.stop(ctx)) // the host may not allow its commands any more
	}
	if err != nil {
		return pgbouncer.Status{}, err
	}
	if s.reads {
		settings = forReaders(settings, rec.Spec, n.cfg.Node, s.dir)
	}
	return s.keepRunning(ctx, settings, inst.SystemUser())
}

// Stop ends PgBouncer and the processes that run it.
func (n *Node) Stop(ctx context.Context) error {
	return errors.Join(n.writes.stop(ctx), n.reads.stop(ctx))
}

// Hold has the clients of this node wait for a planned change of the primary. It returns when none of them is in a transaction any
// more, or after the time that the spec gives them, with transactions that still run. Clients that read at a standby go on.
func (n *Node) Hold(ctx context.Context) (open []pooling.OpenTransaction, err error) {
	rec := n.cfg.Record()
	if rec.Spec == nil || rec.Spec.Pooler == nil {
		return nil, nil
	}
	var mu sync.Mutex // guards open
	err = n.both(rec.Spec.Pooler, func(s *service) error {
		running, err := s.hold(ctx, rec.Spec.Pooler)
		mu.Lock()
		defer mu.Unlock()
		open = append(open, running...)
		return err
	})
	return open, err
}

// Resume lets the clients of this node go on, because the change does not take place.
func (n *Node) Resume(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	rec := n.cfg.Record()
	if rec.Spec == nil {
		return nil
	}
	return n.both(rec.Spec.Pooler, func(s *service) error {
		_, err := (pgbouncer.Client{Dir: s.dir}).Resume(ctx)
		return err
	})
}

// both does something with each PgBouncer that the spec asks for, at the same time.
func (n *Node) both(wanted *spec.Pooler, do func(*service) error) error {
	var reads error
	var calls sync.WaitGroup
	if n.reads.wanted(wanted) {
		calls.Go(func() { reads = do(n.reads) })
	}
	err := do(n.writes)
	calls.Wait()
	return errors.Join(err, reads)
}
