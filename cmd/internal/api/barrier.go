package api

import (
	"context"

	"github.com/ramhq/ram/reconcile/state"
)

// BarrierResponse is the result of waiting for new observations.
type BarrierResponse struct {
	// Nodes has an entry for each member: "current" if its latest observation began after the request and under its
	// latest assignment, "stale" if it did not, as during a clone, and "unknown" if the node is unreachable.
	Nodes map[string]state.Freshness `json:"nodes"`
}

// Barrier waits up to 5 seconds until every reachable node has observed its host again. Checks that nodes run in the
// background, such as those of SQL objects and backups, keep their own intervals.
func (c *Client) Barrier(ctx context.Context) (BarrierResponse, error) {
	return get[BarrierResponse](ctx, c, "/barrier")
}
