package operator

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/gitsync"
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
func (p *Planner) planUnchecked(desired *spec.Cluster, now bool) reconcile.Plan {
	p.unchecked.Lock()
	defer p.unchecked.Unlock()
	rec, obs := p.store.Record(), p.leader.Observed()
	obs.HostChecks, obs.IgnoreWindows = map[string]state.HostCheck{}, now
	for _, n := range desired.Nodes {
		obs.HostChecks[n.Name] = state.HostCheck{Unchecked: "that needs a token with the role admin"}
	}
	return reconcile.Diff(desired, rec, obs)
}

// tryTimeout bounds the wait for nodes to test new settings. It is below their own limit, after which they report no
// finding.
const tryTimeout = 9 * time.Second

// plan returns the plan for a spec, including the host checks and the state that a restart of the primary would lose.
func (p *Planner) plan(ctx context.Context, desired *spec.Cluster, now bool) reconcile.Plan {
	plan := p.PlanOnHosts(ctx, desired, now)
	p.checkSource(ctx, &plan, desired)
	if rec := p.store.Record(); !plan.Rejected() && plan.Restarts(rec.Primary) {
		plan.LostState = dryrun.LostByRestart(p.hosts.primaryOnly(ctx, rec))
	}
	return plan
}

// PlanOnHosts returns the plan for a spec, including the host checks. Each server that would have to restart first
// tests whether PostgreSQL starts with its new settings; if not, the plan is rejected. A test that does not finish
// is only a warning, because the node repeats it before it restarts, and returns to its last settings if the start fails.
func (p *Planner) PlanOnHosts(ctx context.Context, desired *spec.Cluster, now bool) reconcile.Plan {
	checks := p.hosts.checkHosts(ctx, desired)
	rec, obs := p.store.Record(), p.leader.Observed()
	obs.HostChecks, obs.IgnoreWindows = checks, now
	plan := reconcile.Diff(desired, rec, obs)
	if plan.Rejected() || plan.Revision == rec.Revision {
		return plan
	}
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	dryRuns, reasons := reconcile.StartDryRuns(desired, rec, obs), map[string]string{}
	results := peer.FanOut(slices.Sorted(maps.Keys(dryRuns)), func(node string) (string, error) {
		return p.callTryStart(ctx, node, dryRuns[node])
	})
	for _, r := range results {
		if r.Err != nil {
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("node %s has not tested whether PostgreSQL starts with "+
				"the new settings (%v): it keeps the last working ones if not", r.Node, r.Err))
		} else if r.Value != "" {
			reasons[r.Node] = spec.NewRedactor(desired.Values()).Redact(r.Value)
		}
	}
	if len(reasons) > 0 {
		return reconcile.Reject(plan, reasons)
	}
	return plan
}

// tryFetchTimeout limits the fetch of a changed source for a plan. A wrong branch or credential fails much sooner than
// a large repository is fetched.
const tryFetchTimeout = 3 * time.Second

// checkSource rejects a plan if its spec changes the source to one that cannot be fetched.
func (p *Planner) checkSource(ctx context.Context, plan *reconcile.Plan, desired *spec.Cluster) {
	current, next := gitsync.Rules(p.store.Record(), nil), desired.Source
	if p.gitSource == nil || plan.Rejected() || next == nil || current != nil && current.SameFetch(*next) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, tryFetchTimeout)
	defer cancel()
	switch err := p.gitSource.TryFetch(ctx, *next); {
	case err == nil:
	case ctx.Err() != nil:
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("the new source was not fetched within %s: "+
			"check ramctrl source status after the apply", tryFetchTimeout))
	default:
		plan.Reject(reconcile.Blocker{Code: state.CodeHostCheckFailed, Object: "source", Reason: err.Error()})
	}
}
