package endpoint

import (
	"context"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/routing/endpoint"
	"github.com/ramhq/ram/reconcile/state"
)

// setAlive records that a holder serves the endpoint now. It ignores a holder whose successor has been seen.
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
	// Compare calls Node.Compare on a member, which may be this node.
	Compare func(ctx context.Context, node string, c endpoint.Comparison) (endpoint.Finding, error)
}

// Lead moves a pooled endpoint whenever its holder cannot keep it, until ctx is done. Only the Raft leader calls it.
func (n *Node) Lead(ctx context.Context, l Leader) {
	var comparisons sync.WaitGroup
	defer comparisons.Wait()
	var watch endpoint.Watch
	for ctx.Err() == nil {
		changed := n.cfg.Changed()
		rec := n.cfg.Record()
		if !endpoint.MayMove(rec) {
			select {
			case <-ctx.Done():
			case <-changed:
			}
			continue
		}
		detect := rec.Timeouts().Detect
		if n.evidence(rec.Endpoint).SinceService >= detect/2 {
			// No recent heartbeat shows that the holder serves, but its pooler may work without ramd.
			n.probeHolder(ctx, rec, l)
			// A failover may have ended during the probe, and its new primary is the best successor.
			rec = n.cfg.Record()
		}
		if !endpoint.MayMove(rec) {
			continue
		}
		evidence := n.evidence(rec.Endpoint)
		step := watch.Next(rec, l.Observed(), evidence, time.Now())
		if step.Compare != nil {
			comparisons.Go(func() { n.comparePoolers(ctx, rec, *step.Compare, l) })
		}
		if step.Move != nil {
			l.move(ctx, step.Move)
		}
		// The next probe is due when the holder has been silent for half of failover.detect.
		pause := max(detect/2-evidence.SinceService, detect/10)
		if evidence.Leaving {
			pause = detect / 10 // the holder waits for a successor
		}
		clock.Sleep(ctx, pause)
	}
}

// move proposes a move. It ignores an error, because endpoint.Watch repeats the decision while its cause lasts.
func (l Leader) move(ctx context.Context, move *state.MoveEndpoint) {
	_ = l.Propose(ctx, state.Command{At: time.Now().UTC(), MoveEndpoint: move})
}

// comparePoolers sends a comparison to its observers, and moves the endpoint if their findings require it. rec is the
// cluster state for which the comparison was requested.
func (n *Node) comparePoolers(ctx context.Context, rec *state.Record, c endpoint.Comparison, l Leader) {
	// The request and its response take time too.
	limited, cancel := context.WithTimeout(ctx, c.Duration()+rec.Timeouts().Detect)
	defer cancel()
	var mu sync.Mutex // guards findings
	findings := map[string]endpoint.Finding{}
	var calls sync.WaitGroup
	for _, observer := range endpoint.Observers(rec, l.Observed()) {
		calls.Go(func() {
			finding, err := l.Compare(limited, observer, c)
			if err != nil {
				return // an observer that does not respond has no vote
			}
			mu.Lock()
			defer mu.Unlock()
			findings[observer] = finding
		})
	}
	calls.Wait()
	move := endpoint.Conclude(rec, n.cfg.Record(), l.Observed(), c, findings)
	if move == nil {
		return
	}
	n.cfg.Logger.Warn().Str("holder", c.Holder).Interface("findings", findings).
		Msg("clients cannot use the pooler that holds the endpoint")
	l.move(ctx, move)
}

// probeHolder records whether the holder's pooler responds. A pooler keeps working while the ramd of its host is down.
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
