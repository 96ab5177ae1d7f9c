package daemon

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/detector"
	"github.com/ramhq/ram/cmd/internal/cluster/links"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/cmd/internal/node/witness"
	"github.com/ramhq/ram/cmd/internal/ramd/gitsource"
	"github.com/ramhq/ram/cmd/internal/ramd/notifier"
	"github.com/ramhq/ram/cmd/internal/ramd/specwatch"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/leader"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

const (
	// reportInterval is how often an agent reports, and the leader reconciles, if nothing changes.
	reportInterval = time.Second
	// reportTimeout is how long after its last report a node still counts as reachable.
	reportTimeout = 5 * time.Second
)

// openMembership opens the Raft store and creates the components of a membership. The membership lasts until ctx is
// done; remove is the function that cancels ctx. The caller must close the membership.
func (d *Daemon) openMembership(ctx context.Context, remove context.CancelCauseFunc) (*membership, error) {
	m := &membership{
		start: d.start, dataDir: d.dataDir, opts: d.opts, logs: d.logs, log: d.log, audit: d.audit,
		credentials: d.credentials, leader: &leading{}, lastLeader: openLastLeader(d.dataDir), remove: remove,
		resolver: d.resolver, ended: make(chan struct{}), warnings: &d.warnings,
		foundings: make(chan *founding), searched: make(chan struct{}),
	}
	key, err := peer.NewJoinKey()
	if err != nil {
		return nil, err
	}
	m.identity, err = peer.OpenIdentity(d.dataDir)
	if err != nil {
		return nil, err
	}
	d.identity.Store(m.identity)
	fsm := statestore.NewFSM()
	dialer := memberDialer{start: d.start.Spec, record: fsm.Record, gitHead: d.gitHead.Load, resolver: d.resolver}
	m.client = peer.NewClient(&http.Client{Transport: d.transport}, m.identity, dialer.to(apiPort, d.credentials.DialMember))
	m.endpointClient = peer.NewClient(m.client.HTTP, m.identity, dialer.to(apiPort, d.credentials.DialMember))
	if err := m.openRaft(fsm, dialer, d.instruments.ObserveCommit); err != nil {
		return nil, err
	}
	if err := state.CheckRemovedFeatures(m.store.Record()); err != nil {
		return nil, errors.Join(err, m.raft.Close())
	}
	if err := restore.CheckNotHeld(m.store.Record()); err != nil {
		return nil, errors.Join(err, m.raft.Close())
	}
	m.joiner = &joiner{
		key: key, credentials: d.credentials, joining: d.joining,
		start: d.start, raft: m.raft, store: m.store, client: m.client, identity: m.identity, log: d.log, nonce: peer.NewSecret(),
		dataDir: d.dataDir, listenProblem: m.listenProblem,
		otherHasKey: func() bool {
			return slices.ContainsFunc(slices.Collect(maps.Values(m.leader.Observed().Nodes)),
				func(v state.NodeView) bool { return v.Report.KeyID != "" })
		},
	}
	if err := m.joiner.loadSupersession(); err != nil {
		return nil, errors.Join(err, m.raft.Close())
	}
	host := m.hostPolicy()
	m.openLeader(ctx)
	m.links = links.NewChecker(links.Config{
		Node: d.start.Node.Name, Record: m.store.Record, Changed: m.store.Changed, Connect: m.connect,
		OnChange: func() { m.agent.ReportNow() },
	})
	m.paths = links.NewPathMonitor(links.PathConfig{
		Node: d.start.Node.Name, Record: m.store.Record, Changed: m.store.Changed,
		Addresses: m.knownAddresses, CAFile: filepath.Join(m.dataDir, transport.CABundleFile),
		OnChange: func() { m.agent.ReportNow() },
	})
	m.prover = m.newProver()
	m.openAgent(host)
	m.openEndpoint(host)
	m.features = m.openFeatures()
	m.workers = m.listWorkers()
	m.handleFeatureJobs()
	m.openOperator(ctx, host)
	m.handleCalls()
	m.apiHandler = d.newAPIHandler(m)
	return m, nil
}

// openLeader creates the leader's loop, the voter, the link to the current leader, and the peer server that uses it.
func (m *membership) openLeader(ctx context.Context) {
	name := m.start.Node.Name
	m.link = &leaderLink{start: m.start, store: m.store, raft: m.raft, leader: m.leader, client: m.client, identity: m.identity}
	m.peerServer = peer.NewServer(m.link)
	m.peerServer.Format = func() int { return m.store.Record().Format }
	m.voter = &voter{
		name: name, timeouts: m.timeouts, store: m.store, raft: m.raft, leader: m.leader, client: m.client, log: m.log,
		heartbeats: detector.NewHeartbeats(), prober: detector.NewProber(m.awaitPostgres),
	}
	m.openPoolers()
	m.leader.Leader = leader.New(leader.Config{
		Name: name, Store: m.store, Group: statestore.NewGroup(m.raft), Logger: m.logs.Component(logs.Leader),
		PrepareShutdown: newCheckpointer(m).prepareShutdown,
		FlushDisks:      m.diskFlusher(),
		PushEpoch:       m.epochPusher(ctx),
		Push:            m.pusher(ctx), Peers: m.voter, Poolers: m.poolers, UnreachableAfter: reportTimeout, Interval: reportInterval,
	})
}

// pusher returns a function that sends an assignment to a node in the background. It treats the agent as one that
// already has an assignment (true), so the push is not marked as paused merely because this leader is new.
func (m *membership) pusher(ctx context.Context) func(node string, a state.Assignment) {
	return func(node string, a state.Assignment) {
		m.assignments.Go(func() { m.sendAssignment(ctx, node, m.instructions(m.store.Record(), node, a, true)) })
	}
}

// epochPusher returns a function that sends the epoch of a barrier to a node in the background. A barrier waits for
// observations that begin after a request. The epoch is the counter that identifies them, and an agent observes its
// host immediately when it receives a new one.
func (m *membership) epochPusher(ctx context.Context) func(node string, epoch state.Epoch) {
	enterEpoch := remote(m, "enter-epoch", func(_ context.Context, epoch state.Epoch) (struct{}, error) {
		m.agent.EnterEpoch(epoch)
		return struct{}{}, nil
	})
	return func(node string, epoch state.Epoch) {
		m.assignments.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, reportInterval)
			defer cancel()
			_, _ = enterEpoch(ctx, node, epoch) // the response to the node's next report has the epoch too
		})
	}
}

// diskFlusher returns leader.Config.FlushDisks.
func (m *membership) diskFlusher() func(ctx context.Context, node string) error {
	flush := remote(m, "flush-disks", func(ctx context.Context, _ struct{}) (struct{}, error) {
		if m.host == nil {
			return struct{}{}, errors.New("this ramd was started as a witness")
		}
		return struct{}{}, m.host.FlushDisks(ctx)
	})
	return func(ctx context.Context, node string) error {
		_, err := flush(ctx, node, struct{}{})
		return err
	}
}

// openOperator creates the services of the API, the notifier and the Git source loop. The agent must exist.
func (m *membership) openOperator(ctx context.Context, host hostfile.Host) {
	name, log := m.start.Node.Name, m.logs.Component(logs.Leader)
	repos := repositories.New(m.store.Record, m.dataDir)
	repos.Allow = host.CheckRepository
	m.sender = notifier.Sender{Transport: transport.NewExternal(), Host: host, Witness: m.host == nil, User: m.commandUser(host)}
	m.notifier = notifier.New(notifier.Config{Node: name, Store: m.store, Send: m.sender.Send, Logger: log})
	m.gitSource = gitsource.New(gitsource.Config{
		Node: name, Reader: m.gitReader(), Bootstrap: m.opts.bootstrapSource(), Store: m.store, Leader: m.leader,
		Plan: func(ctx context.Context, c *spec.Cluster, stage approval.Stage) planner.Plan {
			if stage == approval.Unapproved {
				return m.operator.Planner.PlanUnapproved(ctx, c)
			}
			const ignoreWindows = false
			return m.operator.Planner.PlanOnHosts(ctx, c, ignoreWindows)
		},
		Audit: m.audit.Audit, Logger: log,
	})
	m.operator = operator.New(operator.Config{
		Store: m.store, Leader: m.leader, Repositories: repos, GitSource: m.gitSource,
		StartSpec: m.start.Spec, StartSource: m.start.loaded.Text(), Notifier: m.notifier,
		Raft: m.raftStatus, LastReport: m.agent.CurrentReport, Push: m.pusher(ctx), PushPause: m.pushPause,
		Calls: m.operatorCalls(), DeriveCA: func() state.DerivedCA { return deriveCA(m.start.key) },
	})
}

// newAPIHandler returns the handler for the requests of operators and load balancers.
func (d *Daemon) newAPIHandler(m *membership) http.Handler {
	local := localBackend{membership: m, daemon: d}
	return (&httpapi.Server{
		Node:    d.start.Node.Name,
		Backend: d.backend(m), Access: local, Forward: informedLink{m.link}, Audit: d.audit, Metrics: d.serveMetrics,
		Local: local.localState, Nodes: m.addresses, Webhook: m.gitSource.Webhook,
		OnPrimaryCheck: func(r *http.Request) { m.balancers.Add(r.RemoteAddr, time.Now()) },
		InClearText:    func(r *http.Request) bool { return transport.InClearText(r.Context()) && !clients.IsLocal(r) },
	}).Handler()
}

// addresses returns the host:port of the ramds of all members.
func (m *membership) addresses() []string {
	var addrs []string
	for _, member := range m.store.Record().Members {
		addrs = append(addrs, ramdOf(member).Addr)
	}
	slices.Sort(addrs)
	return addrs
}

// openRaft opens the Raft directory, and sets m.raft and m.store. It fails if this member has lost its identity file,
// and that cannot be restored from the log. Raft calls ChooseTimeouts once it has loaded the cluster state into fsm.
func (m *membership) openRaft(fsm *statestore.FSM, dialer memberDialer, onCommit func(time.Duration)) (err error) {
	n := m.start.Node
	var lost error
	m.raft, err = raftstore.Open(raftstore.Config{
		Dir: filepath.Join(m.dataDir, "raft"), Cluster: m.start.Spec.Name, Name: n.Name,
		Bind: m.start.listenAddress(n.Ports.Raft), Advertise: transport.Address(n.Host, n.Ports.Raft),
		Version: buildinfo.Version, Machine: fsm,
		Secret:      func() []byte { return []byte(m.identity.Token()) },
		OtherSecret: func() []byte { return []byte(m.identity.Get().OtherToken) },
		ChooseTimeouts: func() raftstore.Timeouts {
			lost = m.restoreIdentity(fsm.Record()) // must precede the first connection from another member
			m.raftTimeouts = raftTimeouts(m.start.Spec, fsm.Record())
			return m.raftTimeouts
		},
		OnCommit: onCommit,
		Logger:   m.logs.Component(logs.Raft),
		Listen: func(addr string) (net.Listener, error) {
			l, err := transport.Listen(addr)
			if err != nil {
				return nil, err
			}
			return m.credentials.OnlyTLS(l), nil
		},
		Dial: dialer.to(raftPort, m.credentials.DialMember),
		NodeOf: func(conn net.Conn) string {
			member, _ := transport.MemberOf(conn)
			return member.Node
		},
	})
	if err != nil {
		return err
	}
	m.store = statestore.New(fsm, m.raft)
	if lost == nil {
		lost = m.checkIdentity()
	}
	if lost != nil {
		return errors.Join(lost, m.raft.Close())
	}
	return nil
}

// raftTimeouts returns timeouts based on spec.Failover.RaftTimeout. They are short so that Raft soon starts an election
// itself if the elections of voter.campaign produce no leader. The startup spec is used until the cluster state
// contains a spec.
func raftTimeouts(start *spec.Cluster, rec *state.Record) raftstore.Timeouts {
	heartbeat := cmp.Or(rec.Spec, start).Failover.RaftTimeout()
	return raftstore.Timeouts{Heartbeat: heartbeat, Election: heartbeat, Lease: heartbeat}
}

// openAgent creates the agent and its PostgreSQL host or, on a witness, its WAL service. A data node also gets a pooler
// and a spool, which receives WAL for a standby that is still replaying after a failover. CheckCommand applies the host
// policy for data nodes (witness is false).
func (m *membership) openAgent(host hostfile.Host) {
	bootID := readBootID()
	cfg := agent.Config{
		Name: m.start.Node.Name, Incarnation: m.raft.Incarnation(), Version: buildinfo.Short(),
		Leader: m, Voters: m.voter, Timeouts: m.timeouts, Record: m.store.Record, Interval: reportInterval,
		AddToReport: func(r *state.Report) {
			r.BootID = bootID
			m.addToReport(r)
			m.sensitive.of(m.store.Record()).RedactReport(r)
		},
		Logger: m.logs.Component(logs.Agent),
	}
	store := witness.Config{
		DataDir: m.dataDir, Record: m.store.Record, Resolver: m.resolver, ReportNow: func() { m.agent.ReportNow() },
		ClusterID: func() string { return m.identity.Get().ClusterID }, Logger: cfg.Logger,
	}
	if !m.start.Node.HasData() {
		m.witness = witness.New(store)
		cfg.FollowWAL = m.witness.Follow
	} else {
		m.host = localpg.New(localpg.Config{
			Spec: m.start.Spec, Node: m.start.Node, DataDir: m.dataDir,
			GuardCommand: m.opts.GuardCommand, Env: m.opts.Env, Watchdog: m.opts.Watchdog, Host: host,
			RecordChanged: m.store.Changed, FetchStagedWAL: m.fetchStagedWAL,
			FetchBundle: m.fetchBundle, ReportNow: func() { m.agent.ReportNow() },
			Record: m.store.Record, Resolver: m.resolver,
			ServerAvailable: m.announceServer,
			Logger:          m.logs.Component(logs.Postgres), ArchiveLogger: m.logs.Component(logs.Archive), Warnings: m.warnings,
		})
		cfg.Host, cfg.JobRunner = m.host, m.host.Jobs
		cfg.FlushDisks = m.host.FlushDisks
		cfg.ExpireChecks = m.host.ExpireChecks
		m.spool = witness.NewSpool(store, witness.Relay{Instance: m.host.Server.Instance, Dial: m.fetchWAL, Logger: cfg.Logger})
		cfg.FollowWAL = m.spool.Follow
		m.openPooler(host)
	}
	m.agent = agent.New(cfg)
	m.agent.SetSpecFileProblem(m.start.problem)
}

func (m *membership) specWatch() specwatch.Config {
	return specwatch.Config{
		Path: m.opts.SpecPath, Load: m.opts.load, Node: m.start.Node.Name, DataDir: m.dataDir,
		Store: m.store, IsMember: m.raft.IsMember, Propose: m.proposeFileChange, ShowProblem: m.agent.SetSpecFileProblem, Logger: m.log,
		ReportEdit: func(edit string) {
			m.specFileEdit.Store(edit)
			m.agent.ReportNow()
		},
	}
}

// raftStatus describes the Raft group as this node sees it.
func (m *membership) raftStatus() status.RaftStatus {
	s := status.RaftStatus{Voters: []string{}, HasQuorum: m.raft.HasQuorum()}
	s.Leader, _, _ = m.raft.Leader()
	s.Voters = append(s.Voters, m.voter.Names()...)
	return s
}
