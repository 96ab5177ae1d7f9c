// Package tlsrollout turns TLS between the servers on or off, or replaces their CA, without interrupting replication.
//
// The operation adds no steps. Choose determines the state.TLSPhase of the next assignments, and ordinary planning
// issues them. A failover preserves that part of an assignment, so it needs no special handling.
package tlsrollout

import (
	"slices"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Name is the kind of a TLS rollout.
const Name state.OperationKind = "tls"

// phases is indexed by the state.TLSPhase that the nodes receive. A reload applies each of them.
var phases = []state.Phase{
	state.TLSOff:     {Name: "off", Summary: "running the servers without TLS"},
	state.TLSOffered: {Name: "offer", Summary: "making TLS optional on every server"},
	state.TLSVerified: {
		Name: "verify", Summary: "connecting the standbys with verified TLS",
	},
	state.TLSRequired: {Name: "require", Summary: "requiring TLS between the nodes"},
}

// Kind defines the TLS rollout.
var Kind = operation.Kind{Name: Name, Phases: phases, Next: next, Implied: implied}

// Choose returns the next stage of the rollout toward the desired spec.
func Choose(desired *spec.Cluster, rec *state.Record, obs state.Observed) Rollout {
	return choose(wantedPhase(desired), nodesOf(desired, rec, obs))
}

// CAFile returns the file with the CAs that a spec names. It is empty if ramd issues the certificates.
func CAFile(c *spec.Cluster) string {
	if c.Postgres.TLSCAFile == "" || !c.ManagesTLS() { // ManagesTLS reads the parameters of all nodes
		return ""
	}
	return c.Postgres.TLSCAFile
}

func nodesOf(desired *spec.Cluster, rec *state.Record, obs state.Observed) (nodes []node) {
	caFile := CAFile(desired)
	for _, n := range spec.NodesByID(desired.Nodes) {
		view := obs.Nodes[n.Name]
		a := rec.Assignments[n.Name]
		if n.HasData() {
			nodes = append(nodes, node{
				Name: n.Name, Assigned: a.TLS, HasAssignment: a.HoldsData(), OtherCA: a.TLSCAFile != caFile,
				Applied: view.HasApplied(a), Problem: view.Report.TLSProblem, Verified: view.Report.TLSVerified,
			})
		}
	}
	return nodes
}

// implied returns the summary of the operation while the assignment of any node has another TLS phase or CA than the
// spec requires, and otherwise an empty string.
func implied(in operation.Input) string {
	phase := wantedPhase(in.Spec)
	caFile := CAFile(in.Spec)
	differs := func(n spec.Node) bool {
		a := in.Record.Assignments[n.Name]
		return a.HoldsData() && (a.TLS != phase || a.TLSCAFile != caFile)
	}
	switch {
	case !slices.ContainsFunc(in.Spec.Nodes, differs):
		return ""
	case in.Spec.ManagesTLS():
		return "use TLS between the servers, with the certificates of the spec"
	}
	return "turn off TLS between the servers"
}

func next(in operation.Input) (r operation.Result) {
	loading := func(n node) bool { return n.HasAssignment && !n.Applied }
	switch {
	case implied(in) != "":
		r.Update(in.Observe(phases[Choose(in.Spec, in.Record, in.Observed).Now]))
	case !slices.ContainsFunc(nodesOf(in.Spec, in.Record, in.Observed), loading):
		r.Update(in.Finish(state.OutcomeDone, "every server uses TLS as the spec requires"))
	}
	return r
}
