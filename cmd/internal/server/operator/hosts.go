package operator

import (
	"context"
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// hostChecker queries the members' hosts for the facts that their reports lack.
type hostChecker struct {
	store  statestore.Store
	leader Observer

	callCheckHost   peer.Func[*spec.Cluster, state.HostCheck]
	callPrimaryOnly peer.Func[struct{}, pg.PrimaryOnly]
}

// hostChecksTimeout is how long a plan waits for the hosts to check the spec.
const hostChecksTimeout = 6 * time.Second

// checkHosts checks a spec on the hosts of all reachable members concurrently. The result is never nil.
func (h *hostChecker) checkHosts(ctx context.Context, c *spec.Cluster) map[string]state.HostCheck {
	ctx, cancel := context.WithTimeout(ctx, hostChecksTimeout)
	defer cancel()
	var nodes []string
	views := h.leader.Observed().Nodes
	for name := range h.store.Record().Members {
		if _, wanted := c.Node(name); wanted && views[name].Reachable {
			nodes = append(nodes, name)
		}
	}
	results := peer.FanOut(nodes, func(node string) (state.HostCheck, error) {
		check, err := h.callCheckHost(ctx, node, c)
		if err != nil && ctx.Err() != nil {
			err = fmt.Errorf("no response within %s", hostChecksTimeout)
		}
		return check, err
	})
	checks := map[string]state.HostCheck{}
	for _, result := range results {
		if result.Err != nil {
			result.Value.Unchecked = result.Err.Error()
		}
		checks[result.Node] = result.Value
	}
	return checks
}

// primaryOnlyTimeout is slightly longer than the timeout on the primary's side.
const primaryOnlyTimeout = 3 * time.Second

// primaryOnly fetches the state that only the primary has, such as unlogged tables.
func (h *hostChecker) primaryOnly(ctx context.Context, rec *state.Record) pg.PrimaryOnly {
	switch {
	case rec.Primary == "":
		return pg.PrimaryOnly{}
	case !h.leader.Observed().Nodes[rec.Primary].Running():
		return pg.PrimaryOnly{Problem: fmt.Sprintf("PostgreSQL on node %s is not responding", rec.Primary)}
	}
	ctx, cancel := context.WithTimeout(ctx, primaryOnlyTimeout)
	defer cancel()
	found, err := h.callPrimaryOnly(ctx, rec.Primary, struct{}{})
	switch {
	case ctx.Err() != nil:
		found.Problem = fmt.Sprintf("ramd on node %s did not respond within %s", rec.Primary, primaryOnlyTimeout)
	case err != nil:
		found.Problem = err.Error()
	}
	return found
}
