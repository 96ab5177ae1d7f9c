package leader

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Store replicates the cluster state through Raft.
type Store interface {
	// Record returns the latest cluster state that this node has applied. It is never nil.
	Record() *state.Record
	// Changed returns a channel that is closed at the next change of the cluster state.
	Changed() <-chan struct{}
	// Propose replicates a command and returns the error of state.Transition.
	Propose(ctx context.Context, cmd state.Command) error
}

// Group changes the members of the Raft group.
type Group interface {
	Members() []state.RaftMember
	SetVoter(ctx context.Context, node string, voter bool) error
	// TransferLeadership makes another voter the Raft leader.
	TransferLeadership(ctx context.Context, node string) error
	// SetAddress changes the address of a member.
	SetAddress(ctx context.Context, node string, to state.RamdAddress) error
	// Remove removes a member. If the member is this node, Remove transfers the leadership first and returns
	// ErrLeadershipTransferred.
	Remove(ctx context.Context, node string) error
}

// ErrLeadershipTransferred is returned by Group.Remove when this node has transferred its leadership. Run then returns
// soon.
var ErrLeadershipTransferred = errors.New("the Raft leadership was transferred to another node")

// Config configures a Leader. All fields except Push, PushEpoch, Peers, PrepareShutdown and Poolers are required.
type Config struct {
	Name   string // of this node; it is recorded as the author of its commands
	Store  Store
	Group  Group
	Logger zerolog.Logger
	// Push sends a new assignment to its node immediately. It must not block. If the push fails, the node receives the
	// assignment in the response to its next report.
	Push func(node string, a state.Assignment)
	// FlushDisks performs a test write to the disks of a data node, and then awaits the response of its server to a new
	// session. It returns when ctx is done at the latest. It may be nil.
	FlushDisks func(ctx context.Context, node string) error
	// PushEpoch sends the epoch of a barrier to a node immediately. It must not block. If it is nil or fails, the node
	// receives the epoch in the response to its next report.
	PushEpoch func(node string, epoch state.Epoch)
	// Peers monitors the primary through the other nodes. If it is nil, a failure is detected only from the primary's
	// reports.
	Peers Peers
	// PrepareShutdown runs checkpoints on the primary before a planned stop, for as long as they make progress. It
	// returns an error only if the server is known to be unable to shut down cleanly. It may be nil.
	PrepareShutdown func(ctx context.Context, primary string) error
	// Poolers hold their clients during a planned change of the primary. It may be nil.
	Poolers Poolers
	// UnreachableAfter is the time without a report after which a node counts as
	// unreachable.
	UnreachableAfter time.Duration
	// Interval is the time between two rounds of the loop when nothing changes.
	Interval time.Duration
}

// Leader is the control loop, together with its view of the nodes. All methods except Run may be called concurrently,
// whether or not Run is running.
type Leader struct {
	cfg      Config
	observer atomic.Pointer[observer] // nil while this node is not the leader
	// postponed is the latest aborted planned change, or nil if another change has begun since. See postponedFor.
	postponed atomic.Pointer[postponement]
}

// New returns a Leader that does nothing until Run is called.
func New(cfg Config) *Leader { return &Leader{cfg: cfg} }

// Report stores the report of an agent. It returns false if this node is not the leader.
func (l *Leader) Report(r state.Report) bool {
	o := l.observer.Load()
	if o != nil {
		o.add(r, time.Now())
	}
	return o != nil
}

// Wake starts a round of the loop immediately. It does nothing if this node is not the leader.
func (l *Leader) Wake() {
	if o := l.observer.Load(); o != nil {
		o.wake()
	}
}

// IsRunning reports whether Run is running, that is, whether this node is the leader and collects reports.
func (l *Leader) IsRunning() bool { return l.observer.Load() != nil }

// Observed returns the latest state of all members. It is empty if this node is not the leader.
func (l *Leader) Observed() state.Observed {
	o := l.observer.Load()
	if o == nil {
		return state.Observed{}
	}
	rec := l.cfg.Store.Record()
	obs := o.observed(rec)
	obs.Leader = l.cfg.Name
	obs.Raft = l.cfg.Group.Members()
	obs.Now = time.Now().UTC()
	obs.Postponed = l.postponedFor(rec)
	return obs
}

// PrimaryWAL returns the result of state.Reports.SlotPositions, and the end of WAL in the primary's latest report. Both
// are empty if there is no such report.
func (l *Leader) PrimaryWAL() (slots map[string]pg.LSN, end pg.LSN) {
	o := l.observer.Load()
	rec := l.cfg.Store.Record()
	now := time.Now()
	if o == nil {
		return nil, 0
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.reports.SlotPositions(rec, now), o.reports.Latest(rec.Primary, now).Report.Server.LSN
}

// Plan returns the plan that would make the cluster match the desired spec.
func (l *Leader) Plan(desired *spec.Cluster) planner.Plan {
	return planner.Diff(desired, l.cfg.Store.Record(), l.Observed())
}

// ReadyToDecide reports whether every member in the active site has reported to this leader, or
// Config.UnreachableAfter has passed. No step begins until then.
func (l *Leader) ReadyToDecide() bool {
	o := l.observer.Load()
	rec := l.cfg.Store.Record()
	if o == nil {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.reports.Complete(rec, time.Now())
}
