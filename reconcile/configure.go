package reconcile

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/operation/tlsrollout"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// planConfigure plans to write and reload the configuration files when the assignment changes, a file was edited
// manually, or an operator requested a reload.
func (d *serverPlanner) planConfigure(n spec.Node, view state.NodeView, current, target state.Assignment) {
	id := state.StepConfigure.ID(n.Name)
	inWindow := d.restarts.nextAssignment(n, target)
	next := d.restarts.assignableNow(n, inWindow)
	s := Step{
		ID: id, Kind: state.StepConfigure, Node: n.Name,
		Summary: fmt.Sprintf("write and reload the configuration of node %s", n.Name),
	}
	r := view.Report
	applied := isConfigured(view, current)
	drift := slotDrift(current, r)
	if r.Server.State == pg.ServerRunning {
		// Files count as drift only while the server runs. The agent rewrites them before every start, and a new clone
		// always has the source node's files.
		drift = slices.Concat(r.Drift, drift)
	}
	switch {
	case !current.Equal(next) && view.Reachable && !d.primaryTakesWrites() && changesUpstream(current, next):
		s.Reason = d.describeChanges(current, next)
		s.WaitingFor = fmt.Sprintf("node %s to accept writes", d.primary.Name)
	case !current.Equal(next):
		s.Reason = d.describeChanges(current, next)
		next.Serial = current.Serial + 1
		s.change = &state.StateChange{Assignments: []state.Assignment{next}, Reverts: drift}
	case !view.Reachable && current.Equal(target):
		return
	case !view.Reachable:
		s.Reason = d.describeChanges(current, target)
	case !applied && d.coveredByAnotherStep(n, view, current):
		return
	case !applied && r.Serial == current.Serial && len(r.Drift) > 0:
		d.out.addDrift(n, r.Drift)
		s.Reason = "changed manually: " + state.DescribeDrift(r.Drift)
	case !applied:
		s.Reason = inProgress
	case len(drift) > 0:
		d.out.addDrift(n, drift)
		s.Reason = "changed manually: " + state.DescribeDrift(drift)
		s.change = operation.Reissue(current)
		s.change.Reverts = drift
	case d.rec.Requests[n.Name].Reload:
		s.Reason = "an operator requested a reload"
		s.change = operation.Reissue(current)
	case !current.Equal(inWindow):
		// The step has no effect itself, but waits for the window together with the restart that it requires.
		s.Reason, s.elective = d.describeChanges(current, inWindow), true
		s.Disruption = d.effectOfStopping(n).Disruption()
	case !current.Equal(target) && current.Equal(next) && d.targets.differsInTLS(next, target):
		s.Reason, s.WaitingFor = d.describeChanges(current, target), d.targets.tls.WaitingFor
	case !current.Equal(target):
		s.Reason = d.describeChanges(current, target)
		replay := d.awaitsReplay(n, target)
		if replay {
			s.WaitingFor = cmp.Or(d.rec.AwaitedReplication(n.Name), fmt.Sprintf("standby %s to replay the WAL in "+
				"which primary %s lowered these settings", n.Name, d.primary.Name))
		} else if d.awaitsSlots(current, target) {
			s.WaitingFor = "all logical replication slots to be dropped"
		}
		d.restarts.holdConfigure(n.Name, replay)
	default:
		return
	}
	if !view.Reachable {
		s.WaitingFor = ramdToRespond(n.Name)
		s.change = nil
	}
	d.out.addStep(s)
}

// changesUpstream reports whether a standby is assigned a first or a different upstream.
func changesUpstream(from, to state.Assignment) bool {
	return to.Upstream() != nil && (from.Upstream() == nil || from.Upstream().Node != to.Upstream().Node)
}

// coveredByAnotherStep reports whether another step of the plan already shows the agent's remaining work on its
// assignment.
func (d *serverPlanner) coveredByAnotherStep(n spec.Node, view state.NodeView, current state.Assignment) bool {
	return d.out.ids[state.StepStart.ID(n.Name)] || d.restartInProgress(n, view, current) ||
		n.Name == d.primary.Name && d.rec.Sync.Next != nil
}

// setTLS sets the TLS phase of an assignment and the matching lines of pg_hba.conf.
func (d *assigner) setTLS(a *state.Assignment, phase state.TLSPhase) {
	if d.hba[phase] == nil {
		d.hba[phase] = state.Intern(pgconf.HBAFor(d.hbaFor, phase), d.rec.Assignments[d.rec.Primary].HBA)
	}
	a.TLS, a.HBA = phase, d.hba[phase]
}

// differsInTLS reports whether next differs from target only in the TLS phase.
func (d *assigner) differsInTLS(next, target state.Assignment) bool {
	d.setTLS(&target, d.tls.Now)
	if d.tls.KeepsCA {
		tlsrollout.KeepCA(&target, next)
	}
	return next.Equal(target)
}
