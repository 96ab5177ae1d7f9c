package operator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Planner computes the plan for a proposed spec. It changes nothing.
type Planner struct {
	store     statestore.Store
	leader    Observer
	gitSource GitSource
	hosts     *hostChecker

	callTryStart peer.Func[state.Assignment, string]

	unchecked sync.Mutex // held by planUnchecked
}

// maxUncheckedBytes limits the JSON size of a spec for planUnchecked, in bytes. A plan's memory use is quadratic in the
// number of nodes, and a read-only client must not be able to crash the leader.
const maxUncheckedBytes = 256 << 10

// planUnchecked plans a spec for a client that may not apply it. Nothing is checked on the hosts, because starting
// PostgreSQL with the client's settings would let the client run arbitrary code.
func (p *Planner) planUnchecked(desired *spec.Cluster, now bool) planner.Plan {
	p.unchecked.Lock()
	defer p.unchecked.Unlock()
	rec, obs := p.store.Record(), p.leader.Observed()
	obs.HostChecks, obs.IgnoreWindows = map[string]state.HostCheck{}, now
	for _, n := range desired.Nodes {
		obs.HostChecks[n.Name] = state.HostCheck{Unchecked: "that needs a token with the role admin"}
	}
	return planner.Diff(desired, rec, obs)
}

// tryTimeout bounds the wait for nodes to test new settings.
const tryTimeout = 20 * time.Second

// plan returns the plan for a spec, including the host checks and the state that a restart of the primary would lose.
// If now is set, maintenance windows are ignored.
func (p *Planner) plan(ctx context.Context, desired *spec.Cluster, now bool) planner.Plan {
	checks, cancel := context.WithTimeout(ctx, hostChecksTimeout+tryTimeout)
	defer cancel()
	plan := p.PlanOnHosts(ctx, desired, now)
	p.checkSource(checks, &plan, desired)
	if rec := p.store.Record(); !plan.Rejected() && plan.Restarts(rec.Primary) {
		plan.LostState = dryrun.LostByRestart(p.hosts.primaryOnly(ctx, rec))
	}
	return plan
}

// PlanUnapproved returns the plan for a spec in the stage approval.Unapproved. Maintenance windows apply.
func (p *Planner) PlanUnapproved(ctx context.Context, desired *spec.Cluster) planner.Plan {
	checks := p.hosts.checkUnapproved(ctx, desired)
	rec, obs := p.store.Record(), p.leader.Observed()
	obs.HostChecks = checks
	return planner.Diff(desired, rec, obs)
}

// PlanOnHosts returns the plan for a spec, including the host checks. Each server that would have to restart first
// tests whether PostgreSQL starts with its new settings; if not, the plan is rejected. So it is if a check does
// not finish on a node that keeps reporting.
func (p *Planner) PlanOnHosts(ctx context.Context, desired *spec.Cluster, now bool) planner.Plan {
	checks := p.hosts.checkHosts(ctx, desired)
	rec, obs := p.store.Record(), p.leader.Observed()
	obs.HostChecks, obs.IgnoreWindows = checks, now
	plan := planner.Diff(desired, rec, obs)
	if plan.Rejected() || plan.Revision == rec.Revision {
		// There are no new settings to test: the spec is rejected, or is the current one.
		return plan
	}
	ctx, cancel := context.WithTimeoutCause(ctx, tryTimeout, fmt.Errorf("no result within %s", spec.Duration(tryTimeout)))
	defer cancel()
	dryRuns, reasons := planner.StartDryRuns(desired, rec, obs), map[string]string{}
	results := peer.FanOut(slices.Sorted(maps.Keys(dryRuns)), func(node string) (string, error) {
		n, _ := desired.Node(node)
		call := func(ctx context.Context) (string, error) { return p.callTryStart(ctx, node, dryRuns[node]) }
		return awaitCheck(ctx, p.leader, n, rec.Members[node], call)
	})
	redactor := spec.NewRedactor(desired.Values())
	for _, r := range results {
		untested := redactor.Redact(fmt.Sprintf("node %s has not tested whether PostgreSQL starts with the new settings: %v",
			r.Node, r.Err))
		switch {
		case errors.Is(r.Err, errUnreachable):
			plan.Remark(untested)
		case r.Err != nil:
			plan.Reject(planner.Blocker{
				Code: state.CodeHostCheckFailed, Node: r.Node, Reason: untested + "; see the node's log, and try again",
			})
		case r.Value != "":
			reasons[r.Node] = redactor.Redact(r.Value)
		}
	}
	return planner.Reject(plan, reasons)
}

// checkSource rejects a plan if its spec changes the source to one that cannot be fetched before ctx is done.
func (p *Planner) checkSource(ctx context.Context, plan *planner.Plan, desired *spec.Cluster) {
	// current is the source block of the applied spec. The --git flags of ramd start do not count (nil).
	current, next := gitsync.Rules(p.store.Record(), nil), desired.Source
	if p.gitSource == nil || plan.Rejected() || next == nil {
		return
	}
	if current != nil && current.SameFetch(*next) {
		return
	}
	if err := p.gitSource.TryFetch(ctx, *next); err != nil {
		plan.Reject(planner.Blocker{Code: state.CodeHostCheckFailed, Object: "source", Reason: err.Error()})
	}
}
