package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
)

// hostNameWarnings describes the host names that nodes cannot resolve: those for which they have an earlier address,
// and those for which they have none.
func hostNameWarnings(obs state.Observed) (warnings []string) {
	for _, class := range []struct {
		hasAddress bool
		effect     string
	}{
		{true, "ram uses the last known addresses, but applications may be unable to connect"},
		{false, "no earlier address is known, so connections between these nodes fail"},
	} {
		names, nodes := map[string]bool{}, map[string]bool{}
		for node, v := range obs.Nodes {
			for _, host := range v.Report.UnresolvedHosts {
				if v.Reachable && host.HasAddress == class.hasAddress {
					names[host.Name], nodes[node] = true, true
				}
			}
		}
		if len(names) > 0 {
			warnings = append(warnings, fmt.Sprintf("DNS lookups of %s fail on %s; %s: check the resolver and its records",
				strings.Join(slices.Sorted(maps.Keys(names)), ", "), strings.Join(slices.Sorted(maps.Keys(nodes)), ", "),
				class.effect))
		}
	}
	return warnings
}
