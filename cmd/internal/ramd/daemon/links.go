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

// linkChecks checks the connections that this node would need in a failover.
type linkChecks struct {
	node      string
	dataDir   string
	record    func() *state.Record
	raft      *raftstore.Store
	client    peer.Client
	resolver  *transport.Resolver
	sensitive *sensitiveCache
	// checkLogin logs in to this node's server.
	checkLogin func(context.Context) error

	checker *links.Checker
	paths   *links.PathMonitor
	checkOn peer.Func[[]state.Link, []state.LinkResult]
	retryOn peer.Func[string, struct{}]
}

// register registers the calls that other members make.
func (c *linkChecks) register(calls peer.Router) {
	c.checkOn = peer.Register(calls, "check-links", c.checkLinks)
	c.retryOn = peer.Register(calls, "retry-links", c.retryLinks)
	peer.Handle(calls.Server, peer.PathPing, c.handlePing)
}

// connect implements links.Config.Connect, with the dialers and parameters of the connections that it stands for. A
// link is a connection that this node would need in a failover: to another node's Raft port, API or PostgreSQL server,
// or a login to its own server.
func (c *linkChecks) connect(ctx context.Context, l state.Link) error {
	rec := c.record()
	member := rec.Members[l.To]
	switch l.Service {
	case state.ServiceRaft:
		return c.raft.CheckConnection(ctx, raftstore.Member{
			Name: l.To, Incarnation: member.Incarnation, Address: transport.Address(member.Host, member.RaftPort),
		})
	case state.ServiceAPI:
		return c.client.Ping(ctx, ramdOf(member), member.Incarnation)
	case state.ServiceReplication:
		// The parameters need no known addresses (nil), because BeginReplication receives those separately.
		to := rec.Assignments[l.To].Server
		info := pgconf.ConninfoTo(&state.Upstream{Host: to.Host, Port: to.Port}, rec.Assignments[c.node],
			state.ReplicationRole, filepath.Join(c.dataDir, transport.CABundleFile), nil)
		return links.BeginReplication(ctx, info, c.resolver.Expand(ctx, transport.Address(to.Host, to.Port)))
	}
	// The remaining service is state.ServiceLogin.
	return c.checkLogin(ctx)
}

// handlePing handles peer.PathPing.
func (c *linkChecks) handlePing(_ context.Context, receiver string) (struct{}, error) {
	return struct{}{}, peer.CheckReceiver(receiver, c.raft.Incarnation())
}

// checkLinks handles operator.Calls.CheckLinks. The checks continue if the caller stops waiting, so that the next report
// has their results.
func (c *linkChecks) checkLinks(ctx context.Context, wanted []state.Link) ([]state.LinkResult, error) {
	done := make(chan state.Report, 1)
	go func() {
		done <- state.Report{
			NetworkFacts: state.NetworkFacts{Links: c.checker.CheckNow(context.WithoutCancel(ctx), wanted)},
		}
	}()
	select {
	case r := <-done:
		// The results are wrapped in a report only so that secrets are removed from their error messages.
		c.sensitive.of(c.record()).RedactReport(&r)
		return r.Links, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// announceServer makes all members repeat their failed checks of this node, whose server has just become available. A
// failover may be waiting for it, and would otherwise prefer another node.
func (c *linkChecks) announceServer(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	c.retryOn.OnEach(ctx, slices.Collect(maps.Keys(c.record().Members)), c.node)
}

func (c *linkChecks) retryLinks(_ context.Context, to string) (struct{}, error) {
	c.checker.Retry(to)
	c.paths.Retry(to)
	return struct{}{}, nil
}
