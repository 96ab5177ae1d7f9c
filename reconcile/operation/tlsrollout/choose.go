package tlsrollout

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Rollout is a cluster's progress towards the TLS phase that its spec requires.
type Rollout struct {
	// Now is the phase that nodes may be assigned now. Next is the phase that they are assigned next. The two differ
	// until the condition in WaitingFor is met.
	Now, Next  state.TLSPhase
	WaitingFor string
	// KeepsCA is set while nodes keep certificates from a CA other than the spec's.
	KeepsCA bool
}

// node holds the inputs of choose for one node with data.
type node struct {
	Name string
	// Assigned is the phase in the node's assignment. HasAssignment is false for a node that has yet to get one.
	Assigned      state.TLSPhase
	HasAssignment bool
	// OtherCA is set if the assignment's TLSCAFile differs from the spec's.
	OtherCA bool
	// Applied is set if the server runs with its assignment.
	Applied bool
	// Problem and Verified are TLSProblem and TLSVerified of the node's report.
	Problem  string
	Verified bool
}

// KeepCA copies the CA and the certificate of the current assignment to a.
func KeepCA(a *state.Assignment, current state.Assignment) {
	a.TLSCAFile = current.TLSCAFile
	a.Settings = maps.Clone(a.Settings)
	for _, name := range []string{"ssl_cert_file", "ssl_key_file"} {
		if v, set := current.Settings[name]; set {
			a.Settings[name] = v
		} else {
			delete(a.Settings, name)
		}
	}
}

func wantedPhase(c *spec.Cluster) state.TLSPhase {
	if c.ManagesTLS() {
		return state.TLSRequired
	}
	return state.TLSOff
}

// choose returns the rollout of a cluster. All nodes are always in the same phase or in two adjacent phases. While the
// servers change to certificates from a different CA, standbys do not verify certificates. The phases are, in order:
// off, offered by the servers, verified by the standbys, and required by the servers.
func choose(wanted state.TLSPhase, nodes []node) Rollout {
	assigned := slices.DeleteFunc(slices.Clone(nodes), func(n node) bool { return !n.HasAssignment })
	low := state.TLSRequired
	high := state.TLSOff
	for _, n := range assigned {
		low = min(low, n.Assigned)
		high = max(high, n.Assigned)
	}
	if high == state.TLSOff && slices.ContainsFunc(nodes, func(n node) bool { return n.Problem != "" }) {
		wanted = state.TLSOff // the cluster continues without TLS until the problem is fixed
	}
	otherCA := slices.ContainsFunc(assigned, func(n node) bool { return n.OtherCA })
	if otherCA {
		wanted = min(wanted, state.TLSOffered)
	}
	// The certificates change only when no node is assigned to verify them.
	keepsCA := otherCA && high > state.TLSOffered
	switch {
	case len(assigned) == 0:
		return Rollout{Now: wanted, Next: wanted} // a new cluster has no replication to interrupt
	// Nodes in two phases first agree on the one that is nearer to the goal.
	case low != high && wanted > low:
		return Rollout{Now: high, Next: high, KeepsCA: keepsCA}
	case low != high:
		return Rollout{Now: low, Next: low, KeepsCA: keepsCA}
	}
	next := low.Towards(wanted)
	for _, n := range assigned {
		if waits := n.awaited(low, next, otherCA); waits != "" {
			// A node that has yet to apply TLSOffered may still verify certificates.
			return Rollout{Now: low, Next: next, WaitingFor: waits, KeepsCA: otherCA && high >= state.TLSOffered}
		}
	}
	return Rollout{Now: next, Next: next, KeepsCA: keepsCA}
}

// awaited returns the condition that a node must meet before the cluster advances to the next phase or CA, or an empty
// string.
func (n node) awaited(now, next state.TLSPhase, otherCA bool) string {
	switch {
	case now == next && !otherCA:
		return ""
	case !n.Applied:
		return fmt.Sprintf("PostgreSQL on node %s to run with its configuration", n.Name)
	case next == state.TLSVerified && now == state.TLSOffered && !n.Verified:
		return fmt.Sprintf("PostgreSQL on node %s to present a valid certificate", n.Name)
	}
	return ""
}
