package endpoint

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/routing/endpoint"
	"github.com/ramhq/ram/reconcile/state"
)

func (n *Node) setAlive(holder state.EndpointHolder) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if holder.Term >= n.alive.Term {
		n.alive = holder
		n.aliveAt = time.Now()
	}
}

// evidence returns this node's observations of a holder. For a holder that has never served the endpoint, the times
// count from the first call.
func (n *Node) evidence(holder state.EndpointHolder) endpoint.Evidence {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.alive != holder {
		n.alive = holder
		n.aliveAt = time.Now()
	}
	p := n.peer(holder.Node)
	if p.received.Holder != holder {
		p.received = Heartbeat{Holder: holder}
		p.receivedAt = time.Now()
	}
	return endpoint.Evidence{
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
	// CheckLinks makes a node check connections now, and returns the results of all its links.
	CheckLinks func(ctx context.Context, node string, links []state.Link) ([]state.LinkResult, error)
}

// Lead moves a pooled endpoint whenever its holder cannot keep it, until ctx is done. Only the Raft leader calls it.
func (n *Node) Lead(ctx context.Context, l Leader) {
	for ctx.Err() == nil {
		changed := n.cfg.Changed()
		if rec := n.cfg.Record(); endpoint.MayMove(rec) {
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
		// No recent heartbeat shows that the holder serves, but its pooler may work without ramd.
		n.probeHolder(ctx, rec, l)
	}
	evidence := n.evidence(rec.Endpoint)
	cause := endpoint.CauseToMove(rec, evidence)
	ramdResponds := evidence.SinceHeartbeat < detect/2 // isCutOff needs it for a check
	if cause == "" && ramdResponds && n.isCutOff(ctx, rec, l) {
		cause = state.HolderCutOff
	}
	if cause == "" && endpoint.BetterConnected(rec, l.Observed()) != "" {
		cause = state.HolderLossy
	}
	if cause == "" {
		return max(detect/2-evidence.SinceService, detect/10)
	}
	if to := endpoint.Successor(n.cfg.Record(), l.Observed()); to != "" {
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

const (
	// cutOffInterval is the minimum time between two checks of isCutOff.
	cutOffInterval = 3 * time.Second
	// cutOffTimeout limits one. It covers two attempts to connect that time out.
	cutOffTimeout = 10 * time.Second
)

// cutOffCheckIsDue returns true at most once in cutOffInterval.
func (n *Node) cutOffCheckIsDue() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(n.cutOffCheckedAt) < cutOffInterval {
		return false
	}
	n.cutOffCheckedAt = time.Now()
	return true
}

// isCutOff reports whether the holder cannot connect to the primary's server, although that accepts sessions.
func (n *Node) isCutOff(ctx context.Context, rec *state.Record, l Leader) bool {
	if rec.Endpoint.Node == rec.Primary || !n.cutOffCheckIsDue() || !endpoint.MayBeCutOff(rec, l.Observed()) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, cutOffTimeout)
	defer cancel()
	check := func(from string, service state.Service) (works, fails bool) {
		link := state.Link{To: rec.Primary, Service: service}
		results, err := l.CheckLinks(ctx, from, []state.Link{link})
		i := slices.IndexFunc(results, func(r state.LinkResult) bool { return r.Link == link })
		if err != nil || i < 0 {
			return false, false
		}
		return results[i].Error == "", results[i].Error != ""
	}
	// The primary must work before and after the attempt. Otherwise it may have been starting, or have just been lost.
	if works, _ := check(rec.Primary, state.ServiceLogin); !works {
		return false
	}
	if _, fails := check(rec.Endpoint.Node, state.ServiceReplication); !fails {
		return false
	}
	works, _ := check(rec.Primary, state.ServiceLogin)
	return works && n.cfg.Record().Term == rec.Term
}
