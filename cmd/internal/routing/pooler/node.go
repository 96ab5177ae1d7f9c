package pooler

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/routing/pooler/pgbouncer"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Config configures a Node.
type Config struct {
	Node string
	// DataDir is ramd's own directory.
	DataDir string
	// Command starts the supervisor process. One argument is appended to identify it in process listings.
	Command []string
	// Record returns the cluster state. Changed returns a channel that is closed when it changes.
	Record  func() *state.Record
	Changed func() <-chan struct{}
	// Instance returns the local PostgreSQL server.
	Instance func(context.Context) (*instance.Instance, error)
	// Resolver resolves the host names of nodes.
	Resolver *transport.Resolver
	// CheckCommand returns an error if the host does not allow a command that the spec names.
	CheckCommand func(program string) error
	// RolePassword returns the declared password of a role. It must be safe for concurrent use.
	RolePassword func(spec.Role) (string, error)
	// ReportNow makes the agent send a report. It must not block, and may be nil.
	ReportNow func()
	Logger    zerolog.Logger
	Warnings  *logs.Warnings
}

// Node keeps PgBouncer running on this node according to the cluster state. Failures are reported, and do not affect
// the rest of the node.
type Node struct {
	cfg Config
	// writes routes to the primary. reads routes to the standbys if the spec has a read_port.
	writes, reads *service
	clients       clientMemory
	// pools is the latest result of the poolChecker, or nil.
	pools atomic.Pointer[state.PoolsReport]

	// databases lists the databases in which poolers are known to be able to look up roles. loginEnsured is when the
	// primary's databases were last checked. Only the goroutine that runs keep for writes uses these and the following
	// fields.
	databases    []string
	loginEnsured time.Time
	// removed are the databases from which the role lookup was removed after the pooler block was deleted from the
	// spec. removalFailed is when the removal last failed, and removalProblem is the most recently logged reason.
	removed        []string
	removalFailed  time.Time
	removalProblem string
}

// NewNode returns a Node that does nothing until Run is called.
func NewNode(cfg Config) *Node {
	// instance.CheckStateDir checks the length of socket paths only for the directory "run", so the name "ro" must not
	// be longer.
	return &Node{
		cfg:    cfg,
		writes: &service{cfg: cfg, dir: filepath.Join(cfg.DataDir, "run"), logFile: filepath.Join(cfg.DataDir, "pgbouncer.log")},
		reads: &service{
			cfg: cfg, reads: true, dir: filepath.Join(cfg.DataDir, "ro"),
			logFile: filepath.Join(cfg.DataDir, "pgbouncer-read.log"),
		},
	}
}

const (
	// interval is the time between checks of PgBouncer while the cluster state is unchanged.
	interval = time.Second
	// requestTimeout is how long the supervisor process may take for a request that does not wait for clients.
	requestTimeout = 10 * time.Second
)

// Run reconciles PgBouncer with the cluster state until ctx is done, and then returns nil. PgBouncer keeps running.
func (n *Node) Run(ctx context.Context) error {
	var loops sync.WaitGroup
	for _, s := range []*service{n.writes, n.reads} {
		loops.Go(func() { n.keep(ctx, s) }) // separate loops, so that a hung PgBouncer does not delay the other
	}
	loops.Go(func() { (&poolChecker{Node: n, verified: map[*service]verification{}}).run(ctx) })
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

// LogFiles returns the paths of the poolers' logs, which need not exist.
func (n *Node) LogFiles() []string { return []string{n.writes.logFile, n.reads.logFile} }

// AddToReport adds the state of PgBouncer, or of the hook that replaces it, to r if the spec has a pooler.
func (n *Node) AddToReport(r *state.Report) {
	r.Pooler, r.ReadPooler = n.writes.report.Load(), n.reads.report.Load()
	rec := n.cfg.Record()
	r.Conditions = append(r.Conditions, n.unenforcedHBA(rec)...)
	usesHook := rec.Spec != nil && rec.Spec.Pooler != nil && rec.Spec.Pooler.Hook != nil
	if r.Pooler != nil && usesHook {
		r.PoolerHook = &state.HookReport{Problem: r.Pooler.Problem, Held: r.Pooler.Held}
		r.Pooler = nil
	}
	if r.Pooler != nil {
		r.Pools = cmp.Or(n.pools.Load(), &state.PoolsReport{State: state.PoolsUnknown, Reason: "it has not been checked yet"})
	}
}

// update reconciles one PgBouncer with the cluster state. It reports whether to call it again soon.
func (n *Node) update(ctx context.Context, s *service) (again bool) {
	rec := n.cfg.Record()
	if !rec.Formed() || rec.Spec == nil {
		return false // this ramd has just started, or the cluster has no spec yet
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, ok := rec.Spec.Node(n.cfg.Node); !ok || !s.wanted(rec.Spec.Pooler) {
		s.report.Store(nil)
		s.warnOfRejection("")
		if err := s.stop(ctx); err != nil {
			n.cfg.Logger.Warn().Err(err).Msg("could not stop PgBouncer, which the spec no longer has; retrying")
			return true
		}
		// The two poolers share one login role, which the loop for writes maintains.
		return !s.reads && n.removeLogin(ctx, rec)
	}
	if rec.SystemID == 0 {
		return true // PostgreSQL is yet to be set up
	}
	status, err := n.keepRunning(ctx, rec, s)
	if !errors.Is(ctx.Err(), context.Canceled) {
		s.recordStatus(rec, status, err)
		n.sampleIfDue(ctx, s, status)
	}
	return true
}

// keepRunning starts the process if necessary, and sends it the settings derived from rec.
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
		return pgbouncer.Status{}, errors.Join(err, s.stop(ctx)) // the host may no longer allow its commands
	}
	if err != nil {
		return pgbouncer.Status{}, err
	}
	if s.reads {
		settings = forReaders(settings, rec, n.cfg.Node, s.dir)
	}
	s.settings.Store(&settings)
	return s.keepRunning(ctx, settings, inst.SystemUser())
}

// Drain pauses the clients, and waits up to the spec's hold timeout for their open transactions. The poolers
// serve no client afterwards, so Stop must follow. It is not an error if they are not running.
func (n *Node) Drain(ctx context.Context) error {
	rec := n.cfg.Record()
	if rec.Spec == nil || rec.Spec.Pooler == nil {
		return nil
	}
	limit := rec.Spec.Pooler.HoldTimeout.Std()
	ctx, cancel := context.WithTimeout(ctx, limit+requestTimeout)
	defer cancel()
	return n.both(rec.Spec.Pooler, func(s *service) error {
		if _, err := (pgbouncer.Client{Dir: s.dir}).Drain(ctx, limit); !isNotRunning(err) {
			return err
		}
		return nil
	})
}

// Stop stops PgBouncer and its supervisor processes. It is not an error if they are not running.
func (n *Node) Stop(ctx context.Context) error {
	return errors.Join(n.writes.stop(ctx), n.reads.stop(ctx))
}

// Hold pauses this node's clients for a planned change of the primary. It returns when no client is in a transaction,
// or after the spec's hold timeout with the transactions that are still open. Clients that read from a standby are not
// paused.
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

// Resume resumes this node's clients after a planned change was canceled.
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

// both calls do concurrently for each PgBouncer that the spec enables.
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
