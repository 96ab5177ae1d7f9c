// Package gitsource is the loop with which the Raft leader follows the spec's Git source. It fetches and inspects the
// head commit, and proposes the decisions of package gitsync. It runs alongside the leader's main loop, which never
// waits for it, and keeps only caches: a new leader continues from the cluster state.
package gitsource

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/gitrepo"
)

// recheckInterval is how often the loop runs while it depends on reports, which do not change the cluster state.
const recheckInterval = 500 * time.Millisecond

// Store provides the replicated cluster state.
type Store interface {
	Record() *state.Record
	// Changed returns a channel that is closed when the cluster state next changes.
	Changed() <-chan struct{}
	ProposeRecord(ctx context.Context, cmd state.Command) (*state.Record, error)
}

// Leader provides the reports of the nodes.
type Leader interface {
	ReadyToDecide() bool
	Observed() state.Observed
}

// Config is the argument of New. All fields but Bootstrap are required.
type Config struct {
	Node   string
	Reader Reader
	// Bootstrap is the source until the first revision; nil if ramd was started without --git-url.
	Bootstrap *spec.Source
	Store     Store
	Leader    Leader
	// Plan returns the plan for a spec, including the checks on the hosts that the stage permits.
	Plan   func(context.Context, *spec.Cluster, approval.Stage) planner.Plan
	Audit  func(api.AuditEntry)
	Logger zerolog.Logger
}

// Loop follows the source while Run runs. Its other methods may be called concurrently at any time.
type Loop struct {
	cfg     Config
	running sync.Mutex    // held by Run, whose next call may begin before the last one has ended
	wake    chan struct{} // capacity 1

	mu sync.Mutex // guards the fields below
	// requested counts the requests for a fetch. served counts the requests whose fetch has been processed.
	requested, served uint64
	// servedVersion is the first state.Source.Version that includes the outcome of the served fetch.
	servedVersion uint64
	head          *spec.Cluster
	fetchedAt     time.Time
}

// New returns a Loop that does nothing until Run is called.
func New(cfg Config) *Loop { return &Loop{cfg: cfg, wake: make(chan struct{}, 1)} }

// Sync requests a fetch and returns immediately. Requests that arrive during a fetch share the next one.
func (l *Loop) Sync() {
	l.mu.Lock()
	l.requested++
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// Status returns the status of the source, or nil if the cluster follows none. plan is the plan for the current
// revision.
func (l *Loop) Status(rec *state.Record, plan planner.Plan) *gitsync.Status {
	s := gitsync.StatusOf(rec, gitsync.Rules(rec, l.cfg.Bootstrap), plan, time.Now())
	if s != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		// The fetch may have been processed since the caller read rec.
		s.FetchedAt, s.Fetching = l.fetchedAt, l.served < l.requested || rec.Source.Version < l.servedVersion
	}
	return s
}

// Head returns the spec of the head commit; nil if it is invalid, or this leader has not fetched it.
func (l *Loop) Head() *spec.Cluster {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.head
}

// result is the outcome of one fetch.
type result struct {
	serves    uint64       // Loop.requested when the fetch began
	rules     *spec.Source // nil if the fetch was canceled
	basis     basis        // the basis when the fetch began
	candidate gitsync.Candidate
	err       error
}

// nextFetch returns the time until the next periodic fetch.
func (r result) nextFetch() time.Duration {
	if errors.Is(r.err, gitrepo.ErrTooLarge) { // each attempt transfers as much as the limit allows
		return max(r.rules.Interval.Std(), time.Hour)
	}
	return r.rules.Interval.Std()
}

// basis is the part of the cluster state on which a decision about a commit depends.
type basis struct {
	version, revision uint64
	paused            bool
}

func basisOf(rec *state.Record) basis {
	return basis{rec.Source.Version, rec.Revision, rec.Pause != nil}
}

// leadership is the state of one call of Run.
type leadership struct {
	*Loop
	rules   *spec.Source
	results chan result
	// cancel ends the fetch in progress; nil if there is none.
	cancel context.CancelFunc
	// begun is Loop.requested when the last fetch began.
	begun uint64
	// latest is the last result under the current rules; nil if there is none. decided is the basis on which latest was
	// processed; nil if it has not been processed yet.
	latest  *result
	decided *basis
}

// Run follows the source until ctx is done. The caller must cancel ctx when this node loses the leadership.
func (l *Loop) Run(ctx context.Context) {
	l.running.Lock()
	defer l.running.Unlock()
	lead := leadership{Loop: l, results: make(chan result, 1)}
	defer lead.close()
	poll, recheck := time.NewTimer(0), time.NewTimer(0)
	for ctx.Err() == nil {
		changed := l.cfg.Store.Changed()
		recheck.Stop()
		if after := lead.round(ctx); after > 0 {
			recheck.Reset(after)
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-l.wake:
		case <-recheck.C:
		case <-poll.C:
			if lead.cancel == nil && lead.rules != nil {
				l.Sync()
			}
		case r := <-lead.results:
			if lead.receive(r) {
				poll.Reset(r.nextFetch())
			}
		}
	}
}

// receive ends the fetch in progress, and reports whether its result is valid under the current rules.
func (l *leadership) receive(r result) bool {
	l.cancel()
	l.cancel = nil
	if r.rules == nil || !reflect.DeepEqual(r.rules, l.rules) {
		return false
	}
	l.latest, l.decided = &r, nil
	return true
}

// close waits for the fetch in progress, and discards cached data that another leader may invalidate.
func (l *leadership) close() {
	if l.cancel != nil {
		l.cancel()
		<-l.results
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.served = l.requested
	l.servedVersion = 0
	l.head = nil
	l.fetchedAt = time.Time{}
}

// round starts a fetch if one was requested, and proposes the pending decisions. It returns the time after which it must
// run again even if nothing changes; zero for never.
func (l *leadership) round(ctx context.Context) time.Duration {
	rec := l.cfg.Store.Record()
	if rules := gitsync.Rules(rec, l.cfg.Bootstrap); !reflect.DeepEqual(rules, l.rules) {
		// Results under the old rules are void, including that of a fetch in progress.
		l.rules = rules
		l.latest = nil
		if l.cancel != nil {
			l.cancel()
		}
		l.Sync()
	}
	if l.rules == nil {
		return 0
	}
	if !rec.Formed() || !l.cfg.Leader.ReadyToDecide() {
		// A decision needs the nodes' reports, which a new leader still lacks. The fetch can already begin.
		l.startFetch(ctx, rec)
		return recheckInterval
	}
	rec, err := l.decide(ctx, rec)
	switch {
	case errors.Is(err, state.ErrStale), ctx.Err() != nil:
		// The cluster state has changed meanwhile, or the leadership has ended. Neither needs a warning.
		return recheckInterval
	case err != nil:
		l.cfg.Logger.Warn().Err(err).Msg("could not record the state of the Git source; retrying")
		return recheckInterval
	}
	l.startFetch(ctx, rec)
	switch s := rec.Source; {
	case s.RollingOut && s.Override == nil:
		// The end of a rollout shows only in reports. It is not tracked while a spec from elsewhere overrides the
		// commit.
		return recheckInterval
	case s.Suspension != nil && !s.Suspension.Until.IsZero():
		return max(time.Millisecond, time.Until(s.Suspension.Until))
	}
	return 0
}

// startFetch begins a fetch if one was requested and none is in progress.
func (l *leadership) startFetch(ctx context.Context, rec *state.Record) {
	l.mu.Lock()
	requested := l.requested
	l.mu.Unlock()
	if l.cancel != nil || l.begun == requested {
		return
	}
	var previous gitsync.Candidate
	if l.latest != nil {
		previous = l.latest.candidate
	}
	ctx, l.cancel = context.WithCancel(ctx)
	l.begun = requested
	go func(r result) {
		r.candidate, r.err = l.cfg.Reader.read(ctx, *r.rules, rec.Source, previous)
		if ctx.Err() != nil {
			r.rules = nil
		}
		l.results <- r
	}(result{serves: requested, rules: l.rules, basis: basisOf(rec)})
}

// decide proposes the progress of the rollout and the outcome of the latest fetch. It returns the new cluster state.
func (l *leadership) decide(ctx context.Context, rec *state.Record) (*state.Record, error) {
	var obs state.Observed
	if rec.Source.RollingOut {
		obs = l.cfg.Leader.Observed()
	}
	rec, err := l.propose(ctx, rec, gitsync.Track(rec, obs, time.Now().UTC()))
	r := l.latest
	if err != nil || r == nil {
		return rec, err
	}
	if l.decided != nil && *l.decided == basisOf(rec) {
		// This fetch has been processed, and nothing that could alter the decision has changed.
		return rec, nil
	}
	if !reflect.DeepEqual(r.rules, gitsync.Rules(rec, l.cfg.Bootstrap)) {
		return rec, state.ErrStale
	}
	var update *state.UpdateSource
	switch {
	case r.err != nil:
		update = gitsync.FetchFailed(rec, r.err.Error(), isUnreachable(r.err), time.Now().UTC())
	case r.basis != basisOf(rec) && !r.candidate.Applied(rec):
		// The fetch predates a change of the cluster state, and the branch may have moved in between, as when an
		// operator pushes a revert and then resumes. Fetch again.
		l.latest = nil
		l.Sync()
		return rec, nil
	default:
		update = l.decideCommit(ctx, rec, r.candidate)
	}
	if rec, err = l.propose(ctx, rec, update); err != nil {
		return rec, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.served, l.servedVersion = r.serves, rec.Source.Version
	if r.err == nil && l.decided == nil {
		// Only the first decision about a fetch records its time.
		l.head, l.fetchedAt = r.candidate.Spec, time.Now().UTC()
	}
	l.decided = new(basisOf(rec))
	return rec, nil
}

// decideCommit returns the update for a fetched commit, or nil. A commit that changes where the cluster fetches is
// rejected unless that source works. It is tried last, so that no credential goes to a URL that awaits approval.
func (l *leadership) decideCommit(ctx context.Context, rec *state.Record, c gitsync.Candidate) *state.UpdateSource {
	plan := func(c *spec.Cluster, stage approval.Stage) planner.Plan { return l.cfg.Plan(ctx, c, stage) }
	update := gitsync.Decide(rec, c, plan, time.Now().UTC())
	if update == nil || update.Accept == nil || c.Spec.Source.SameFetch(*l.rules) {
		return update
	}
	if err := l.cfg.Reader.tryNext(ctx, c); err != nil {
		c.Invalid = gitrepo.Printable(err.Error())
		// An invalid candidate is rejected without a plan.
		return gitsync.Decide(rec, c, nil, time.Now().UTC())
	}
	return update
}

// propose replicates an update, which may be nil, and returns the new cluster state.
func (l *Loop) propose(ctx context.Context, rec *state.Record, u *state.UpdateSource) (*state.Record, error) {
	if u == nil {
		return rec, nil
	}
	if err := ctx.Err(); err != nil {
		return rec, err // the checks on the hosts were interrupted
	}
	cmd := state.Command{At: time.Now().UTC(), By: l.cfg.Node, UpdateSource: u}
	if u.Accept != nil {
		cmd.By = u.Accept.Origin.Commit.Author
	}
	next, err := l.cfg.Store.ProposeRecord(ctx, cmd)
	if err != nil {
		return rec, err
	}
	for _, e := range u.Events {
		l.cfg.Logger.Info().Str("event", e.Message).Str("reason", e.Reason).Msg("the state of the Git source has changed")
	}
	if u.Accept != nil {
		commit := u.Accept.Origin.Commit
		l.cfg.Audit(api.AuditEntry{
			At: cmd.At, Who: "source", By: commit.Author, Remote: l.cfg.Node, Method: http.MethodPost, Path: api.Prefix + "/apply",
			Action: fmt.Sprintf("Apply commit %s, %s.", commit.ID, commit.Describe()), Status: http.StatusOK,
		})
	}
	return next, nil
}
