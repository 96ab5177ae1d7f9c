package daemon

import (
	"cmp"
	"context"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/cmd/internal/server/hostinfo"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/cmd/internal/server/patroni"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
)

// backend returns the services of a node with a membership.
func (d *Daemon) backend(m *membership) api.Backend {
	backend, local := m.operator.Backend(), localBackend{membership: m, daemon: d}
	backend.Daemon, backend.Health = local, local
	m.serveFeatures(&backend)
	backend.Spec = lockoutWarner{backend.Spec}
	backend.Events = membershipEvents{events: backend.Events, membership: m, daemon: d}
	return backend
}

// lockoutWarner adds a warning to a plan whose spec would deny access to the requesting client.
type lockoutWarner struct{ api.SpecService }

// Plan implements api.SpecService.
func (w lockoutWarner) Plan(ctx context.Context, r api.PlanRequest) (api.PlanResponse, error) {
	resp, err := w.SpecService.Plan(ctx, r)
	if err != nil {
		return resp, err
	}
	if warning := clients.Warning(ctx, resp.Spec); warning != "" {
		resp.Plan.Warnings = append(resp.Plan.Warnings, warning)
	}
	return resp, nil
}

// membershipEvents limits requests for events to the duration of a membership.
type membershipEvents struct {
	events     api.EventService
	membership *membership
	daemon     *Daemon
}

// Events implements api.EventService. It stops waiting when the membership ends.
func (e membershipEvents) Events(
	ctx context.Context, after uint64, limit int, wait time.Duration,
) (api.EventsResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-e.membership.ended:
			cancel()
		case <-ctx.Done():
		}
	}()
	resp, err := e.events.Events(ctx, after, limit, wait)
	switch {
	case err != nil || len(resp.Events) > 0 || e.daemon.membership.Load() == e.membership:
		return resp, err
	case e.daemon.interrupted.Load() != nil:
		// The membership has ended, but this node still belongs to the cluster. The client retries.
		return resp, peer.ErrStarting
	}
	return resp, api.Errorf(http.StatusServiceUnavailable, "this node has been removed from the cluster: use another node")
}

// localBackend implements api.DaemonService, api.HealthService and httpapi.Access for a node with a membership.
type localBackend struct {
	membership *membership
	daemon     *Daemon
}

// HolderOf implements httpapi.Access.
func (b localBackend) HolderOf(secret string) (access.Holder, error) {
	rec := b.membership.store.Record()
	if !rec.Formed() {
		return access.Holder{}, state.ErrNotFormed
	}
	return rec.HolderOf(secret, time.Now())
}

// Info implements api.DaemonService.
func (b localBackend) Info(ctx context.Context) (api.Info, error) {
	m := b.membership
	info := api.Info{
		Node: m.start.Node.Name, Cluster: m.start.Spec.Name, Version: buildinfo.Short(), PID: os.Getpid(),
		Started: b.daemon.started, DataDir: m.dataDir, Spec: m.opts.SpecPath, Watch: m.opts.Watch,
		Incarnation: m.raft.Incarnation(), Phase: m.phase(), Reason: m.joiner.waitsFor.Load(), RaftState: "follower",
		Role: b.Health(ctx).Role, Uptime: time.Since(b.daemon.started).Seconds(),
	}
	if m.raft.IsLeader() {
		info.RaftState = "leader"
	}
	info.Leader, _, _ = m.raft.Leader()
	report := m.agent.CurrentReport()
	info.Report = &report
	var err error
	info.Host, err = hostinfo.Read("/proc", report.FileSystems)
	if err != nil {
		b.daemon.log.Debug().Err(err).Msg("could not read the load of the host")
	}
	isPrimary := report.Server.State == pg.ServerRunning && !report.Server.Recovery
	if isPrimary && !liveness.MayRunWithoutLease(m.store.Record(), m.start.Node.Name) {
		// ramd stop warns with this value that the primary will stop unless ramd returns in time.
		info.Lease = m.timeouts().Lease
	}
	return info, nil
}

// phase returns "joining", "member" or "removed".
func (m *membership) phase() string {
	switch {
	case m.raft.IsMember():
		return "member"
	case describeRemoval(m.dataDir, m.start.Node.Host) != "":
		return "removed"
	}
	return "joining"
}

// RamdHealth implements api.HealthService.
func (b localBackend) RamdHealth(context.Context) (api.RamdHealth, error) {
	m := b.membership
	h := api.RamdHealth{Node: m.start.Node.Name, Cluster: m.start.Spec.Name, Phase: m.phase()}
	h.Leader, _, _ = m.raft.Leader()
	switch {
	case h.Phase != "member":
		h.Reason = cmp.Or(m.joiner.waitsFor.Load(), "this ramd is not a member of the cluster")
	case h.Leader == "":
		h.Reason = "there is no Raft leader: a majority of the voters must be up"
	}
	h.Healthy = h.Reason == ""
	return h, nil
}

// Stop implements api.DaemonService.
func (b localBackend) Stop(_ context.Context, r api.StopRequest) error {
	b.daemon.stop(r.Postgres)
	return nil
}

// Health implements api.HealthService.
func (b localBackend) Health(context.Context) api.Health { return b.localState().Health }

// localState returns this node's state for health checks. The tag noloadbalance makes the checks for standbys fail, so
// that load balancers send it no reads.
func (b localBackend) localState() httpapi.LocalState {
	m, rec := b.membership, b.membership.store.Record()
	promoted := m.agent.JustPromoted() // read first, or the report could predate an unnoticed promotion
	r := m.agent.CurrentReport().Displayed()
	r.Server.Recovery = r.Server.Recovery && !promoted
	h := unknownHealth(m.start.Node.Name)
	h.Facts = patroni.Facts{Node: h.Node, Report: r, Record: rec, LeaderSeen: m.lastLeader.lastSeen(time.Now())}
	if rec.Spec != nil {
		n, _ := rec.Spec.Node(h.Node)
		h.Tags = n.Tags
	}
	if rec.OnOldVersion(h.Node) && !majorupgrade.PausesWrites(rec) { // the node lacks all writes since the upgrade
		h.Tags = map[string]string{"noloadbalance": "true"}
	}
	if rec.Assignments[h.Node].Delay != 0 {
		// A delayed standby has old data by design.
		h.Tags = map[string]string{"noloadbalance": "true"}
	}
	if rec.Unfit.Has(h.Node) { // its queries could fail or return wrong results
		h.Tags = map[string]string{"noloadbalance": "true"}
	}
	if r.Data.Standing == pg.WALUnproven { // the agent stops such a server, but not during a pause (S11)
		h.Tags = map[string]string{"noloadbalance": "true"}
	}
	if !m.start.Node.HasData() {
		h.Role = state.RoleWitness
		return h
	}
	h.State, h.Running = string(r.Server.State), r.Server.State == pg.ServerRunning
	if disk, full := r.FullDisk(); full {
		h.Reason = disk.Name() + " is full"
	}
	for _, c := range health.OfServer(rec.Spec, r) {
		if c.Severity == state.Failure && h.Reason == "" {
			h.Reason = string(c.Code) // not the message: it names database objects, and health checks need no token
		}
	}
	switch {
	case h.Running && r.Server.Recovery:
		h.Role = state.RoleStandby
		// Commits wait for K of the members of the sync set.
		h.Sync = rec.Sync.Current.K > 0 && slices.Contains(rec.Sync.Current.Members, h.Node)
		lag, known := m.host.PrimaryWAL.ReplayLag(r.Server.ReplayLSN)
		h.Lag, h.LagUnknown = lag, !known
	case h.Running:
		h.Role = state.RolePrimary
	}
	if r.Admission == state.AdmissionClosed {
		// A new primary admits only ram's own roles for as long as a logical consumer could miss its commits.
		h.Running, h.Reason = false, "closed"
	}
	if r.LoginFailure != nil { // no new client can use it
		h.Running, h.Reason = false, "logins_rejected"
	}
	if h.Role == state.RolePrimary && m.host.InDoubt() { // another node may have been promoted
		h.Running, h.Reason = false, "lease_expired"
	}
	return h
}

func unknownHealth(node string) httpapi.LocalState {
	return httpapi.LocalState{
		Health: api.Health{Node: node, Role: state.RoleUnknown, State: string(pg.ServerStopped)},
		Facts:  patroni.Facts{Node: node},
	}
}

// noMembership implements api.HealthService, httpapi.Access and api.Forwarder while this ramd has no membership. No
// other service is needed then: every other request needs a token or a leader, and there is neither.
type noMembership struct {
	cluster, node string
	// isMember reports whether the node nevertheless belongs to its cluster. See interruption.
	isMember func() bool
}

// RamdHealth implements api.HealthService.
func (n noMembership) RamdHealth(context.Context) (api.RamdHealth, error) {
	if n.isMember() {
		return api.RamdHealth{Node: n.node, Cluster: n.cluster, Phase: "member", Reason: "this ramd is starting"}, nil
	}
	return api.RamdHealth{
		Node: n.node, Cluster: n.cluster, Phase: "forming",
		Reason: "the cluster has not been formed yet, or this ramd has not joined it",
	}, nil
}

// HolderOf implements httpapi.Access.
func (n noMembership) HolderOf(string) (access.Holder, error) {
	if n.isMember() {
		return access.Holder{}, peer.ErrStarting
	}
	return access.Holder{}, state.ErrNotFormed
}

// Health implements api.HealthService.
func (n noMembership) Health(context.Context) api.Health { return n.localState().Health }

func (n noMembership) localState() httpapi.LocalState { return unknownHealth(n.node) }

// Leads implements api.Forwarder.
func (noMembership) Leads() bool { return false }

// StillLeads implements api.Forwarder.
func (noMembership) StillLeads() bool { return false }

// Forward implements api.Forwarder.
func (noMembership) Forward(http.ResponseWriter, *http.Request) bool { return false }

// setLogLevel handles operator.Calls.SetLogLevel.
func (m *membership) setLogLevel(_ context.Context, r api.LogLevelRequest) (struct{}, error) {
	m.log.Info().Str("of", cmp.Or(r.Component, "all")).Str("to", r.Level).Msg("changing the log level")
	return struct{}{}, m.logs.Set(r.Component, r.Level)
}
