package tlsrollout

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Rollout is the phase that a cluster has reached on its way to the one that its spec asks for.
type Rollout struct {
	// Now is the phase that nodes may have already, and Next the one that all get next. They differ while something has to
	// happen before, which WaitingFor says.
	Now, Next  state.TLSPhase
	WaitingFor string
	// KeepsAuthority is set while nodes keep certificates of another authority than the spec asks for.
	KeepsAuthority bool
}

// node is what the choice of the next phase depends on, for a node that holds data.
type node struct {
	Name string
	// Assigned is the phase in the node's assignment. HasAssignment is false for a node that has yet to get one.
	Assigned      state.TLSPhase
	HasAssignment bool
	// OtherAuthority is set if the assignment has another TLSCAFile than the spec.
	OtherAuthority bool
	// Applied is set if the server runs with its assignment.
	Applied bool
	// Problem and Proves are as in state.Report.
	Problem string
	Proves  bool
}

// KeepAuthority lets an assignment keep the authority and the certificate of the current one.
func KeepAuthority(a *state.Assignment, current state.Assignment) {
	a.TLSCAFile, a.Settings = current.TLSCAFile, maps.Clone(a.Settings)
	for _, name := range []string{"ssl_cert_file", "ssl_key_file"} {
		if v, set := current.Settings[name]; set {
			a.Settings[name] = v
		} else {
			delete(a.Settings, name)
		}
	}
}

// wantedPhase returns the phase that a spec asks for.
func wantedPhase(c *spec.Cluster) state.TLSPhase {
	if c.ManagesTLS() {
		return state.TLSRequired
	}
	return state.TLSOff
}

// choose returns the phase of a cluster. All nodes are always in the same phase or in two that follow each other. When
// the servers get certificates of another authority, standbys do not check them meanwhile.
func choose(wanted state.TLSPhase, nodes []node) Rollout {
	assigned := slices.DeleteFunc(slices.Clone(nodes), func(n node) bool { return !n.HasAssignment })
	low, high := state.TLSRequired, state.TLSOff
	for _, n := range assigned {
		low, high = min(low, n.Assigned), max(high, n.Assigned)
	}
	if high == state.TLSOff && slices.ContainsFunc(nodes, func(n node) bool { return n.Problem != "" }) {
		wanted = state.TLSOff // the cluster goes on without TLS until that is solved
	}
	otherAuthority := slices.ContainsFunc(assigned, func(n node) bool { return n.OtherAuthority })
	if otherAuthority {
		wanted = min(wanted, state.TLSOffered)
	}
	switch {
	case len(assigned) == 0:
		return Rollout{Now: wanted, Next: wanted}
	case low != high && wanted > low:
		return Rollout{Now: high, Next: high, KeepsAuthority: otherAuthority && high > state.TLSOffered}
	case low != high:
		return Rollout{Now: low, Next: low, KeepsAuthority: otherAuthority && high > state.TLSOffered}
	}
	next := low.Towards(wanted)
	for _, n := range assigned {
		if waits := n.holdsUp(low, next, otherAuthority); waits != "" {
			return Rollout{Now: low, Next: next, WaitingFor: waits, KeepsAuthority: otherAuthority && high >= state.TLSOffered}
		}
	}
	return Rollout{Now: next, Next: next, KeepsAuthority: otherAuthority && high > state.TLSOffered}
}

// holdsUp says what has to happen on a node before the cluster goes on to the next phase, or to another authority. It is
// empty if nothing has.
func (n node) holdsUp(now, next state.TLSPhase, otherAuthority bool) string {
	switch {
	case now == next && !otherAuthority:
		return ""
	case !n.Applied:
		return fmt.Sprintf("PostgreSQL on node %s to run with its configuration", n.Name)
	case next == state.TLSVerified && now == state.TLSOffered && !n.Proves:
		return fmt.Sprintf("PostgreSQL on node %s to present a valid certificate", n.Name)
	}
	return ""
}
