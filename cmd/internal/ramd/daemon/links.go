package daemon

import (
	"context"
	"maps"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/links"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// connect implements links.Config.Connect, with the dialers and parameters of the connections that it stands for. A
// link is a connection that this node would need in a failover: to another node's Raft port, API or PostgreSQL server,
// or a login to its own server.
func (m *membership) connect(ctx context.Context, l state.Link) error {
	rec := m.store.Record()
	member := rec.Members[l.To]
	switch l.Service {
	case state.ServiceRaft:
		return m.raft.CheckConnection(ctx, raftstore.Member{
			Name: l.To, Incarnation: member.Incarnation, Address: transport.Address(member.Host, member.RaftPort),
		})
	case state.ServiceAPI:
		return m.client.Ping(ctx, ramdOf(member), member.Incarnation)
	case state.ServiceReplication:
		// The parameters need no known addresses (nil), because BeginReplication receives those separately.
		to := rec.Assignments[l.To].Server
		info := pgconf.ConninfoTo(&state.Upstream{Host: to.Host, Port: to.Port}, rec.Assignments[m.start.Node.Name],
			state.ReplicationRole, filepath.Join(m.dataDir, transport.CABundleFile), nil)
		return links.BeginReplication(ctx, info, m.resolver.Expand(ctx, transport.Address(to.Host, to.Port)))
	}
	// The remaining service is state.ServiceLogin.
	if m.host == nil {
		return nil // the planner reports a data node whose ramd was started as a witness
	}
	return m.host.CheckLogin(ctx)
}

func (m *membership) newProver() *links.Prover {
	return links.NewProver(links.ProverConfig{
		Node: m.start.Node.Name, Record: m.store.Record,
		// These fields of m are set later.
		CheckClients: func(ctx context.Context) error { return m.host.CheckClients(ctx) },
		CheckOn: func(ctx context.Context, node string, wanted []state.Link) ([]state.LinkResult, error) {
			return m.checkLinksOn(ctx, node, wanted)
		},
		OnChange: func() { m.agent.ReportNow() },
	})
}

// handlePing handles peer.PathPing.
func (m *membership) handlePing(_ context.Context, receiver string) (struct{}, error) {
	return struct{}{}, peer.CheckReceiver(receiver, m.raft.Incarnation())
}

// checkLinks handles operator.Calls.CheckLinks. The checks continue if the caller stops waiting, so that the next report
// has their results.
func (m *membership) checkLinks(ctx context.Context, wanted []state.Link) ([]state.LinkResult, error) {
	done := make(chan state.Report, 1)
	go func() {
		done <- state.Report{
			NetworkFacts: state.NetworkFacts{Links: m.links.CheckNow(context.WithoutCancel(ctx), wanted)},
		}
	}()
	select {
	case r := <-done:
		m.sensitive.of(m.store.Record()).RedactReport(&r)
		return r.Links, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// announceServer makes all members repeat their failed checks of this node, whose server has just become available. A
// failover may be waiting for it, and would otherwise prefer another node.
func (m *membership) announceServer(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	m.retryLinksOn.OnEach(ctx, slices.Collect(maps.Keys(m.store.Record().Members)), m.start.Node.Name)
}

func (m *membership) retryLinks(_ context.Context, to string) (struct{}, error) {
	m.links.Retry(to)
	m.paths.Retry(to)
	return struct{}{}, nil
}

// currentReport handles operator.Calls.CurrentReport.
func (m *membership) currentReport(context.Context, struct{}) (state.Report, error) {
	return m.agent.CurrentReport(), nil
}
