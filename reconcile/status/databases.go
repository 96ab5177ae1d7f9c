package status

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// checkHost reports a failure only if indexes are affected. A missing file causes errors, but no wrong results, and may
// belong to an object that is no longer used.
func checkHost(_ *spec.Cluster, r state.Report) (state.Severity, string) {
	if r.Databases == nil {
		return "", ""
	}
	found, severity := r.Databases.Incompatibilities, state.Warning
	if slices.ContainsFunc(found, func(x pg.Incompatibility) bool { return x.IndexCount > 0 }) {
		severity = state.Failure
	}
	return severity, pg.DescribeIncompatibilities(found)
}

func checkSequences(_ *spec.Cluster, r state.Report) (state.Severity, string) {
	if r.Databases == nil || len(r.Databases.BrokenSequences) == 0 {
		return "", ""
	}
	const maxShown = 5
	broken := r.Databases.BrokenSequences
	var names []string
	for _, s := range broken[:min(len(broken), maxShown)] {
		names = append(names, fmt.Sprintf("%s in database %s", s.Name, s.Database))
	}
	if len(broken) > maxShown {
		names = append(names, "more in ramctrl status -o json")
	}
	return state.Failure, fmt.Sprintf("a defect of PostgreSQL has left unlogged sequences unusable after a promotion (%s): "+
		"drop and recreate them, or run ramctrl switchover, which resets all unlogged tables and sequences",
		strings.Join(names, ", "))
}

// addDatabaseFindings adds the results of the node's check of its databases. An unfit node is unhealthy.
func (n *NodeStatus) addDatabaseFindings(rec *state.Record, view state.NodeView) {
	if found := view.Report.Databases; found != nil && view.Running() {
		n.Incompatibilities = found.Incompatibilities
		if n.Role == state.RolePrimary {
			n.BrokenSequences = found.BrokenSequences
		}
	}
	if n.Unfit = rec.Unfit[n.Name]; n.Unfit == "" || !view.Running() {
		return
	}
	reason := "it is unfit to be the primary or to serve reads"
	describes := func(c Condition) bool { return c.Type == IncompatibleHost && c.Severity == state.Failure }
	if !slices.ContainsFunc(n.Conditions, describes) {
		reason += ", because " + n.Unfit
	}
	if n.Reason != "" {
		reason += "; " + n.Reason
	}
	n.Healthy, n.Reason = false, reason
}
