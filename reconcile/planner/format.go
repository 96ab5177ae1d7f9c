package planner

import (
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// formatRejections rejects the attributes of a spec that the cluster's format lacks, and names the nodes that keep the
// format from rising. The format, or cluster version, is the version of the data that the nodes exchange. It rises once
// the ramd of every member supports a higher one.
func formatRejections(rec *state.Record, desired *spec.Cluster, obs state.Observed) (rejected []Blocker) {
	if !rec.Formed() {
		// A cluster that has not been bootstrapped has no format yet.
		return nil
	}
	_, newer := state.InFormat(desired, rec.Format)
	for _, field := range newer {
		var nodes []string
		for _, name := range state.LackingFormat(rec, obs, field.Since) {
			version := "unreachable"
			if view := obs.Nodes[name]; view.Reachable {
				version = view.Report.Ramd
			}
			nodes = append(nodes, fmt.Sprintf("node %s on %s (%s)", name, rec.Members[name].Host, version))
		}
		next := "try again in a few seconds"
		if len(nodes) > 0 {
			next = "first upgrade the ramd of " + strings.Join(nodes, ", ")
		} else if rec.Pause != nil {
			next = "the pause holds the cluster version, so run ramctrl resume first"
		}
		rejected = append(rejected, Blocker{
			Code: state.CodeUnsupportedChange, Rejected: true,
			Reason: fmt.Sprintf("%s needs cluster version %d, but the cluster has version %d: %s", field.Path, field.Since, rec.Format, next),
		})
	}
	return rejected
}
