package daemon

import (
	"context"
	"errors"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/cmd/internal/node/witness"
	"github.com/ramhq/ram/cmd/internal/routing/endpoint"
	"github.com/ramhq/ram/cmd/internal/routing/pooler"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// localServices are the services of this node that store data or serve applications.
//
// The daemon calls the poolers and the endpoint directly, because the order matters: a node hands over the endpoint before
// it stops its pooler, and stops the pooler before its server.
type localServices struct {
	// host, spool and pooler are nil on a witness. The spool receives WAL for a standby that is still replaying after a
	// failover.
	host   *localpg.Manager
	spool  *witness.Spool
	pooler *pooler.Node
	// witness is nil on a data node.
	witness *witness.Service

	endpoint *endpoint.Node
	// endpointClient sends the endpoint's heartbeats, which must not occupy a connection that the primary's lease needs.
	endpointClient peer.Client

	// isAbandoned is set if ramd exits while loops still use host and spool, which therefore must not be closed.
	isAbandoned bool
}

func (n *localServices) close() {
	n.endpointClient.Close()
	if n.witness != nil {
		n.witness.Close()
	}
	if n.host != nil && !n.isAbandoned {
		n.spool.Close()
		n.host.Close()
	}
}

// addToReport adds the state of the server or of the WAL store. It does no I/O.
func (n *localServices) addToReport(r *state.Report) {
	if n.witness != nil {
		n.witness.AddToReport(r)
		return
	}
	n.host.AddToReport(r)
	n.spool.AddToReport(r)
	// A rotation of the secrets advances only when the local server uses the new ones too.
	r.SecretsVersion = min(r.SecretsVersion, n.host.SecretsVersion())
}

// receive passes on the parts of the leader's response that are not meant for the agent: which WAL a witness must keep, how
// recent the leader's cluster state and spec are, and the primary's WAL positions.
func (n *localServices) receive(resp agent.Instructions) {
	if n.witness != nil {
		n.witness.SetRetention(resp.Assignment.Term, resp.Retention)
		return
	}
	n.host.CatchUp.SetLeaderVersion(resp.Version)
	n.host.PrimaryWAL.Set(resp.PrimarySlots, resp.PrimaryLSN)
	n.host.Objects.SetLeaderRevision(resp.Revision)
}

// checkLogin logs in to this node's server.
func (n *localServices) checkLogin(ctx context.Context) error {
	if n.host == nil {
		return nil // the planner reports a data node whose ramd was started as a witness
	}
	return n.host.CheckLogin(ctx)
}

// flushDisks performs the test write and the login of leader.Config.FlushDisks.
func (n *localServices) flushDisks(ctx context.Context, _ struct{}) (struct{}, error) {
	if n.host == nil {
		return struct{}{}, errors.New("this ramd was started as a witness")
	}
	return struct{}{}, n.host.CheckResponse(ctx)
}

// checkpoint prepares this node's server for a shutdown.
func (n *localServices) checkpoint(ctx context.Context) error {
	// A witness has no server.
	if n.host == nil {
		return nil
	}
	inst, err := n.host.Server.Instance(ctx)
	if err != nil {
		return err
	}
	return inst.Replication.PrepareShutdown(ctx, control.StopTimeout)
}

// checkEndpointService implements endpoint.Config.CheckService. It returns an error unless this node's primary or
// pooler could serve the endpoint.
func (n *localServices) checkEndpointService(c *spec.Cluster) error {
	if !c.EndpointIsPooled() {
		// With a virtual IP address, the server must also listen on all addresses of the host.
		return n.host.CheckPrimary(c.Endpoint.HasAddress())
	}
	var r state.Report
	if n.pooler.AddToReport(&r); r.Pooler == nil || r.Pooler.Problem != "" {
		return errors.New("its pooler is not usable")
	}
	return nil
}

// stopPooler stops PgBouncer before PostgreSQL is stopped together with ramd.
func (n *localServices) stopPooler(ctx context.Context, log zerolog.Logger) {
	if err := n.pooler.Stop(ctx); err != nil {
		log.Warn().Err(err).Msg("could not stop PgBouncer")
	}
}
