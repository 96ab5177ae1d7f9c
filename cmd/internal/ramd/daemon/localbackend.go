package daemon

import (
	"context"
	"net/http"
	"os"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/feature"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/cmd/internal/server/hostinfo"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
)

// backend returns the services of a node with a membership.
func (d *Daemon) backend(m *membership, features []feature.Hooks, takeovers *takeovers) api.Backend {
	backend := m.operator.Backend()
	backend.Health = m.health
	backend.Daemon = daemonService{
		takeovers: takeovers, daemon: d, record: m.store.Record, raft: m.raft, agent: m.agent, health: m.health,
	}
	serveFeatures(features, m.operator, &backend)
	backend.Spec = lockoutWarner{backend.Spec}
	backend.Events = membershipEvents{
		events: backend.Events, ended: m.ended,
		isInterrupted: func() bool { return d.interrupted.Load() != nil },
	}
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
	events api.EventService
	ended  <-chan struct{} // closed when the membership has ended
	// isInterrupted reports whether the node still belongs to its cluster after that; see interruption.
	isInterrupted func() bool
}

// Events implements api.EventService. It stops waiting when the membership ends.
func (e membershipEvents) Events(
	ctx context.Context, after uint64, limit int, wait time.Duration,
) (api.EventsResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-e.ended:
			cancel()
		case <-ctx.Done():
		}
	}()
	resp, err := e.events.Events(ctx, after, limit, wait)
	if err != nil || len(resp.Events) > 0 {
		return resp, err
	}
	select {
	case <-e.ended:
	default:
		return resp, nil // no event has occurred during the wait
	}
	if e.isInterrupted() {
		// The membership has ended, but this node still belongs to the cluster. The client retries.
		return resp, peer.ErrStarting
	}
	return resp, api.Errorf(http.StatusServiceUnavailable, "this node has been removed from the cluster: use another node")
}

// tokenHolders implements httpapi.Access for a node with a membership.
type tokenHolders struct{ record func() *state.Record }

// HolderOf implements httpapi.Access.
func (t tokenHolders) HolderOf(secret string) (access.Holder, error) {
	rec := t.record()
	if !rec.Formed() {
		return access.Holder{}, state.ErrNotFormed
	}
	return rec.HolderOf(secret, time.Now())
}

// daemonService implements api.DaemonService.
type daemonService struct {
	daemon    *Daemon
	record    func() *state.Record
	raft      *raftstore.Store
	agent     *agent.Agent
	health    healthChecks
	takeovers *takeovers
}

// TakeOver implements api.DaemonService.
func (s daemonService) TakeOver(ctx context.Context, r api.TakeoverRequest) (api.TakeoverResponse, error) {
	return s.takeovers.TakeOver(ctx, r)
}

// Info implements api.DaemonService. It describes this ramd and its host from local state, so it works without a
// leader.
func (s daemonService) Info(ctx context.Context) (api.Info, error) {
	d := s.daemon
	info := api.Info{
		Node: d.start.Node.Name, Cluster: d.start.Spec.Name, Version: buildinfo.Short(), PID: os.Getpid(),
		Started: d.started, DataDir: d.dataDir, Spec: d.opts.SpecPath, Watch: d.opts.Watch,
		Incarnation: s.raft.Incarnation(), Phase: s.health.phase(), Reason: s.health.waitsFor(), RaftState: "follower",
		Role: s.health.Health(ctx).Role, Uptime: time.Since(d.started).Seconds(),
	}
	if s.raft.IsLeader() {
		info.RaftState = "leader"
	}
	info.Leader, _, _ = s.raft.Leader()
	report := s.agent.CurrentReport()
	info.Report = &report
	var err error
	info.Host, err = hostinfo.Read("/proc", report.FileSystems)
	if err != nil {
		d.log.Debug().Err(err).Msg("could not read the load of the host")
	}
	isPrimary := report.Server.State == pg.ServerRunning && !report.Server.Recovery
	if isPrimary && !liveness.MayRunWithoutLease(s.record(), d.start.Node.Name) {
		// ramd stop warns with this value that the primary will stop unless ramd returns in time.
		info.Lease = failoverTimeouts(d.start.Spec, s.record()).Lease
	}
	return info, nil
}

// Stop implements api.DaemonService.
func (s daemonService) Stop(_ context.Context, r api.StopRequest) error {
	s.daemon.stop(r.Postgres)
	return nil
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
