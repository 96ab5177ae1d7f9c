package pooler

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// ClusterConfig is the argument of NewCluster. All fields are required.
type ClusterConfig struct {
	Calls  peer.Router
	Record func() *state.Record
	// Observed returns the reports that this node has received as the Raft leader.
	Observed func() state.Observed
	// Local returns the poolers of this node; nil on a witness.
	Local  func() *Node
	Logger zerolog.Logger
}

// Cluster controls the poolers of all nodes, which hold their clients during a planned change of the primary.
type Cluster struct {
	cfg      ClusterConfig
	startsOn peer.Func[[]int, map[int]time.Time]
	holdOn   peer.Func[bool, HoldResponse]
}

// NewCluster registers the calls between the members, and returns the Cluster that makes them.
func NewCluster(cfg ClusterConfig) *Cluster {
	p := &Cluster{cfg: cfg}
	p.startsOn = peer.Register(cfg.Calls, "transactions", p.transactionStarts)
	p.holdOn = peer.Register(cfg.Calls, "hold-clients", p.holdClients)
	return p
}

// Hold implements leader.Poolers. It makes all poolers hold their clients, and returns the transactions that did not
// finish in time.
func (p *Cluster) Hold(ctx context.Context) []pooling.OpenTransaction {
	if ctx.Err() != nil {
		return nil
	}
	rec := p.cfg.Record()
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
func (p *Cluster) addStarts(ctx context.Context, rec *state.Record, open []pooling.OpenTransaction) {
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
func (p *Cluster) transactionStarts(ctx context.Context, pids []int) (map[int]time.Time, error) {
	local := p.cfg.Local()
	if local == nil {
		return nil, nil
	}
	inst, err := local.cfg.Instance(ctx)
	if err != nil {
		return nil, err
	}
	return inst.Clients.TransactionStarts(ctx, pids)
}

// Resume implements leader.Poolers.
func (p *Cluster) Resume(ctx context.Context) { p.setHold(ctx, p.cfg.Record(), false) }

// HoldResponse is the response of holdClients.
type HoldResponse struct {
	// Open lists the transactions that did not finish in time.
	Open []pooling.OpenTransaction `json:"open,omitempty"`
}

// OpenTimeout is how long after hold_timeout a node may take to report its open transactions. It applies if
// hold_timeout_action lets open transactions abort the change. Without the node's response, the change would proceed
// and terminate them instead.
const OpenTimeout = 5 * time.Second

// setHold makes every pooler hold or resume its clients, and returns the transactions that did not finish in time. A
// node that does not respond is skipped, and its clients notice the change. No hold request is sent to an unreachable
// node, because the clients of the other nodes would be held until that request timed out.
func (p *Cluster) setHold(ctx context.Context, rec *state.Record, hold bool) (open []pooling.OpenTransaction) {
	if rec.Spec == nil || rec.Spec.Pooler == nil {
		return nil
	}
	responseTimeout := time.Second
	if hold && rec.Spec.Pooler.HoldTimeoutAction == spec.HoldFail {
		responseTimeout = OpenTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, rec.Spec.Pooler.HoldTimeout.Std()+responseTimeout)
	defer cancel()
	var nodes []string
	views := p.cfg.Observed().Nodes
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
			p.cfg.Logger.Warn().Err(result.Err).Str("pooler", result.Node).Bool("hold", hold).
				Msg("a pooler does not take part in a planned change of the primary, and its clients may notice it")
		}
	}
	return open
}

// holdClients holds or resumes the clients of this node's pooler.
func (p *Cluster) holdClients(ctx context.Context, hold bool) (HoldResponse, error) {
	local := p.cfg.Local()
	switch {
	case local == nil:
		return HoldResponse{}, nil
	case hold:
		open, err := local.Hold(ctx)
		if ctx.Err() != nil { // the leader failed before it began the change
			return HoldResponse{}, local.Resume(context.WithoutCancel(ctx))
		}
		return HoldResponse{open}, err
	}
	return HoldResponse{}, local.Resume(ctx)
}
