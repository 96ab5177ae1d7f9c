package adopt

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Remaining returns the origin for the next assignment of a node. The current assignment must have an Adoption. A
// standby switches to ram's role and slot once hasSlot is set and it can replicate from that slot. On the primary, the
// first sync set replaces Adoption.SyncStandbys. Adoption.PreviousSlot is cleared once that slot is gone, so that its
// name can be used again. hasSlot means that the primary has ram's slot for the node. A KeepUpstreamTerm of zero ends
// the use of the original primary_conninfo.
func Remaining(in operation.Input, n spec.Node, current state.Assignment, hasSlot bool) state.Provenance {
	p := newPlanner(in)
	next := *current.Adoption()
	if !current.StepsDown() || p.Observed.Nodes[p.Primary.Name].Running() { // no switchover is pending
		next.SwitchoverTo = ""
	}
	if n.Name != p.Primary.Name {
		next.SyncStandbys = 0
	} else if next.SyncStandbys > 0 {
		next.SyncStandbys = p.standbysToWaitFor(current)
	}
	if n.Name == p.Primary.Name || hasSlot && !p.catchesUpInCascade(n.Name) {
		next.KeepUpstreamTerm = 0
	}
	if next.PreviousSlot != "" && p.isGone(next.PreviousSlot) {
		next.PreviousSlot = ""
	}
	return next.Origin()
}

// isGone reports whether it is certain that no node has a slot from before the adoption. The slots of a server that is
// not running are unknown, and the previous manager of a standby may create slots until that standby leaves its
// original upstream.
func (p *planner) isGone(slot string) bool {
	return !slices.ContainsFunc(p.nodes, func(n spec.Node) bool {
		view := p.Observed.Nodes[n.Name]
		current := p.Record.Assignments[n.Name]
		hasSlot := slices.ContainsFunc(view.Report.Server.Slots, func(s pg.Slot) bool { return s.Name == slot })
		mayHaveSlot := hasSlot || !view.HasApplied(current) || current.KeepsOriginalUpstream()
		return n.HasData() && mayHaveSlot
	})
}

// catchesUpInCascade reports whether an adopted standby replicates from another standby and has yet to reach the WAL
// that the primary retains for it. Switching it to the primary now would require a re-clone.
func (p *planner) catchesUpInCascade(name string) bool {
	current := p.Record.Assignments[name]
	s := p.Observed.Nodes[name].Report.Server
	if !current.KeepsOriginalUpstream() || !s.Receiver.Streaming() {
		return false
	}
	streamsFromPrimary := s.Receiver.Host == current.Upstream().Host && s.Receiver.Port == current.Upstream().Port
	if streamsFromPrimary {
		return false
	}
	return slices.ContainsFunc(p.Observed.Nodes[p.Primary.Name].Report.Server.Slots, func(slot pg.Slot) bool {
		return slot.Name == pg.SlotName(name) && s.LSN < slot.RestartLSN
	})
}

// PreviousSlots returns the slots on a node that standbys used before their adoption and no longer need. Such slots
// exist on the node that was the primary before the adoption. On a standby, a slot that is still active is omitted.
func PreviousSlots(desired *spec.Cluster, rec *state.Record, obs state.Observed, primary, node string) (names []string) {
	for _, n := range desired.Nodes {
		adoption := rec.Assignments[n.Name].Adoption()
		receiver := obs.Nodes[n.Name].Report.Server.Receiver
		streamsWithRamSlot := receiver.Streaming() && receiver.Slot == pg.SlotName(n.Name)
		needsNoPreviousSlot := n.Name == primary || streamsWithRamSlot
		if adoption == nil || adoption.PreviousSlot == "" || !needsNoPreviousSlot {
			continue
		}
		unused := func(s pg.Slot) bool { return s.Name == adoption.PreviousSlot && (node == primary || !s.Active) }
		if slices.ContainsFunc(obs.Nodes[node].Report.Server.Slots, unused) {
			names = append(names, adoption.PreviousSlot)
		}
	}
	return names
}

// IsExternalStandby reports whether a node of a managed cluster runs an externally created standby that can be adopted
// in place. If it replicates from a node of the cluster, its data is complete and has not diverged.
func IsExternalStandby(desired *spec.Cluster, rec *state.Record, obs state.Observed, node string) bool {
	report := obs.Nodes[node].Report
	server := report.Server
	primary := obs.Nodes[rec.Primary].Report.Server
	sameSystem := rec.SystemID != 0 && report.Data.SystemID == rec.SystemID
	isCopy := sameSystem && report.Data.Version == desired.Postgres.Version && report.Data.Standby
	streams := server.State == pg.ServerRunning && server.Recovery && server.Receiver.Streaming()
	replicates := streams && server.Receiver.Timeline == primary.Timeline
	if !isCopy || !replicates || server.Guarded || state.ExistingData(desired) == nil {
		// ram has started a guarded server itself, and adopts others only with bootstrap.existing.
		return false
	}
	for _, a := range rec.Assignments {
		if a.Server.Host == server.Receiver.Host && a.Server.Port == server.Receiver.Port {
			return true
		}
	}
	// It may reach the primary under another address than the spec's.
	isItsSlot := func(slot pg.Slot) bool { return slot.Active && slot.Name == server.Receiver.Slot }
	return slices.ContainsFunc(primary.Slots, isItsSlot)
}

// IsLate reports whether a node has an external standby that it has yet to restart; see IsExternalStandby. Its
// assignment is catching up until then. A directory with too low a generation under any other assignment has replaced
// the adopted one, and is adopted only if it qualifies itself.
func IsLate(desired *spec.Cluster, rec *state.Record, obs state.Observed, node string) bool {
	r := obs.Nodes[node].Report
	current := rec.Assignments[node]
	if current.Role() == "" {
		return IsExternalStandby(desired, rec, obs, node)
	}
	assigned := current.Adoption() != nil && current.Role() == state.RoleStandby && !rec.Requests[node].Reinit
	dataNotAdopted := r.Data.SystemID == rec.SystemID && r.Data.Generation < current.Data.Generation
	if !assigned || !dataNotAdopted || r.Server.Guarded {
		return false
	}
	return current.Data.CatchingUp() || IsExternalStandby(desired, rec, obs, node)
}

// Late returns the step that restarts the external standby of a node in place, and the assignment for it; see IsLate.
// The argument is the assignment that the node would get as an ordinary standby. The step has no Change.
func Late(in operation.Input, a state.Assignment) (operation.Step, state.Assignment) {
	r := in.Observed.Nodes[a.Node].Report
	a.Data.State = state.DataCatchingUp // until it runs as assigned
	a.Data.Origin = in.Record.Assignments[a.Node].Data.Origin
	if a.Adoption() == nil {
		// This is its first assignment. A higher generation makes the agent take over the directory, and one below
		// MinGeneration would count as data from before a restore.
		existing := state.ExistingData(in.Spec)
		existing.PreviousSlot = r.Server.Receiver.Slot
		a.Data.Origin = existing.Origin()
		a.Data.Generation = max(r.Data.Generation+1, in.Record.MinGeneration)
	}
	s := standbyStep(a.Node, "it already replicates from this cluster")
	s.Details, s.Settings = describe(in.Spec, in.Observed, a)
	return s, a
}

// standbyStep returns the step that restarts a standby in place.
func standbyStep(node, reason string) operation.Step {
	return operation.Step{
		ID: state.StepAdopt.ID(node), Kind: state.StepAdopt, Node: node,
		Effect:  operation.Effect{Kind: operation.StopsStandby},
		Summary: fmt.Sprintf("adopt PostgreSQL on node %s: restart it in place, as a standby", node),
		Reason:  reason,
	}
}
