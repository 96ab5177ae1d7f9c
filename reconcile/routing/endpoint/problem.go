package endpoint

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Problem returns why applications may not reach the holder through the endpoint, or an empty string. rec must
// have a spec.
func Problem(rec *state.Record, obs state.Observed) string {
	e := rec.Spec.Endpoint
	if e == nil || !e.HasHolder() {
		return ""
	}
	holder := rec.Endpoint.Node
	// These nodes have the address of the active site. Another site may have its own.
	var hosts []string
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		if endpointReport(obs, n.Name).HasAddress && e.AddressIn(n.Site) == e.AddressIn(rec.ActiveSite) {
			hosts = append(hosts, n.Name)
		}
	}
	r := endpointReport(obs, holder)
	lacksAddress := e.AddressIn(rec.ActiveSite).IsValid() && !r.HasAddress
	switch {
	case rec.UnconfirmedCopy:
		return "no node holds it in a cluster that was created from a backup: see ramctrl backup claim --help"
	case holder == "":
		return "no node holds it before there is a primary"
	case len(hosts) > 1:
		return "nodes " + strings.Join(hosts, ", ") + " all have its address: see their logs if this lasts"
	case !obs.Nodes[holder].Reachable:
		return "its holder, node " + holder + ", does not report"
	case r.Term != rec.Endpoint.Term || lacksAddress:
		// The endpoint's term increases with each change of the holder. The node reports the one in which it serves.
		return "node " + holder + " does not hold it: " + cmp.Or(r.Problem, r.Waiting, "the move is in progress")
	case r.Duplicate != "":
		return fmt.Sprintf("besides node %s, the host with the hardware address %s has its address: remove it there",
			holder, r.Duplicate)
	case r.Command == state.CommandFailing:
		return fmt.Sprintf("its command fails on node %s, and is retried: %s; see the log of that ramd", holder, r.CommandError)
	case r.Command == state.CommandRunning:
		return "its command has not finished on node " + holder
	case r.SessionError != "":
		return fmt.Sprintf("a new connection from node %s gets no writable session: %s", holder, r.SessionError)
	case r.WritableTerm != rec.Term:
		// The last successful test connection predates the latest change of primary.
		return "no connection through it has reached the new primary yet"
	}
	return ""
}

// endpointReport returns the zero report for a node that is unreachable or has none.
func endpointReport(obs state.Observed, node string) state.EndpointReport {
	if view := obs.Nodes[node]; view.Reachable && view.Report.Endpoint != nil {
		return *view.Report.Endpoint
	}
	return state.EndpointReport{}
}
