package daemon

import (
	"context"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/pgbouncer"
	"github.com/ramhq/ram/cmd/internal/node/pooler"
	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// poolers controls the poolers of all nodes, which hold their clients during a planned change of the primary or
// a cutover.
type poolers struct {
	*membership
	startsOn       peer.Func[[]int, map[int]time.Time]
	holdOn         peer.Func[bool, holdResponse]
	holdDatabaseOn peer.Func[pgbouncer.DatabaseHold, struct{}]
}

func newPoolers(m *membership) poolers {
	return poolers{
		membership:     m,
		startsOn:       remote(m, "transactions", m.transactionStarts),
		holdOn:         remote(m, "hold-clients", m.holdClients),
		holdDatabaseOn: remote(m, "hold-database", m.holdDatabase),
	}
}

// Hold implements leader.Poolers. It makes all poolers hold their clients, and returns the transactions that did not
// finish in time.
func (p poolers) Hold(ctx context.Context) []pooling.OpenTransaction {
	if ctx.Err() != nil {
		return nil
	}
	rec := p.store.Record()
	open := p.setHold(ctx, rec, true)
	if len(open) > 0 && pooling.AbortReason(*rec.Spec.Pooler, rec.Primary, open) != "" {
		// These transactions abort the change, and the message shows how long they have been open.
		p.addStarts(ctx, rec, open)
	}
	return open
}

// startsTimeout limits the query for transaction start times, during which clients are held.
const startsTimeout = time.Second

// addStarts fills in the start times of open transactions from the primary.
func (p poolers) addStarts(ctx context.Context, rec *state.Record, open []pooling.OpenTransaction) {
	ctx, cancel := context.WithTimeout(ctx, startsTimeout)
	defer cancel()
	pids := make([]int, len(open))
	for i, t := range open {
		pids[i] = t.PID
	}
	starts, _ := p.startsOn(ctx, rec.Primary, pids) // the times are only for display
	for i := range open {
		open[i].Since = starts[open[i].PID]
	}
}

// transactionStarts returns the transaction start times of the backends with the given PIDs.
func (m *membership) transactionStarts(ctx context.Context, pids []int) (map[int]time.Time, error) {
	if m.host == nil {
		return nil, nil
	}
	inst, err := m.host.Server.Instance(ctx)
	if err != nil {
		return nil, err
	}
	return inst.Clients.TransactionStarts(ctx, pids)
}

// Resume implements leader.Poolers.
func (p poolers) Resume(ctx context.Context) { p.setHold(ctx, p.store.Record(), false) }

// holdResponse is the response of holdClients.
type holdResponse struct {
	// Open lists the transactions that did not finish in time.
	Open []pooling.OpenTransaction `json:"open,omitempty"`
}

// openTimeout is how long after hold_timeout a node may take to report its open transactions. It applies if
// hold_timeout_action lets open transactions abort the change. Without the node's response, the change would proceed
// and terminate them instead.
const openTimeout = 5 * time.Second

// setHold makes every pooler hold or resume its clients, and returns the transactions that did not finish in time. A
// node that does not respond is skipped, and its clients notice the change. No hold request is sent to an unreachable
// node, because the clients of the other nodes would be held until that request timed out.
func (p poolers) setHold(ctx context.Context, rec *state.Record, hold bool) (open []pooling.OpenTransaction) {
	if rec.Spec == nil || rec.Spec.Pooler == nil {
		return nil
	}
	responseTimeout := time.Second
	if hold && rec.Spec.Pooler.HoldTimeoutAction == spec.HoldFail {
		responseTimeout = openTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, rec.Spec.Pooler.HoldTimeout.Std()+responseTimeout)
	defer cancel()
	var nodes []string
	views := p.leader.Observed().Nodes
	for node := range rec.Members {
		n, inSpec := rec.Spec.Node(node)
		wouldDelayHold := hold && !views[node].Reachable
		if inSpec && n.HasData() && !wouldDelayHold {
			nodes = append(nodes, node)
		}
	}
	for _, result := range p.holdOn.OnEach(ctx, nodes, hold) {
		open = append(open, result.Value.Open...)
		if result.Err != nil {
			p.log.Warn().Err(result.Err).Str("pooler", result.Node).Bool("hold", hold).
				Msg("a pooler does not take part in a planned change of the primary, and its clients may notice it")
		}
	}
	return open
}

// holdClients holds or resumes the clients of this node's pooler.
func (m *membership) holdClients(ctx context.Context, hold bool) (holdResponse, error) {
	switch {
	case m.pooler == nil:
		return holdResponse{}, nil
	case hold:
		open, err := m.pooler.Hold(ctx)
		if ctx.Err() != nil { // the leader failed before it began the change
			return holdResponse{}, m.pooler.Resume(context.WithoutCancel(ctx))
		}
		return holdResponse{open}, err
	}
	return holdResponse{}, m.pooler.Resume(ctx)
}

// holdResponseTimeout is how long after its wait for transactions a node may take to respond to holdDatabase.
const holdResponseTimeout = 250 * time.Millisecond

// HoldDatabase makes the poolers of the given nodes hold the clients of a migration in state.MigrationFence. It returns
// when their transactions have finished, or after the wait of pooler.CutoverHold. Each pooler resumes its clients when
// the cluster state shows the end of the cutover. Failures are only logged, because the fence stops the other clients.
func (p poolers) HoldDatabase(ctx context.Context, m state.Migration, nodes []string) {
	c := p.store.Record().Spec
	if c == nil || c.Pooler == nil {
		return
	}
	hold := pooler.CutoverHold(*c.Pooler, m)
	ctx, cancel := context.WithTimeout(ctx, hold.Wait+holdResponseTimeout)
	defer cancel()
	for _, result := range p.holdDatabaseOn.OnEach(ctx, nodes, hold) {
		if result.Err != nil {
			p.log.Warn().Err(result.Err).Str("pooler", result.Node).Str("database", m.Database).
				Msg("a pooler has not held all clients for a cutover, and they may notice it")
		}
	}
}

// holdDatabase holds the clients of one database in this node's pooler.
func (m *membership) holdDatabase(ctx context.Context, hold pgbouncer.DatabaseHold) (struct{}, error) {
	if m.pooler == nil {
		return struct{}{}, nil
	}
	return struct{}{}, m.pooler.HoldDatabase(ctx, hold)
}

// stopPooler stops PgBouncer before PostgreSQL is stopped together with ramd.
func (m *membership) stopPooler(ctx context.Context) {
	if err := m.pooler.Stop(ctx); err != nil {
		m.log.Warn().Err(err).Msg("could not stop PgBouncer")
	}
}
