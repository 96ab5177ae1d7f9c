package agent

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// Host is the local PostgreSQL: its data directory and its server.
type Host interface {
	// Observe returns the state of the data directory and of the server. It is called by one goroutine at a time, and
	// never while Execute runs. On error, the state holds the facts observed before the failure; see
	// nodeplan.HostState.Partial.
	Observe(ctx context.Context, a state.Assignment) (nodeplan.HostState, error)
	// Execute executes one action. When ctx is done, it returns promptly and leaves a state that Observe recognizes.
	Execute(ctx context.Context, a state.Assignment, action nodeplan.Action, progress func(done, total pg.Bytes)) error
	// Exited receives a value when the server has exited unexpectedly, or one of its processes may have crashed.
	Exited() <-chan struct{}
	// RenewLease replaces the lease of the server, and ends a delegation. It may be called at any time.
	RenewLease(ctx context.Context, lease liveness.Lease) error
	// DelegateLease lets the synchronous standbys renew a delegable lease of a term. Both the delegation and each
	// renewal last for the given duration. It may be called at any time.
	DelegateLease(ctx context.Context, term uint64, duration time.Duration) error
	// Probe performs a write, in a session that no concurrent call uses. The error is ErrRejected if the server has
	// responded with an error, and ErrNoConnection if the connection failed before ctx was done. Any other error means
	// that the server did not respond. Probe may be called at any time.
	Probe(ctx context.Context) error
	// Ping returns the state of the server without changing anything, or pg.ServerUnresponsive when ctx ends first. It
	// is called while Execute runs.
	Ping(ctx context.Context) pg.ServerState
}

// ErrImpossible marks an error of Host.Execute that a retry cannot fix.
var ErrImpossible = errors.New("retrying will not help")

// ErrNoPrimary marks an error of Host.Execute that concerns the connection to the primary, and not the local data.
var ErrNoPrimary = errors.New("no connection to the primary")

// Mark returns an error that has the text of err, and matches both err and kind.
func Mark(kind, err error) error { return markedError{err, kind} }

type markedError struct {
	error
	kind error
}

func (e markedError) Unwrap() []error { return []error{e.error, e.kind} }

// ErrNoConnection marks an inconclusive error of Host.Probe: the connection failed, so the server may or may not be
// hung.
var ErrNoConnection = errors.New("no connection to the local PostgreSQL")

// ErrRejected marks an error of Host.Probe with which the server has responded. Such a server does not hang.
var ErrRejected = errors.New("the local PostgreSQL has rejected the probe")

// LeaderClient sends reports to the Raft leader.
type LeaderClient interface {
	// Report sends a report and returns the leader's reply.
	Report(ctx context.Context, r state.Report) (Instructions, error)
}

// Instructions are sent by the leader to a node, either in response to a report or as a push.
type Instructions struct {
	// Receiver is the incarnation of the node to which a push is addressed.
	Receiver string `json:"receiver,omitempty"`
	// Assignment is the desired state of the node. Before it replies to a report, the sender has confirmed its
	// leadership with a majority of the voters.
	Assignment state.Assignment `json:"assignment"`
	// Timeouts are from a cluster state that is at least as recent as Assignment.
	Timeouts state.Timeouts `json:"timeouts,omitzero"`
	// Epoch is the leader's latest epoch. For a new one, the agent observes its host and reports immediately.
	Epoch state.Epoch `json:"epoch,omitzero"`
	// Paused is set while the cluster is paused. The agent keeps observing the host, but changes nothing.
	Paused bool `json:"paused,omitempty"`
	// OtherPrimary is set if another server is a primary and no lease fences either of the two. Paused is then set too,
	// and even a restart in progress is not completed.
	OtherPrimary bool `json:"other_primary,omitempty"`
	// LatestRun is the number of the latest run. When it increases, a failed action is retried immediately: an operator
	// may have started the run after a repair.
	LatestRun uint64 `json:"latest_run,omitempty"`
	// PrimarySlots is the result of state.Reports.SlotPositions. It is empty when that is not known.
	PrimarySlots map[string]pg.LSN `json:"primary_slots,omitempty"`
	// PrimaryLSN is the end of the primary's WAL, or zero when that is not known.
	PrimaryLSN pg.LSN `json:"primary_lsn,omitempty"`
	// Retention specifies which WAL of the primary of Assignment.Term a WAL witness must keep.
	Retention pg.WALRetention `json:"retention,omitzero"`
	// Revision is the revision of the spec that the leader has.
	Revision uint64 `json:"revision,omitempty"`
	// Version is the state.Record.Version of the leader.
	Version uint64 `json:"version,omitempty"`
	// Jobs are the operations in progress whose jobs the node runs, oldest first.
	Jobs []state.Operation `json:"jobs,omitempty"`
}

// Config configures an Agent.
type Config struct {
	Name        string
	Incarnation string
	Version     string
	// Host is nil on a witness.
	Host   Host
	Leader LeaderClient
	Voters Voters
	// JobRunner is nil where no backup jobs are run.
	JobRunner JobRunner
	// FollowWAL carries out the part of an assignment in which ramd itself receives or relays WAL. ctx is done when the
	// assignment is replaced. It may be nil.
	FollowWAL func(ctx context.Context, a state.Assignment)
	// FlushDisks performs a test write to the server's disks, and returns when ctx is done at the latest. It may be nil.
	FlushDisks func(ctx context.Context) error
	// AddToReport adds further information about the host to a report. It must do no I/O, because health
	// checks wait for it. Calls never overlap. It may be nil.
	AddToReport func(*state.Report)
	// ExpireChecks makes the next Host.Observe repeat the checks whose results it otherwise reuses. It is called for each
	// barrier, and must not block. It may be nil.
	ExpireChecks func()
	// Timeouts returns the timeouts in this node's copy of the cluster state.
	Timeouts func() state.Timeouts
	// Record returns this node's copy of the cluster state, which is never nil.
	Record func() *state.Record
	Logger zerolog.Logger
	// Interval is the time between two observations, and between two reports, when
	// nothing changes.
	Interval time.Duration
}

// Agent runs the loops of one host. All methods but Run may be called concurrently.
type Agent struct {
	cfg Config
	// These channels wake the sync, report and lease loops, and a report loop that waits
	// for a leader. Each holds at most one value and is never closed.
	syncSignal, reportSignal, leaseSignal, newLeaderSignal chan struct{}
	// firstObservation is closed by the sync loop after its first observation.
	firstObservation     chan struct{}
	firstObservationOnce sync.Once

	// reportMu is held while a report is built, so that Config.AddToReport receives the observations in order. mu may be
	// acquired after it.
	reportMu sync.Mutex

	mu sync.Mutex // guards the fields below
	// assignment is zero until a live leader has sent one. Until then the agent changes nothing on the host (rule S4).
	assignment state.Assignment
	// rejected is a later assignment that this version cannot carry out, and rejection is the reason. Both are zero if
	// there is none; otherwise paused is set.
	rejected        state.Assignment
	rejection       *state.Problem
	paused          bool
	latestRun       uint64
	hasObserved     bool
	hostState       nodeplan.HostState
	action          *runningAction
	failure         nodeplan.Failure
	retryAt         time.Time // of the action that has failed
	specFileProblem string    // Report.SpecFileProblem
	lastReport      time.Time
	// observingSince is when the running call of Host.Observe began; zero if none runs.
	observingSince time.Time
	// epoch is the latest epoch received. stamp is the stamp of hostState, and reportedStamp that of the last report.
	epoch                state.Epoch
	stamp, reportedStamp nodeplan.Stamp
	// lastResponse is when Host.Probe last succeeded, and lastQuery when Host.Observe last queried the server
	// successfully.
	lastResponse, lastQuery time.Time
	// lastKnown is when the state of the server was last known, as a value of activeTime.
	lastKnown time.Duration
	// lastStreaming is when the local server was last observed in any state other than a standby that receives no WAL.
	lastStreaming time.Time
	// lastAdvance is when an observation last had a new WAL position, or a new serial in its stamp.
	lastAdvance time.Time
	// probeUnanswered is set from the start of a probe until one succeeds. unansweredSince is that start, as a value of
	// activeTime.
	probeUnanswered bool
	unansweredSince time.Duration
	// probeFailed is set if the latest probe that has ended had no response.
	probeFailed bool
	// cancelAction cancels the running action, except for the part that Committed protects; abortAction cancels the
	// whole action. Both are nil if no action is running.
	cancelAction, abortAction context.CancelFunc
	// cancelWAL ends the latest call of Config.FollowWAL; nil if there is none.
	cancelWAL context.CancelFunc
	// restarting is set from the time a server is stopped for a restart until it runs again or fails to start. A pause
	// takes effect only after that.
	restarting bool
	// promoted is set from the end of a promotion until the next observation.
	promoted bool
	// startedPrimary is set from the end of a start as the primary until the next observation.
	startedPrimary bool

	// jobs are the jobs that the leader has assigned, oldest first.
	jobs []*runningJob

	// requeues is the number of consecutive early observations. Only the sync loop uses it.
	requeues int

	// leaseMu guards lease, the latest one from the voters. It is held while that is passed to the Host, so that a
	// delegable lease never overtakes a later one that is not. mu may be acquired after it.
	leaseMu sync.Mutex
	lease   liveness.Lease

	disks          liveness.DiskWatch
	latestTimeouts latestTimeouts
	clock          activeClock
	background     sync.WaitGroup // requests to voters, jobs, and watchServer
}

// runningAction is the progress of an action.
type runningAction struct {
	step     state.StepKind
	started  time.Time
	progress progress
	// server is the latest result of Host.Ping, and pingedAt its time. Both are zero before the first one.
	server   pg.ServerState
	pingedAt time.Time
	// ended is set when the action has finished. The action stays in the reports until the next observation; otherwise
	// the leader would mistake the state before the action for the current one.
	ended bool
}

// New returns an Agent that does nothing until Run is called.
func New(cfg Config) *Agent {
	return &Agent{
		cfg:        cfg,
		syncSignal: make(chan struct{}, 1), reportSignal: make(chan struct{}, 1),
		leaseSignal: make(chan struct{}, 1), newLeaderSignal: make(chan struct{}, 1),
		firstObservation: make(chan struct{}),
	}
}

// Run runs the loops until ctx is done, and always returns nil: a failed action is reported and retried.
func (a *Agent) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return a.reportLoop(ctx) })
	if a.cfg.Host != nil {
		group.Go(func() error { return a.syncLoop(ctx) })
		group.Go(func() error { return a.leaseLoop(ctx) })
		group.Go(func() error { return a.probeLoop(ctx) })
	}
	if a.cfg.FollowWAL != nil {
		group.Go(func() error { return a.walLoop(ctx) })
	}
	defer a.background.Wait()
	return group.Wait()
}

// Assign accepts instructions that the leader has pushed. They are ignored until the leader has responded to a report
// of this process: a push may be stale, and its sender may no longer be the leader (rule S4).
func (a *Agent) Assign(pushed Instructions) {
	a.follow(pushed, true)
	if len(pushed.Jobs) > 0 {
		signal(a.reportSignal) // a job starts only from the response to a report, because pushes may arrive out of order
	}
}

// SetSpecFileProblem sets the problem with the watched spec file that reports include.
func (a *Agent) SetSpecFileProblem(text string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.specFileProblem != text {
		a.specFileProblem = text
		signal(a.reportSignal)
	}
}

// EnterEpoch makes the agent observe its host and report, unless it has already received the epoch.
func (a *Agent) EnterEpoch(epoch state.Epoch) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.enterEpoch(epoch)
}

// SyncNow wakes the sync loop.
func (a *Agent) SyncNow() { signal(a.syncSignal) }

// ReportNow sends a report immediately. Call it when there is a new leader.
func (a *Agent) ReportNow() {
	signal(a.newLeaderSignal)
	signal(a.reportSignal)
}

// signal wakes the loop that reads c.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// follow passes the leader's instructions to the sync loop. pushed is false for the response to a report. An outdated
// assignment is ignored, and an invalid one pauses the agent. A new one may cancel the running action, and discards the
// last failure.
func (a *Agent) follow(in Instructions, pushed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	// These three apply even if the assignment is ignored.
	a.retryForNewRun(in.LatestRun)
	a.enterEpoch(in.Epoch)
	a.latestTimeouts.add(in.Timeouts)
	next := in.Assignment
	if !nodeplan.Accepts(a.latestAssignment(), next, pushed) {
		return
	}
	// During an adoption, another server has turned out to be a primary, and no lease stops either of the two. Even the
	// part of an action that a pause would let finish is aborted.
	if in.OtherPrimary {
		a.restarting = false // a server that was stopped for a restart must now stay down
		if a.abortAction != nil {
			a.abortAction()
		}
	}
	if problem := nodeplan.Rejection(next); problem != nil {
		a.reject(next, problem)
		return
	}
	a.rejected = state.Assignment{}
	a.rejection = nil
	// The serial is the version of an assignment, but the leader adds a new cluster's system identifier without raising
	// it.
	sameAssignment := next.Serial == a.assignment.Serial && next.SystemID == a.assignment.SystemID
	if sameAssignment && a.paused == in.Paused {
		return
	}
	if a.cancelAction != nil && nodeplan.Interrupts(a.assignment, next, in.Paused) {
		// The running action is no longer wanted, but gets a moment to finish by itself.
		time.AfterFunc(cancelGrace, a.cancelAction)
	}
	if next.Serial != a.assignment.Serial {
		// ramd's own receiving or relaying of WAL starts again with the new assignment.
		if a.cancelWAL != nil {
			a.cancelWAL()
		}
		a.failure = nodeplan.Failure{}
	}
	a.assignment = next
	a.paused = in.Paused
	signal(a.syncSignal)
	signal(a.leaseSignal)
}

// latestAssignment returns the leader's latest assignment, even if it was rejected. The caller holds mu.
func (a *Agent) latestAssignment() state.Assignment {
	if a.rejection != nil {
		return a.rejected
	}
	return a.assignment
}

// reject pauses the agent until it receives a valid assignment. It must not continue with the previous one, which the
// leader has replaced (S4). The caller holds mu.
func (a *Agent) reject(next state.Assignment, problem *state.Problem) {
	if next.Serial != a.rejected.Serial {
		a.cfg.Logger.Error().Uint64("serial", next.Serial).Str("reason", problem.Text).Msg("rejected an assignment")
		if a.cancelAction != nil {
			a.cancelAction()
		}
		signal(a.reportSignal)
	}
	a.rejected = next
	a.rejection = problem
	a.paused = true
	signal(a.leaseSignal)
}

// enterEpoch requests an observation if the epoch is new. The leader raises its epoch when a request must wait for
// observations that begin after that request. The caller holds mu.
func (a *Agent) enterEpoch(epoch state.Epoch) {
	if a.epoch.Reaches(epoch) {
		return
	}
	a.epoch = epoch
	if a.cfg.ExpireChecks != nil {
		a.cfg.ExpireChecks() // the observation must not reuse earlier results
	}
	if a.cfg.Host == nil {
		signal(a.reportSignal) // a witness has no host to observe
	} else {
		signal(a.syncSignal)
	}
}

// nextStamp returns the stamp for an observation that begins now. The caller holds mu.
func (a *Agent) nextStamp() nodeplan.Stamp {
	return nodeplan.Stamp{Serial: a.assignment.Serial, Epoch: a.epoch}
}

// cancelGrace is how long an action may continue after a new assignment has made it unnecessary. Most actions finish
// within this time. Canceling one closes its PostgreSQL session, and opening another takes longer.
const cancelGrace = 50 * time.Millisecond

// retryForNewRun ends the backoff of a failed action when a new run has begun. The caller
// holds mu.
func (a *Agent) retryForNewRun(run uint64) {
	if run <= a.latestRun {
		return
	}
	a.latestRun = run
	if a.failure.Action != nodeplan.ActNone {
		a.failure.Attempts, a.retryAt = 0, time.Time{}
		signal(a.syncSignal)
	}
}
