package sim

import (
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
)

// reportCache adds the state of prewarming to r. In the simulation, a standby loads the hot blocks immediately.
func (h *host) reportCache(r *state.Report) {
	rec := h.appliedRecord()
	waiting := switchover.AwaitingCache(rec, h.name)
	if h.w.DatabaseSize > 0 && switchover.Prewarms(rec, h.name, r.Server, waiting != 0) {
		r.Cache = &state.CacheReport{Hot: h.w.DatabaseSize, Cached: h.w.DatabaseSize, FinishedFor: waiting}
	}
}
