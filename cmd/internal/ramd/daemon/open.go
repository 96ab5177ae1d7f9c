package daemon

import (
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
	"github.com/ramhq/ram/cmd/internal/feature"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/cmd/internal/node/usage"
	"github.com/ramhq/ram/cmd/internal/node/witness"
	"github.com/ramhq/ram/cmd/internal/ramd/gitsource"
	"github.com/ramhq/ram/cmd/internal/ramd/notifier"
	"github.com/ramhq/ram/cmd/internal/ramd/specwatch"
	"github.com/ramhq/ram/cmd/internal/routing/endpoint"
	"github.com/ramhq/ram/cmd/internal/routing/pooler"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/leader"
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

// wiring creates the parts of a membership, and connects them. Each step may use the results of earlier steps. A part that
// needs a later part receives a function, which it calls only after the membership has started.
type wiring struct {
	d   *Daemon
	m   *membership
	ctx context.Context // ends with the membership

	policy hostfile.Host
	names  hostNames
	// firstUnarchivedOn implements repositories.Set.FirstUnarchived.
	firstUnarchivedOn func(ctx context.Context, node string) (string, error)
	// checks and workers are the background loops that add to reports. The checks add their results first, because the
	// server's part of a report extends some of them. The loops of Raft, the agent and the leader are not workers: they
	// decide, and some of them end the membership.
	checks, workers []local.Worker
}

// openMembership opens the Raft store and creates the parts of a membership. The membership lasts until ctx is done;
// remove is the function that cancels ctx. The caller must close the membership.
func (d *Daemon) openMembership(ctx context.Context, remove context.CancelCauseFunc) (*membership, error) {
	m := &membership{leader: &leading{}, lastLeader: openLastLeader(d.dataDir), ended: make(chan struct{})}
	w := &wiring{d: d, m: m, ctx: ctx}
	timeouts, err := w.openRaft()
	if err != nil {
		return nil, err
	}
	if err := w.checkRecord(); err != nil {
		return nil, errors.Join(err, m.raft.Close())
	}
	w.policy = d.hostPolicy(m.store.Record)
	w.names = hostNames{start: d.start, record: m.store.Record, resolver: d.resolver}
	if err := w.openJoiner(); err != nil {
		return nil, errors.Join(err, m.raft.Close())
	}
	balancers := &clients.Balancers{}

	w.openLeader()
	w.openChecks()
	connections := w.openLinks()
	w.openLocalServices(connections)
	w.openAgent(balancers, remove)
	features := w.openFeatures()
	source := w.openOperator(connections)
	w.watchSpecFile()
	takeovers := w.openTakeovers()
	w.openAPI(features, takeovers, source, balancers)
	w.addLoops(timeouts)
	return m, nil
}

// reportNow makes the agent send a report. The agent need not exist until this method is called.
func (w *wiring) reportNow() { w.m.agent.ReportNow() }

// timeouts returns the current timeouts of a failover.
func (w *wiring) timeouts() state.Timeouts {
	return failoverTimeouts(w.d.start.Spec, w.m.store.Record())
}

// openRaft opens the identity file and the Raft directory, and creates the means to call the other members. It returns
// Raft's timeouts. It fails if this member has lost its identity file, and that cannot be restored from the log.
func (w *wiring) openRaft() (timeouts raftstore.Timeouts, err error) {
	d, m, n := w.d, w.m, w.d.start.Node
	m.identity, err = peer.OpenIdentity(d.dataDir)
	if err != nil {
		return timeouts, err
	}
	d.identity.Store(m.identity)
	fsm := statestore.NewFSM()
	dialer := memberDialer{start: d.start.Spec, record: fsm.Record, gitHead: d.gitHead.Load, resolver: d.resolver}
	// lost is the reason why this member has no usable identity.
	var lost error
	m.raft, err = raftstore.Open(raftstore.Config{
		Dir: filepath.Join(d.dataDir, "raft"), Cluster: d.start.Spec.Name, Name: n.Name,
		Bind: d.start.listenAddress(n.Ports.Raft), Advertise: transport.Address(n.Host, n.Ports.Raft),
		Version: buildinfo.Version, Machine: fsm,
		Secret:      func() []byte { return []byte(m.identity.Token()) },
		OtherSecret: func() []byte { return []byte(m.identity.Get().OtherToken) },
		// Raft calls this function once it has loaded the cluster state, and before it accepts a connection.
		ChooseTimeouts: func() raftstore.Timeouts {
			lost = restoreIdentity(m.identity, fsm.Record(), d.dataDir, d.log)
			timeouts = raftTimeouts(d.start.Spec, fsm.Record())
			return timeouts
		},
		OnCommit: d.instruments.ObserveCommit,
		Logger:   d.logs.Component(logs.Raft),
		Listen: func(addr string) (net.Listener, error) {
			l, err := transport.Listen(addr)
			if err != nil {
				return nil, err
			}
			return d.credentials.OnlyTLS(l), nil
		},
		Dial: dialer.to(raftPort, d.credentials.DialMember),
		NodeOf: func(conn net.Conn) string {
			member, _ := transport.MemberOf(conn)
			return member.Node
		},
	})
	if err != nil {
		return timeouts, err
	}
	if lost == nil {
		lost = checkIdentity(m.identity, m.raft, d.dataDir)
	}
	if lost != nil {
		return timeouts, errors.Join(lost, m.raft.Close())
	}
	m.store = statestore.New(fsm, m.raft)

	client := peer.NewClient(&http.Client{Transport: d.transport}, m.identity, dialer.to(apiPort, d.credentials.DialMember))
	m.local.endpointClient = peer.NewClient(client.HTTP, m.identity, dialer.to(apiPort, d.credentials.DialMember))
	m.link = &leaderLink{start: d.start, store: m.store, raft: m.raft, leader: m.leader, client: client, identity: m.identity}
	m.peers = peers{node: n.Name, record: m.store.Record, client: client, server: peer.NewServer(m.link), log: d.log}
	m.peers.server.Format = func() int { return m.store.Record().Format }
	return timeouts, nil
}

// checkRecord returns an error if this version of ramd must not run with the cluster state in its Raft log.
func (w *wiring) checkRecord() error {
	if err := state.CheckRemovedFeatures(w.m.store.Record()); err != nil {
		return err
	}
	return restore.CheckNotHeld(w.m.store.Record())
}

// openJoiner creates the joiner, which forms or joins the cluster. The joiner resumes from the files that record an
// earlier removal of this node, or a takeover by another site.
func (w *wiring) openJoiner() error {
	d, m := w.d, w.m
	key, err := peer.NewJoinKey()
	if err != nil {
		return err
	}
	m.joiner = &joiner{
		start: d.start, dataDir: d.dataDir, raft: m.raft, store: m.store, client: m.peers.client, identity: m.identity,
		log: d.log, nonce: peer.NewSecret(), key: key, credentials: d.credentials, joining: d.joining,
		listenProblem: w.names.listenProblem,
		otherHasKey: func() bool {
			hasKey := func(v state.NodeView) bool { return v.Report.KeyID != "" }
			return slices.ContainsFunc(slices.Collect(maps.Values(m.leader.Observed().Nodes)), hasKey)
		},
	}
	m.joiner.wasRemoved.Store(describeRemoval(d.dataDir, d.start.Node.Host) != "")
	m.joiner.register(m.peers.server)
	return m.joiner.loadSupersession()
}

// openLeader creates the voter and the leader's loop. A witness has them too, because it may lead.
func (w *wiring) openLeader() {
	d, m, name, calls := w.d, w.m, w.d.start.Node.Name, w.m.peers.router()
	m.voter = &voter{
		name: name, timeouts: w.timeouts, store: m.store, raft: m.raft, leader: m.leader, client: m.peers.client, log: d.log,
		heartbeats: detector.NewHeartbeats(), prober: detector.NewProber(w.names.awaitPostgres),
	}
	m.voter.register(calls.Server)

	m.instructor = &instructor{
		node: name, store: m.store, raft: m.raft, leader: m.leader, client: m.peers.client, log: d.log,
		assign: func(in agent.Instructions) { m.agent.Assign(in) },
	}
	peer.HandleAtLeader(calls.Server, peer.PathReport, m.instructor.handleReport)
	peer.Handle(calls.Server, peer.PathAssign, m.instructor.handleAssignment)

	flushOn := peer.Register(calls, "flush-disks", m.local.flushDisks)
	m.leader.Leader = leader.New(leader.Config{
		Name: name, Store: m.store, Group: statestore.NewGroup(m.raft), Peers: m.voter, Logger: d.logs.Component(logs.Leader),
		UnreachableAfter: reportTimeout, Interval: reportInterval,
		Push:            m.instructor.pusher(w.ctx),
		PushEpoch:       m.instructor.epochPusher(w.ctx, calls, func(epoch state.Epoch) { m.agent.EnterEpoch(epoch) }),
		PrepareShutdown: newCheckpointer(calls, m.local.checkpoint, d.log).prepareShutdown,
		FlushDisks: func(ctx context.Context, node string) error {
			_, err := flushOn(ctx, node, struct{}{})
			return err
		},
		Poolers: pooler.NewCluster(pooler.ClusterConfig{
			Calls: calls, Record: m.store.Record, Logger: d.log,
			Observed: func() state.Observed { return m.leader.Observed() },
			Local:    func() *pooler.Node { return m.local.pooler },
		}),
	})
	m.leaderLoops = &leaderLoops{leader: m.leader, log: d.log, createRecord: m.joiner.createRecord}
	m.leaderLoops.deciding = append(m.leaderLoops.deciding, m.instructor.pushJobs)
}

// openChecks creates the periodic checks that every node has.
func (w *wiring) openChecks() {
	d, record := w.d, w.m.store.Record
	w.checks = append(w.checks,
		keyFiles{key: d.start.key, credentials: d.credentials, record: record}.newCheck(d.log),
		newSpecFilesCheck(d.start.Node.Name, record, w.policy, d.log),
		w.names.newCheck(d.log),
	)
}

// openLinks creates the checks of this node's connections: the links that it would need in a failover, and the quality
// of its network paths to the data nodes.
func (w *wiring) openLinks() *linkChecks {
	d, m, name := w.d, w.m, w.d.start.Node.Name
	c := &linkChecks{
		node: name, dataDir: d.dataDir, record: m.store.Record, raft: m.raft, client: m.peers.client, resolver: d.resolver,
		sensitive: &d.sensitive, checkLogin: m.local.checkLogin,
	}
	c.checker = links.NewChecker(links.Config{
		Node: name, Record: m.store.Record, Changed: m.store.Changed, Connect: c.connect, OnChange: w.reportNow,
	})
	c.paths = links.NewPathMonitor(links.PathConfig{
		Node: name, Record: m.store.Record, Changed: m.store.Changed, OnChange: w.reportNow,
		Addresses: w.names.knownAddresses, CAFile: filepath.Join(d.dataDir, transport.CABundleFile),
	})
	c.register(m.peers.router())
	w.workers = append(w.workers, c.checker, c.paths)
	return c
}

// openLocalServices creates the services of a data node or of a witness.
func (w *wiring) openLocalServices(connections *linkChecks) {
	d, m, n := w.d, w.m, &w.m.local
	walStore := witness.Config{
		DataDir: d.dataDir, Record: m.store.Record, Resolver: d.resolver, ReportNow: w.reportNow,
		ClusterID: func() string { return m.identity.Get().ClusterID }, Logger: d.logs.Component(logs.Agent),
	}
	w.firstUnarchivedOn = registerFirstUnarchived(m.peers, func() *localpg.Manager { return n.host })
	if d.start.Node.HasData() {
		w.openDataNode(connections, walStore)
	} else {
		n.witness = witness.New(walStore)
	}
	streamServer{host: n.host, witness: n.witness}.register(m.peers.server)
	w.openEndpoint()
}

// openDataNode creates the services that only a node with PostgreSQL has: the server's manager, the spool that receives
// WAL for a standby which is still replaying after a failover, the pooler, and the check that the server could serve
// clients.
func (w *wiring) openDataNode(connections *linkChecks, walStore witness.Config) {
	d, m, n, name := w.d, w.m, &w.m.local, w.d.start.Node.Name
	n.host = localpg.New(localpg.Config{
		Spec: d.start.Spec, Node: d.start.Node, DataDir: d.dataDir,
		GuardCommand: d.opts.GuardCommand, Env: d.opts.Env, Watchdog: d.opts.Watchdog, Host: w.policy,
		Record: m.store.Record, RecordChanged: m.store.Changed, Resolver: d.resolver, ReportNow: w.reportNow,
		FetchStagedWAL: m.peers.fetchStagedWAL, FetchBundle: m.peers.fetchBundle, ServerAvailable: connections.announceServer,
		FirstUnarchived: w.firstUnarchivedOn,
		Logger:          d.logs.Component(logs.Postgres), ArchiveLogger: d.logs.Component(logs.Archive), Warnings: &d.warnings,
	})
	n.spool = witness.NewSpool(walStore,
		witness.Relay{Instance: n.host.Server.Instance, Dial: m.peers.fetchWAL, Logger: walStore.Logger})
	n.pooler = pooler.NewNode(pooler.Config{
		Node: name, DataDir: d.dataDir, Command: d.opts.PoolerCommand,
		Record: m.store.Record, Changed: m.store.Changed, Instance: n.host.Server.Instance, Resolver: d.resolver,
		CheckCommand: w.checkCommand, RolePassword: n.host.Objects.RolePassword, ReportNow: w.reportNow,
		Logger: d.logs.Component(logs.Pooler), Warnings: &d.warnings,
	})
	prover := links.NewProver(links.ProverConfig{
		Node: name, Record: m.store.Record, CheckClients: n.host.CheckClients, CheckOn: connections.checkOn,
		OnChange: w.reportNow,
	})
	w.workers = append(w.workers, n.host.Workers()...)
	w.workers = append(w.workers, prover, n.pooler)
	m.loops = append(m.loops, func(ctx context.Context) error { return watchRemovedFeatures(ctx, m.store, n.host.CatchUp) })
}

// checkCommand applies the host policy to a command of the pooler or the endpoint, which only data nodes run.
func (w *wiring) checkCommand(program string) error {
	const isWitness = false
	return w.policy.CheckCommand(program, isWitness)
}

// openEndpoint creates this node's part of the endpoint, the cluster's one address for applications. A witness never
// serves that address. It only receives the heartbeats of the node that does, because a witness may be the leader.
func (w *wiring) openEndpoint() {
	d, m, n := w.d, w.m, &w.m.local
	receive := func(ctx context.Context, h endpoint.Heartbeat) (endpoint.Reply, error) {
		return n.endpoint.Receive(ctx, h)
	}
	n.endpoint = endpoint.NewNode(endpoint.Config{
		Node: d.start.Node.Name, DataDir: d.dataDir, KeeperCommand: d.opts.KeeperCommand,
		Record: m.store.Record, Changed: m.store.Changed, Leads: m.link.StillLeads,
		Send:         peer.Register(m.peers.routerWith(n.endpointClient.CallMember), "endpoint", receive),
		PrimaryLease: func(term uint64) time.Time { return n.host.Lease.Expiry(term) },
		CheckService: n.checkEndpointService, CheckCommand: w.checkCommand,
		User:      commandUser(n.host, w.policy, m.joiner.currentSpec),
		ReportNow: w.reportNow, Logger: d.logs.Component(logs.Agent), Warnings: &d.warnings,
	})
	if n.host != nil {
		w.workers = append(w.workers, n.endpoint)
	}
	compare := peer.Register(m.peers.router(), "compare-poolers", n.endpoint.Compare)
	// The leader moves a pooled endpoint away from a failed holder.
	m.leaderLoops.deciding = append(m.leaderLoops.deciding, func(ctx context.Context) {
		n.endpoint.Lead(ctx, endpoint.Leader{
			Observed: m.leader.Observed, Propose: m.store.Propose, Responds: w.names.postgresResponds, Compare: compare,
		})
	})
}

// openAgent creates the agent, which reports this host's state to the leader and carries out its assignment. remove
// ends the membership when the leader responds that this node was removed.
func (w *wiring) openAgent(balancers *clients.Balancers, remove context.CancelCauseFunc) {
	d, m, n := w.d, w.m, &w.m.local
	m.reporter = &reporter{
		node: d.start.Node, watchesSpec: d.opts.Watch, record: m.store.Record, identity: m.identity, raft: m.raft,
		link: m.link, client: m.peers.client, log: d.log, handleLocally: m.instructor.handleReport, onResponse: n.receive,
		wasMember: m.joiner.wasMember.Load, remove: remove,
	}
	facts := ramdFacts{
		bootID: readBootID(), identity: m.identity, raft: m.raft, lastLeader: m.lastLeader, balancers: balancers,
		warnings: &d.warnings,
	}
	cfg := agent.Config{
		Name: d.start.Node.Name, Incarnation: m.raft.Incarnation(), Version: buildinfo.Short(),
		Leader: m.reporter, Voters: m.voter, Timeouts: w.timeouts, Record: m.store.Record, Interval: reportInterval,
		Logger: d.logs.Component(logs.Agent),
		// None of these calls does I/O, so a disk that hangs delays no report.
		AddToReport: func(r *state.Report) {
			facts.addToReport(r)
			for _, check := range w.checks {
				check.AddToReport(r)
			}
			n.addToReport(r)
			for _, worker := range w.workers {
				worker.AddToReport(r)
			}
			d.sensitive.of(m.store.Record()).RedactReport(r)
		},
	}
	// A witness has no server, so its agent only stores WAL.
	if n.host == nil {
		cfg.FollowWAL = n.witness.Follow
	} else {
		cfg.Host, cfg.JobRunner = n.host, n.host.Jobs
		cfg.FlushDisks = n.host.FlushDisks
		cfg.ExpireChecks = n.host.ExpireChecks
		cfg.FollowWAL = n.spool.Follow
	}
	m.agent = agent.New(cfg)
	m.agent.SetSpecFileProblem(d.start.problem)
}

func (w *wiring) openFeatures() []feature.Hooks {
	features := openFeatures(feature.Node{Host: w.m.local.host, Calls: w.m.peers.router(), ReportNow: w.reportNow})
	for _, f := range features {
		w.workers = append(w.workers, f.Workers...)
	}
	return features
}

// openOperator creates the services of the API and the notifier. It returns the loop that follows the Git source.
func (w *wiring) openOperator(connections *linkChecks) *gitsource.Loop {
	d, m, name, log := w.d, w.m, w.d.start.Node.Name, w.d.logs.Component(logs.Leader)
	host := m.local.host
	repos := repositories.New(m.store.Record, d.dataDir)
	repos.Node = name
	repos.Allow = w.policy.CheckRepository
	repos.FirstUnarchived = w.firstUnarchivedOn
	sender := notifier.Sender{
		Transport: transport.NewExternal(), Host: w.policy, Witness: host == nil,
		User: commandUser(host, w.policy, m.joiner.currentSpec),
	}
	notifications := notifier.New(notifier.Config{Node: name, Store: m.store, Send: sender.Send, Logger: log})
	git := d.opts.gitReader(d.dataDir)
	git.Host = w.policy
	source := gitsource.New(gitsource.Config{
		Node: name, Reader: git, Bootstrap: d.opts.bootstrapSource(), Store: m.store, Leader: m.leader,
		Plan: func(ctx context.Context, c *spec.Cluster, stage approval.Stage) planner.Plan {
			if stage == approval.Unapproved {
				return m.operator.Planner.PlanUnapproved(ctx, c)
			}
			const ignoreWindows = false
			return m.operator.Planner.PlanOnHosts(ctx, c, ignoreWindows)
		},
		Audit: d.audit.Audit, Logger: log,
	})
	m.operator = operator.New(operator.Config{
		Store: m.store, Leader: m.leader, Repositories: repos, GitSource: source,
		StartSpec: d.start.Spec, StartSource: d.start.loaded.Text(), Notifier: notifications,
		Raft: m.voter.raftStatus, LastReport: m.agent.CurrentReport,
		Push: m.instructor.pusher(w.ctx), PushPause: m.instructor.pushPause,
		Calls:   w.openRequestCalls(connections, git, sender),
		KeyFile: func() (state.DerivedCA, []string) { return deriveCA(d.start.key), d.start.key.PasswordKeys() },
	})
	m.leaderLoops.notifying = append(m.leaderLoops.notifying, notifications.Run, source.Run)
	w.followLeader(notifications)
	return source
}

// openRequestCalls registers and returns the calls that operators' requests make.
func (w *wiring) openRequestCalls(connections *linkChecks, git gitsource.Reader, sender notifier.Sender) operator.Calls {
	d, m, n, calls := w.d, w.m, &w.m.local, w.m.peers.router()
	directories := sharing{
		node: d.start.Node.Name, record: m.store.Record, policy: w.policy,
		findMarkerOn: peer.Register(calls, "find-marker", findMarker),
	}
	if n.host != nil {
		w.checks = append(w.checks, directories.newCheck(n.host.CatchUp, d.log))
		spans := &spanCopier{node: d.start.Node.Name, record: m.store.Record, log: n.host.WorkLog}
		spans.spansOn = peer.Register(calls, "recent-spans", spans.recentSpans)
		m.loops = append(m.loops, spans.copySpans)
	}
	return requestHandlers{
		agent: m.agent, links: connections,
		server: serverCalls{host: n.host, currentReport: m.agent.CurrentReport, log: d.log},
		usage:  usageCalls{host: n.host, record: m.store.Record, reader: usage.NewReader()},
		host: hostChecker{
			node: d.start.Node, record: m.store.Record, git: git, sender: sender,
			host: n.host, pooler: n.pooler, endpoint: n.endpoint, sharing: directories,
		},
		logs: &logCalls{
			node: d.start.Node.Name, dataDir: d.dataDir, record: m.store.Record, sensitive: &d.sensitive,
			logs: d.logs, log: d.log, host: n.host, pooler: n.pooler,
		},
	}.register(calls)
}

// followLeader adds the loops that react to a change or the absence of the Raft leader.
func (w *wiring) followLeader(notifications *notifier.Notifier) {
	m := w.m
	follower := leaderFollower{
		node: w.d.start.Node.Name, record: m.store.Record, raft: m.raft, lastLeader: m.lastLeader, voter: m.voter,
		reportNow: w.reportNow,
	}
	m.loops = append(m.loops, follower.followLeader, m.lastLeader.keepSaving, func(ctx context.Context) error {
		// The end of the membership does not wait long for a notification.
		m.leaderLoops.runningNotifiers.Go(func() { notifications.WatchLeader(ctx, follower.leaderSeen) })
		return nil
	})
}

// watchSpecFile lets the leader accept the edits of watched spec files, and watches the file of this node if needed.
func (w *wiring) watchSpecFile() {
	d, m := w.d, w.m
	m.fileChanges = &fileChanges{
		node: d.start.Node, leader: m.leader, link: m.link, client: m.peers.client, audit: d.audit,
		apply: m.operator.SpecFile.ApplyFileChange,
	}
	peer.Handle(m.peers.server, peer.PathSpecFile, m.fileChanges.applyFileChange)
	switch {
	case d.opts.Watch:
		watch := specwatch.Config{
			Path: d.opts.SpecPath, Load: d.opts.load, Node: d.start.Node.Name, DataDir: d.dataDir, Logger: d.log,
			Store: m.store, IsMember: m.raft.IsMember, Propose: m.fileChanges.proposeFileChange,
			ShowProblem: m.agent.SetSpecFileProblem,
			ReportEdit: func(edit string) {
				m.reporter.specFileEdit.Store(edit)
				m.agent.ReportNow()
			},
		}
		m.loops = append(m.loops, func(ctx context.Context) error { return specwatch.Run(ctx, watch) })
	case d.start.problem != "":
		m.loops = append(m.loops, func(ctx context.Context) error {
			// The spec file was unusable when ramd started. The report shows that problem until the file is repaired.
			d.opts.awaitFile(ctx, func() { m.agent.SetSpecFileProblem("") })
			return nil
		})
	}
}

// openTakeovers creates the search for the takeover of another site, and the means for a takeover by this node's site.
func (w *wiring) openTakeovers() *takeovers {
	d, m := w.d, w.m
	search := &takeoverSearch{
		start: d.start, dataDir: d.dataDir, store: m.store, raft: m.raft, leader: m.leader, client: m.peers.client, log: d.log,
		leftFor: m.joiner.superseded.Mark, searched: make(chan struct{}),
	}
	m.leaderLoops.searched = search.searched
	t := &takeovers{
		node: d.start.Node.Name, record: m.store.Record, currentSpec: m.joiner.currentSpec,
		currentReport: m.agent.CurrentReport, raftMembers: statestore.NewGroup(m.raft).Members, leads: m.leader.Leads,
		ended: m.ended, foundings: make(chan *founding),
	}
	t.surveyOn = peer.Register(m.peers.router(), "survey", t.handleSurvey)
	m.loops = append(m.loops, search.watchForTakeover, t.awaitFounding)
	return t
}

// openAPI creates the handler for the requests of operators and load balancers.
func (w *wiring) openAPI(features []feature.Hooks, t *takeovers, source *gitsource.Loop, balancers *clients.Balancers) {
	d, m := w.d, w.m
	m.health = healthChecks{
		cluster: d.start.Spec.Name, node: d.start.Node, record: m.store.Record, raft: m.raft,
		lastLeader: m.lastLeader, agent: m.agent, host: m.local.host, waitsFor: m.joiner.waitsFor.Load,
		wasRemoved: m.joiner.wasRemoved.Load,
	}
	m.backend = d.backend(m, features, t)
	m.apiHandler = (&httpapi.Server{
		Node: d.start.Node.Name, Backend: m.backend, Access: tokenHolders{m.store.Record},
		Forward: informedLink{m.link}, Audit: d.audit, Metrics: d.serveMetrics,
		Local: m.health.localState, Nodes: m.peers.addresses, Webhook: source.Webhook,
		OnPrimaryCheck: func(r *http.Request) { balancers.Add(r.RemoteAddr, time.Now()) },
		InClearText:    func(r *http.Request) bool { return transport.InClearText(r.Context()) && !clients.IsLocal(r) },
	}).Handler()
}

// addLoops adds the remaining loops of the membership. opened are the timeouts with which Raft was opened.
func (w *wiring) addLoops(opened raftstore.Timeouts) {
	d, m := w.d, w.m
	m.secrets = &secretsWriter{
		dataDir: d.dataDir, store: m.store, identity: m.identity, credentials: d.credentials, reportNow: w.reportNow,
		warnings: &d.warnings, log: d.log,
	}
	reopen := reopener{
		start: d.start, store: m.store, raft: m.raft, currentReport: m.agent.CurrentReport, log: d.log, opened: opened,
	}
	lead := func(ctx context.Context) error { return m.raft.Lead(ctx, m.leaderLoops.lead) }
	m.loops = append(m.loops,
		m.raft.Run, m.joiner.run, lead, m.agent.Run, m.voter.monitor, reopen.awaitNewTimeouts, m.secrets.saveSecrets)
	for _, worker := range slices.Concat(w.checks, w.workers) {
		m.loops = append(m.loops, worker.Run)
	}
}
