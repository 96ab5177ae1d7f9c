package pooler

import (
	"slices"

	"github.com/ramhq/ram/reconcile/feature/pooler/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// HBAWarnings returns the differences between the hba of a new spec and the clients that its poolers admit, except
// those that the current spec has too.
func HBAWarnings(rec *state.Record, next *spec.Cluster) []string {
	if !next.EndpointIsPooled() {
		return nil
	}
	if rec.PoolerAdmissionWith(next) != state.AdmitByHBA {
		return []string{"pooler: the poolers do not enforce hba with this cluster version: upgrade ramd on all nodes"}
	}
	var known []string
	if rec.PoolerAdmission == state.AdmitByHBA {
		known = pooling.HBAWarnings(rec.Spec)
	}
	isKnown := func(warning string) bool { return slices.Contains(known, warning) }
	return slices.DeleteFunc(pooling.HBAWarnings(next), isKnown)
}
