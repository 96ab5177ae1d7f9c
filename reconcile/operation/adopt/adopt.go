// Package adopt brings running servers under the management of ram, once the spec has bootstrap.existing.
//
// Each server is restarted in place on its own data: the standbys one at a time, then the primary. Until the primary is
// adopted, the standbys replicate as before. The cluster state has no system identifier during that time, which
// disables failover.
//
// Record.Primary is set once ram has granted the existing primary that role. A node whose assignment has an empty Role
// has not begun its adoption. Raising Data.Generation above the reported one makes the agent take over the data
// directory. A server that ram has started runs under a guard process (Guarded).
//
// Ordinary planning also needs this package after the operation has ended: an adopted standby changes to the role and
// slot of ram, and an existing standby may still be added to the spec.
package adopt

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Name is the kind of an adoption.
const Name state.OperationKind = "adopt"

var (
	locks = state.Locks{Exclusive: state.LockPrimary}

	adoptStandbys = state.Phase{
		Name: "adopt-standbys", Summary: "adopting the standbys", Locks: locks, Disruption: state.DisruptsStandby,
	}
	adoptPrimary = state.Phase{
		Name: "adopt-primary", Summary: "adopting the primary", Locks: locks, Disruption: state.DisruptsWrites,
	}
)

// Kind defines the adoption.
var Kind = operation.Kind{Name: Name, Phases: []state.Phase{adoptStandbys, adoptPrimary}, Next: next, Implied: implied}

func implied(in operation.Input) string {
	if !Pending(in.Record, in.Spec) {
		return ""
	}
	return "adopt the running servers with system identifier " + in.Spec.Bootstrap.Existing.SystemIdentifier
}

// planner holds the input and the result of one call of next.
type planner struct {
	operation.Input
	operation.Result
	nodes []spec.Node // of the spec, by ID
}

func newPlanner(in operation.Input) *planner {
	return &planner{Input: in, nodes: spec.NodesByID(in.Spec.Nodes)}
}

const adopted = "ram manages the servers"

// next plans the adoption. Its phase follows from the cluster state: the standbys are adopted until the primary role
// has been granted, and the system identifier is recorded last.
func next(in operation.Input) operation.Result {
	p := newPlanner(in)
	switch existing := Existing(in.Record, in.Spec); {
	case in.Record.SystemID != 0:
		p.Update(in.Finish(state.OutcomeDone, adopted))
	case existing == nil:
		p.Update(in.Finish(state.OutcomeCanceled, "the spec no longer has bootstrap.existing"))
	case in.Record.Primary == p.Primary.Name:
		p.planAdoption(*existing)
		p.Update(in.Observe(adoptPrimary))
	default:
		p.planAdoption(*existing)
		p.Update(in.Observe(adoptStandbys))
	}
	return p.Result
}

// complete returns the change that records the system identifier. It also ends the operation, because a switchover may
// have to follow immediately.
func (p *planner) complete(id pg.SystemID) *state.StateChange {
	change := &state.StateChange{SystemID: id}
	if p.Operation.ID != 0 && p.In(adoptPrimary) {
		change.Operation = p.Finish(state.OutcomeDone, adopted)
	}
	return change
}

// Pending reports whether the spec has existing servers whose primary has not been adopted yet. Until then an operator
// may promote another server, so Record.Primary is not final.
func Pending(rec *state.Record, desired *spec.Cluster) bool {
	return rec.SystemID == 0 && state.ExistingData(desired) != nil
}

// Existing returns the spec's description of the existing servers, or nil unless the adoption is Pending. Its Run
// identifies the latest apply, so that applying a spec again retries an adoption that has failed.
func Existing(rec *state.Record, desired *spec.Cluster) *state.Adoption {
	if !Pending(rec, desired) {
		return nil
	}
	existing := state.ExistingData(desired)
	existing.Run = operation.LastApplied(rec)
	return existing
}

// Covers reports whether a node has a server that the pending adoption restarts in place.
func Covers(rec *state.Record, desired *spec.Cluster, n spec.Node, data pg.DataDirectory) bool {
	if !Pending(rec, desired) || !n.HasData() {
		return false
	}
	return data.State == pg.DirCluster && data.SystemID == state.ExistingData(desired).SystemID
}

func (p *planner) isExisting(n spec.Node) bool {
	return Covers(p.Record, p.Spec, n, p.Observed.Nodes[n.Name].Report.Data)
}

func (p *planner) isExistingPrimary(n spec.Node) bool {
	return p.isExisting(n) && !p.Observed.Nodes[n.Name].Report.Data.Standby
}

func (p *planner) isMember(node string) bool {
	_, ok := p.Record.Members[node]
	return ok
}

// OtherPrimary returns another node that runs a primary of the existing cluster while the primary on node is being
// adopted. It returns an empty string if there is none. An operator may have promoted the other server because node was
// lost. No lease applies yet, so the server on node must not start until the operator chooses between the two. certain
// is false if the returned node is unreachable, so that its role is not confirmed.
func OtherPrimary(rec *state.Record, obs state.Observed, node string) (other string, certain bool) {
	if rec.Assignments[node].Role() != state.RolePrimary || !Pending(rec, rec.Spec) {
		return "", false
	}
	existing := state.ExistingData(rec.Spec)
	for _, n := range rec.Spec.Nodes {
		switch view := obs.Nodes[n.Name]; {
		case n.Name == node || !n.HasData():
		case isPrimaryOf(existing, view.Report.Data):
			return n.Name, true
		case !view.Reachable && !obs.Nodes[node].Running():
			// The unreachable node may have been promoted. That matters only if the server on node has yet to start.
			other = n.Name
		}
	}
	return other, false
}

func isPrimaryOf(existing *state.Adoption, data pg.DataDirectory) bool {
	return data.State == pg.DirCluster && data.SystemID == existing.SystemID && !data.Standby
}

// slotOf returns the replication slot of a standby. It falls back to primary_slot_name, because a standby has no WAL
// receiver for some seconds after its upstream restarts.
func slotOf(s pg.Server) string {
	if s.Receiver != nil && s.Receiver.Slot != "" {
		return s.Receiver.Slot
	}
	return s.Settings[pgconf.SlotSetting]
}
