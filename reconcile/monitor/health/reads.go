package health

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/state"
)

// MayServeReads reports whether load balancers may send reads to a node while it runs a standby. r is the node's latest
// report.
func MayServeReads(rec *state.Record, node string, r state.Report) bool {
	if rec.OnOldVersion(node) && !majorupgrade.PausesWrites(rec) {
		return false // the node lacks all writes since the major upgrade
	}
	if rec.Assignments[node].Delay != 0 {
		return false // a delayed standby has old data by design
	}
	if rec.Unfit.Has(node) {
		return false // queries could fail, or return wrong results
	}
	// The agent stops a server whose WAL is unproven (S11), but not during a pause.
	return r.Data.Standing != pg.WALUnproven
}
