package daemon

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/links"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/feature"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/cmd/internal/node/witness"
	"github.com/ramhq/ram/cmd/internal/ramd/gitsource"
	"github.com/ramhq/ram/cmd/internal/ramd/notifier"
	"github.com/ramhq/ram/cmd/internal/ramd/specwatch"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// membership is one membership of this ramd in its cluster: from opening the Raft directory until
// ramd stops, or the node is removed from the cluster.
type membership struct {
	start    Start
	dataDir  string
	opts     Options
	logs     *logs.Log
	log      zerolog.Logger
	warnings *logs.Warnings // those of the Daemon
	audit    httpapi.Auditor
	// auditedChange maps each node to the latest audit log entry about its watched spec file.
	auditedChange sync.Map
	// specFileEdit is the value of Report.SpecFileEdit.
	specFileEdit atomicString
	sensitive    sensitiveCache
	// collectorLookup finds the files of the logging collector.
	collectorLookup singleflight.Group

	identity    *peer.IdentityFile
	credentials *transport.Credentials    // for the calls between members
	files       atomic.Pointer[fileState] // the latest result of watchFiles, or nil
	// specFiles and unshared are the latest results of watchSpecFiles and watchSharing, or nil.
	specFiles    atomic.Pointer[map[string]state.FileVersion]
	unshared     atomic.Pointer[[]state.Condition]
	findMarkerOn peer.Func[markerRequest, bool]

	resolver *transport.Resolver
	client   peer.Client
	raft     *raftstore.Store
	// raftTimeouts are the timeouts with which raft was opened.
	raftTimeouts raftstore.Timeouts
	store        statestore.Store // the cluster state, replicated by raft
	joiner       *joiner
	voter        *voter
	leader       *leading
	link         *leaderLink
	lastLeader   *lastLeader
	host         *localpg.Manager // nil on a witness
	witness      *witness.Service // nil on a data node
	spool        *witness.Spool   // nil on a witness
	clientPaths
	agent        *agent.Agent
	notifier     *notifier.Notifier
	sender       notifier.Sender
	gitSource    *gitsource.Loop
	links        *links.Checker
	paths        *links.PathMonitor
	prover       *links.Prover
	samplesOn    peer.Func[time.Time, []status.Sample]
	retryLinksOn peer.Func[string, struct{}]
	checkLinksOn peer.Func[[]state.Link, []state.LinkResult]

	// endpointClient sends the endpoint's heartbeats, which must not occupy a connection that the primary's lease needs.
	endpointClient peer.Client

	// features are the hooks of the optional features, and workers all background loops, including theirs.
	features []feature.Hooks
	workers  []local.Worker

	operator    operator.Services
	apiHandler  http.Handler // serves operators and load balancers
	peerServer  *peer.Server // serves other ramds
	balancers   clients.Balancers
	assignments sync.WaitGroup
	// notifying tracks the goroutines of the Notifier and the Git source loop. Only awaitNotifying waits for them.
	notifying sync.WaitGroup

	// These fields serve takeovers. searched is closed once watchForTakeover has searched for one.
	surveyOn    peer.Func[surveyRequest, surveyResponse]
	reservation reservation
	foundings   chan *founding
	searched    chan struct{}

	// remove ends the membership because the node was removed; the cause is errRemoved.
	remove context.CancelCauseFunc
	// ended is closed when this membership stops receiving requests. See Daemon.endMembership.
	ended chan struct{}
}

// atomicString is a string that several goroutines read and write.
type atomicString struct{ v atomic.Pointer[string] }

func (s *atomicString) Load() string {
	if p := s.v.Load(); p != nil {
		return *p
	}
	return ""
}

func (s *atomicString) Store(value string) { s.v.Store(&value) }

var (
	// errRemoved ends the membership of a node that was removed from the cluster.
	errRemoved = errors.New("removed from the cluster")
	// errOldTimeouts ends a membership so that the next one opens Raft with new timeouts.
	errOldTimeouts = errors.New("the Raft timeouts no longer match failover.detect")
)

// run returns nil when ctx is done, errRemoved if the node was removed, and errOldTimeouts or
// raftstore.ErrOverwritten if Raft must be reopened. A takeover ends it with a *founding or a *supersession. Any other
// error is fatal.
func (m *membership) run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	m.notifying.Go(func() { m.notifier.WatchLeader(ctx, m.leaderSeen) })
	group.Go(func() error { return m.raft.Run(ctx) })
	group.Go(func() error { return m.joiner.run(ctx) })
	group.Go(func() error { return m.raft.Lead(ctx, m.lead) })
	group.Go(func() error { return m.agent.Run(ctx) })
	group.Go(func() error { return m.followLeader(ctx) })
	group.Go(func() error { return m.voter.monitor(ctx) })
	group.Go(func() error { return m.awaitNewTimeouts(ctx) })
	group.Go(func() error { return m.watchForTakeover(ctx) })
	group.Go(func() error { return m.awaitFounding(ctx) })
	for _, w := range m.workers {
		group.Go(func() error { return w.Run(ctx) })
	}
	switch {
	case m.opts.Watch:
		group.Go(func() error { return specwatch.Run(ctx, m.specWatch()) })
	case m.start.problem != "":
		group.Go(func() error { return m.awaitFile(ctx) })
	}
	err := group.Wait()
	// A removal cancels ctx, so the goroutines do not return it as their error.
	if cause := context.Cause(ctx); errors.Is(cause, errRemoved) {
		return cause
	}
	return err
}

// close releases the resources of openMembership. It must be called after run has returned.
func (m *membership) close() {
	m.assignments.Wait()
	m.client.Close()
	m.endpointClient.Close()
	if m.witness != nil {
		m.witness.Close()
	}
	m.voter.close()
	if m.host != nil {
		m.spool.Close()
		m.host.Close()
	}
	if err := m.raft.Close(); err != nil && !errors.Is(err, raftstore.ErrClosed) {
		m.log.Warn().Err(err).Msg("could not close the Raft store")
	}
	m.awaitNotifying()
}

// notifyingTimeout bounds the wait for pending notifications when a membership ends. It is short because PostgreSQL is
// unmanaged until the next membership begins.
const notifyingTimeout = 200 * time.Millisecond

// awaitNotifying waits for m.notifying, for at most notifyingTimeout. Raft must be closed first, because the other
// nodes elect no new leader while this one sends heartbeats.
func (m *membership) awaitNotifying() {
	ended := make(chan struct{})
	go func() {
		m.notifying.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(notifyingTimeout):
	}
}

// lead runs the leader's loop while this node is the Raft leader.
func (m *membership) lead(ctx context.Context) error {
	select {
	case <-m.searched: // a site that returns after a takeover must not start its primary
	case <-ctx.Done():
		return nil
	}
	if err := m.joiner.createRecord(ctx); err != nil {
		m.log.Warn().Err(err).Msg("could not create the cluster state; retrying")
		clock.Sleep(ctx, time.Second)
		// For this error, Lead calls lead again if this node is still the leader.
		return &raftstore.NotLeaderError{}
	}
	m.leader.active.Store(true)
	defer m.leader.active.Store(false)
	m.notifying.Go(func() { m.notifier.Run(ctx) }) // stepping down does not wait for the notifier
	m.notifying.Go(func() { m.gitSource.Run(ctx) })
	m.assignments.Go(func() { m.pushJobs(ctx) })
	m.assignments.Go(func() { m.leadEndpoint(ctx) })
	return m.leader.Run(ctx)
}

// leaderSeen returns when this voter last observed a Raft leader, or the zero time if unknown. On a non-voter it
// returns the current time: such a node may be partitioned for long, or may not have joined yet.
func (m *membership) leaderSeen() time.Time {
	now := time.Now()
	if seen := m.lastLeader.lastSeen(now); slices.ContainsFunc(m.raft.Members(),
		func(o raftstore.Member) bool { return o.Voter && o.Name == m.start.Node.Name }) {
		return seen
	}
	return now
}

// saveLeaderInterval is how often a node records on disk that there is a Raft leader.
const saveLeaderInterval = 5 * time.Second

// followLeader makes the agent report to each new leader immediately, and keeps the voter informed of the current
// leader and primary.
func (m *membership) followLeader(ctx context.Context) error {
	save := time.NewTicker(saveLeaderInterval)
	defer save.Stop()
	defer m.lastLeader.save()
	for {
		changed := m.raft.Changed()
		name, _, ok := m.raft.Leader()
		m.lastLeader.update(name, time.Now())
		if ok && m.voter.setLeader(name) {
			m.agent.ReportNow()
		}
		rec := m.store.Record()
		m.voter.heartbeats.SetPrimary(rec.Primary, rec.Term)
		select {
		case <-ctx.Done():
			return nil
		case <-save.C:
			_ = m.lastLeader.save() // on failure, an event may overstate an outage
		case <-changed:
		}
	}
}

// reopenPause staggers the nodes when they reopen Raft after a change of failover.detect.
const reopenPause = 3 * time.Second

// awaitNewTimeouts returns errOldTimeouts when the spec requires different Raft timeouts. Raft must then be reopened,
// because hashicorp/raft cannot change all of its timeouts at run time. The nodes take turns to preserve a quorum, and
// each waits until it has no work. For PostgreSQL the effect is the same as a restart of ramd.
func (m *membership) awaitNewTimeouts(ctx context.Context) error {
	for {
		changed := m.store.Changed()
		rec := m.store.Record()
		if raftTimeouts(m.start.Spec, rec) == m.raftTimeouts {
			select {
			case <-ctx.Done():
				return nil
			case <-changed:
				continue
			}
		}
		// The nodes take their turns in the order of their names.
		turn := slices.Index(slices.Sorted(maps.Keys(rec.Members)), m.start.Node.Name) + 1
		if !clock.Sleep(ctx, time.Duration(turn)*reopenPause) {
			return nil
		}
		rec = m.store.Record()
		stillDiffer := raftTimeouts(m.start.Spec, rec) != m.raftTimeouts
		if stillDiffer && m.agent.CurrentReport().RamdIsIdle(rec) && m.raft.HasQuorum() {
			m.log.Info().Msg("failover.detect has changed: reopening Raft with new timeouts")
			return errOldTimeouts
		}
	}
}

// secretsInterval is how often the admin token file is checked, and rewritten if it is missing or out of date.
const secretsInterval = 10 * time.Second

// addToReport adds the state of this host and this ramd to the agent's report. It must not block on disk I/O.
func (m *membership) addToReport(r *state.Report) {
	r.SecretsVersion = m.identity.Get().SecretsVersion
	files := cmp.Or(m.files.Load(), &fileState{})
	r.KeyID = files.keyID
	r.PreviousKeyID = files.previousKeyID
	r.LacksPasswordKey = files.lacksPasswordKey
	r.Certificates, r.CertificateProblem = files.certificates, files.certificateProblem
	r.ExpiringCertificate = files.expiringCertificate
	leader, _, _ := m.raft.Leader()
	m.lastLeader.update(leader, time.Now())
	r.SincePreviousLeader = m.lastLeader.sincePrevious(time.Now())
	r.SlowBalancers, r.UnresolvedHosts = m.balancers.Slow(time.Now()), m.unresolvedHosts()
	r.ListenProblem = m.listenProblem()
	r.Conditions = m.warnings.Lasting()
	if unshared := m.unshared.Load(); unshared != nil {
		r.Conditions = slices.Concat(r.Conditions, *unshared)
	}
	if versions := m.specFiles.Load(); versions != nil {
		r.Files = *versions
	}
	if m.witness != nil {
		m.witness.AddToReport(r)
	}
	if m.host != nil {
		m.host.AddToReport(r)
		m.spool.AddToReport(r)
		// A rotation of the secrets advances only when the local server uses the new ones too.
		r.SecretsVersion = min(r.SecretsVersion, m.host.SecretsVersion())
	}
	for _, w := range m.workers {
		w.AddToReport(r)
	}
}

// timeouts returns the failover timeouts of the applied spec, or of the startup spec until there is one.
func (m *membership) timeouts() state.Timeouts {
	f := m.start.Spec.Failover
	return cmp.Or(m.store.Record().Timeouts(), state.Timeouts{Detect: f.Detect.Std(), Lease: f.Lease.Std()})
}
