package api

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// ObservationTimeout limits the barrier before a report of the cluster's state. A node that is being cloned or has just
// failed makes no observation, and must not delay the report for long.
const ObservationTimeout = 2 * time.Second

// BarrierResponse is the result of waiting for new observations.
type BarrierResponse struct {
	// Nodes has an entry for each member: "current" if its latest observation began after the request and under its
	// latest assignment, "stale" if it did not, as during a clone, and "unknown" if the node is unreachable.
	Nodes map[string]state.Freshness `json:"nodes"`
}
