package status

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// EndpointStatus is the state of the spec's endpoint.
type EndpointStatus struct {
	// Names are its DNS names, and Address is the virtual IP address of the active site, if there is one.
	Names   []string `json:"names,omitempty"`
	Address string   `json:"address,omitempty"`
	// Holder is the node that should serve it; empty if it has only names.
	Holder string `json:"holder,omitempty"`
	// Command is the state of its command on that node: "running", "failing" or "succeeded"; empty if none has begun.
	Command state.CommandState `json:"command,omitempty"`
	// Problem is why applications may not reach the holder through it; empty if they do.
	Problem string `json:"problem,omitempty"`
}

// endpointStatus returns nil if the spec has no endpoint.
func endpointStatus(rec *state.Record, obs state.Observed) *EndpointStatus {
	if rec.Spec == nil || rec.Spec.Endpoint == nil {
		return nil
	}
	e, holder := rec.Spec.Endpoint, rec.Endpoint.Node
	s := &EndpointStatus{Names: e.Names, Holder: holder}
	if address := e.AddressIn(rec.ActiveSite); address.IsValid() {
		s.Address = address.String()
	}
	if !e.HasHolder() {
		return s
	}
	var hosts []string
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		if endpointReport(obs, n.Name).HasAddress && e.AddressIn(n.Site) == e.AddressIn(rec.ActiveSite) {
			hosts = append(hosts, n.Name)
		}
	}
	r := endpointReport(obs, holder)
	if r.Term == rec.Endpoint.Term {
		s.Command = r.Command
	}
	switch {
	case holder == "":
		s.Problem = "no node holds it before there is a primary"
	case len(hosts) > 1:
		s.Problem = "nodes " + strings.Join(hosts, ", ") + " all have its address: see their logs if this lasts"
	case !obs.Nodes[holder].Reachable:
		s.Problem = "its holder, node " + holder + ", does not report"
	case r.Term != rec.Endpoint.Term || s.Address != "" && !r.HasAddress:
		s.Problem = "node " + holder + " does not hold it: " + cmp.Or(r.Problem, r.Waiting, "the move is in progress")
	case r.Duplicate != "":
		s.Problem = fmt.Sprintf("besides node %s, the host with the hardware address %s has its address: remove it there",
			holder, r.Duplicate)
	case r.Command == state.CommandFailing:
		s.Problem = fmt.Sprintf("its command fails on node %s, and is retried: %s; see the log of that ramd", holder, r.CommandError)
	case r.Command == state.CommandRunning:
		s.Problem = "its command has not finished on node " + holder
	case r.SessionError != "":
		s.Problem = fmt.Sprintf("a new connection from node %s gets no writable session: %s", holder, r.SessionError)
	case r.WritableTerm != rec.Term:
		s.Problem = "no connection through it has reached the new primary yet"
	}
	return s
}

// endpointReport returns the zero report for a node that is unreachable or has none.
func endpointReport(obs state.Observed, node string) state.EndpointReport {
	if view := obs.Nodes[node]; view.Reachable && view.Report.Endpoint != nil {
		return *view.Report.Endpoint
	}
	return state.EndpointReport{}
}
