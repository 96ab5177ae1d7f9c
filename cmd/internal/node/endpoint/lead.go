package endpoint

import (
	"context"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile/holding"
	"github.com/ramhq/ram/reconcile/state"
)

func (n *Node) setAlive(holder state.EndpointHolder) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if holder.Term >= n.alive.Term {
		n.alive, n.aliveAt = holder, time.Now()
	}
}

// evidence returns this node's observations of a holder. For a holder that has never served the endpoint, the times
// count from the first call.
func (n *Node) evidence(holder state.EndpointHolder) holding.Evidence {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.alive != holder {
		n.alive, n.aliveAt = holder, time.Now()
	}
	p := n.peer(holder.Node)
	if p.received.Holder != holder {
		p.received, p.receivedAt = Heartbeat{Holder: holder}, time.Now()
	}
	return holding.Evidence{
		SinceService: time.Since(n.aliveAt), SinceHeartbeat: time.Since(p.receivedAt),
		Primary: p.received.Primary, Leaving: p.received.Leaving,
	}
}

// Leader is the access of Node.Lead to the cluster.
type Leader struct {
	Observed func() state.Observed
	Propose  func(context.Context, state.Command) error
	// Responds reports whether a server or pooler responds at host:port.
	Responds func(ctx context.Context, addr string) bool
}

// Lead moves a pooled endpoint whenever its holder cannot keep it, until ctx is done. Only the Raft leader calls it.
func (n *Node) Lead(ctx context.Context, l Leader) {
	for ctx.Err() == nil {
		changed := n.cfg.Changed()
		if rec := n.cfg.Record(); holding.MayMove(rec) {
			clock.Sleep(ctx, n.checkHolder(ctx, rec, l))
			continue
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// checkHolder moves the endpoint if necessary, and returns the time until the next check.
func (n *Node) checkHolder(ctx context.Context, rec *state.Record, l Leader) time.Duration {
	detect := rec.Timeouts().Detect
	if n.evidence(rec.Endpoint).SinceService >= detect/2 {
		n.probeHolder(ctx, rec, l)
	}
	evidence := n.evidence(rec.Endpoint)
	cause := holding.CauseToMove(rec, evidence)
	if cause == "" {
		return max(detect/2-evidence.SinceService, detect/10)
	}
	if to := holding.Successor(n.cfg.Record(), l.Observed()); to != "" {
		move := state.MoveEndpoint{From: rec.Endpoint, To: to, Cause: cause}
		_ = l.Propose(ctx, state.Command{At: time.Now().UTC(), MoveEndpoint: &move}) // the next check retries
	}
	return detect / 10
}

// probeHolder records whether the holder's pooler responds, as it does while only its ramd is down.
func (n *Node) probeHolder(ctx context.Context, rec *state.Record, l Leader) {
	ctx, cancel := context.WithTimeout(ctx, rec.Timeouts().Detect/2)
	defer cancel()
	holder, _ := rec.Spec.Node(rec.Endpoint.Node)
	host := holder.Host
	if ip := rec.Spec.Endpoint.AddressIn(holder.Site); ip.IsValid() {
		host = ip.String()
	}
	if l.Responds(ctx, transport.Address(host, rec.Spec.EndpointPort(holder))) {
		n.setAlive(rec.Endpoint)
	}
}
