package links

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// firstProofRetry is the first delay of the exponential backoff between two attempts, which ends at slowRetryDelay.
	firstProofRetry = 100 * time.Millisecond
	// proofGrace is how long the attempts may fail before that is reported. A peer may lack the latest cluster state.
	proofGrace = 5 * time.Second
	// peerTimeout covers the two attempts of the peer's Checker.CheckNow.
	peerTimeout = 2*timeout + 2*time.Second
)

// ProverConfig configures a Prover. All fields are required.
type ProverConfig struct {
	Node   string
	Record func() *state.Record
	// CheckClients returns an error if the local server would reject every application.
	CheckClients func(ctx context.Context) error
	// CheckOn calls Checker.CheckNow on another member.
	CheckOn func(ctx context.Context, node string, links []state.Link) ([]state.LinkResult, error)
	// OnChange is called when the result changes. It must not block.
	OnChange func()
}

// Prover checks once for each postmaster that the local server accepts new connections of clients and of another node.
// A rolling restart waits for that proof; the periodic results of a Checker may predate the restart. It is safe for
// concurrent use.
type Prover struct {
	cfg  ProverConfig
	wake chan struct{} // capacity 1

	mu sync.Mutex // guards the fields below
	// pid is the latest running postmaster. unproven is its state.Report.Unproven, and is replaced, never modified.
	pid      int
	unproven *state.Unproven
}

// NewProver returns a Prover, which checks nothing until Run is called.
func NewProver(cfg ProverConfig) *Prover { return &Prover{cfg: cfg, wake: make(chan struct{}, 1)} }

// AddToReport sets r.Unproven, and begins the checks of a new postmaster. r must already describe the server.
func (p *Prover) AddToReport(r *state.Report) {
	if r.Server.State != pg.ServerRunning {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.Server.PID != p.pid {
		p.pid = r.Server.PID
		p.unproven = &state.Unproven{}
		select {
		case p.wake <- struct{}{}:
		default:
		}
	}
	r.Unproven = p.unproven
}

// Run checks each new postmaster until that succeeds. It returns nil when ctx is done.
func (p *Prover) Run(ctx context.Context) error {
	var began time.Time
	var retry <-chan time.Time // nil while there is nothing to check
	for retries := 0; ; retries++ {
		select {
		case <-ctx.Done():
			return nil
		case <-p.wake:
			began = time.Now()
			retries = 0
		case <-retry:
		}
		retry = nil
		if !p.prove(ctx, time.Since(began) < proofGrace) {
			retry = time.After(backoff.Delay(firstProofRetry, slowRetryDelay, retries))
		}
	}
}

// prove makes one attempt for the latest postmaster, and reports whether no further one is needed.
func (p *Prover) prove(ctx context.Context, inGrace bool) (done bool) {
	p.mu.Lock()
	pid := p.pid
	hasFailed := p.unproven != nil && p.unproven.Error != ""
	p.mu.Unlock()
	conclusive, err := p.attempt(ctx)
	switch {
	case ctx.Err() != nil, inGrace && (err != nil || !conclusive):
		return false
	case !conclusive && hasFailed:
		return false // only a success ends a known failure
	case err != nil:
		p.record(pid, &state.Unproven{Error: err.Error()})
		return false
	}
	// If no peer responds, nothing shows a fault of this server, and their loss delays other restarts anyway.
	p.record(pid, nil)
	return true
}

func (p *Prover) record(pid int, unproven *state.Unproven) {
	p.mu.Lock()
	if p.pid == pid {
		p.unproven = unproven
	}
	p.mu.Unlock()
	p.cfg.OnChange()
}

// attempt returns an error if the server rejects clients, or all peers that respond. One peer suffices, because the
// failure of a single link does not follow from a restart. conclusive is false if no peer has responded.
func (p *Prover) attempt(ctx context.Context) (conclusive bool, err error) {
	rec := p.cfg.Record()
	if !slices.Contains(readiness.Links(rec, p.cfg.Node), state.Link{To: p.cfg.Node, Service: state.ServiceLogin}) {
		return true, nil // ram does not manage the server
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := p.cfg.CheckClients(limited); err != nil {
		return true, err
	}
	link := state.Link{To: p.cfg.Node, Service: state.ServiceReplication}
	peers := peersWith(rec, link)
	for _, peer := range peers {
		result, known := p.checkOn(ctx, peer, link)
		if !known {
			continue
		}
		if result.Error == "" {
			return true, nil
		}
		err = fmt.Errorf("node %s cannot connect to it: %s", peer, result.Error)
	}
	return err != nil || len(peers) == 0, err
}

// checkOn returns the result of a new check of a link by a peer, and whether there is one.
func (p *Prover) checkOn(ctx context.Context, peer string, link state.Link) (_ state.LinkResult, known bool) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	results, err := p.cfg.CheckOn(ctx, peer, []state.Link{link})
	i := slices.IndexFunc(results, func(r state.LinkResult) bool { return r.Link == link })
	if err != nil || i < 0 {
		return state.LinkResult{}, false
	}
	return results[i], true
}

// peersWith returns the nodes that check a link. The primary is first, because it is the least likely to be down.
func peersWith(rec *state.Record, link state.Link) (peers []string) {
	for _, n := range rec.Spec.Nodes {
		switch {
		case !slices.Contains(readiness.Links(rec, n.Name), link):
		case n.Name == rec.Primary:
			peers = slices.Insert(peers, 0, n.Name)
		default:
			peers = append(peers, n.Name)
		}
	}
	return peers
}
