package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/routing/endpoint"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

// openEndpoint creates this node's part of the endpoint. A witness only receives heartbeats, because it may lead. Only
// data nodes run the endpoint's command, so CheckCommand applies their policy (witness is false).
func (m *membership) openEndpoint(host hostfile.Host) {
	receive := func(ctx context.Context, h endpoint.Heartbeat) (endpoint.Reply, error) {
		return m.endpoint.Receive(ctx, h)
	}
	router := m.routerWith(m.endpointClient.CallMember)
	m.endpoint = endpoint.NewNode(endpoint.Config{
		Node: m.start.Node.Name, DataDir: m.dataDir, KeeperCommand: m.opts.KeeperCommand,
		Record: m.store.Record, Changed: m.store.Changed, Leads: m.link.StillLeads,
		Send:         peer.Register(router, "endpoint", receive),
		PrimaryLease: func(term uint64) time.Time { return m.host.Lease.Expiry(term) },
		CheckService: m.checkEndpointService, User: m.commandUser(host),
		CheckCommand: func(program string) error { return host.CheckCommand(program, false) },
		ReportNow:    m.agent.ReportNow, Logger: m.logs.Component(logs.Agent), Warnings: m.warnings,
	})
}

// checkEndpointService implements endpoint.Config.CheckService. It returns an error unless this node's primary or
// pooler could serve the endpoint.
func (m *membership) checkEndpointService(c *spec.Cluster) error {
	if !c.EndpointIsPooled() {
		// With a virtual IP address, the server must also listen on all addresses of the host.
		return m.host.CheckPrimary(c.Endpoint.HasAddress())
	}
	var r state.Report
	if m.pooler.AddToReport(&r); r.Pooler == nil || r.Pooler.Problem != "" {
		return errors.New("its pooler is not usable")
	}
	return nil
}

// leadEndpoint moves a pooled endpoint away from a failed holder while this node is the Raft leader.
func (m *membership) leadEndpoint(ctx context.Context) {
	m.endpoint.Lead(ctx, endpoint.Leader{
		Observed: m.leader.Observed, Propose: m.store.Propose, Responds: m.postgresResponds, CheckLinks: m.checkLinksOn,
	})
}

// leaveEndpoint hands a pooled endpoint to another node before this node's pooler stops. Like handOver, it gives up
// without a leader, while the lease leaves time for a clean shutdown.
func (d *Daemon) leaveEndpoint(ctx context.Context) {
	m := d.membership.Load()
	if m == nil || !d.hasLeader() {
		return
	}
	timeouts := m.timeouts()
	ctx, stop := untilLeaderless(ctx, (timeouts.Lease-timeouts.Detect)/2, d.hasLeader)
	defer stop()
	if err := m.endpoint.Leave(ctx); err != nil {
		d.log.Warn().Err(err).Msg("could not hand over the endpoint; stopping its pooler anyway")
	}
}
