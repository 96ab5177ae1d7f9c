package status

import (
	"github.com/ramhq/ram/reconcile/routing/endpoint"
	"github.com/ramhq/ram/reconcile/state"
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
	view := obs.Nodes[holder]
	// The endpoint's term increases with each change of its holder. The command of an earlier term is irrelevant.
	if r := view.Report.Endpoint; view.Reachable && r != nil && r.Term == rec.Endpoint.Term {
		s.Command = r.Command
	}
	s.Problem = endpoint.Problem(rec, obs)
	return s
}
