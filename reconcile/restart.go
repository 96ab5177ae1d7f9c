package reconcile

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// settingsNeedingRestart returns the names of the settings that differ and that take effect
// only when the server starts, sorted. For HotStandbyMinimums a missing setting equals
// PostgreSQL's default.
func (d *cluster) settingsNeedingRestart(from, to map[string]string) []string {
	return slices.DeleteFunc(pgconf.ChangedSettings(from, to, d.major()), func(name string) bool {
		known := slices.Contains(pgconf.HotStandbyMinimums, name)
		return !pgconf.NeedsRestart(name, d.major()) ||
			known && d.settingValue(from[name], name) == d.settingValue(to[name], name)
	})
}

// deferRestartSettings returns a copy of to in which each setting that needs a restart keeps its value in from.
func (d *restartPlanner) deferRestartSettings(from, to map[string]string) map[string]string {
	settings := maps.Clone(to)
	for _, name := range d.settingsNeedingRestart(from, to) {
		if v, ok := from[name]; ok {
			settings[name] = v
		} else {
			delete(settings, name)
		}
	}
	return settings
}

// restartInProgress reports whether the current assignment requests a restart that is not
// complete. It is complete when the server has applied the assignment and, on a standby,
// streams again.
func (d *cluster) restartInProgress(n spec.Node, view state.NodeView, current state.Assignment) bool {
	if current.Restart == 0 || current.Restart != current.Serial || !view.Reachable {
		return false
	}
	step := stateInRun(d.rec, state.StepRestart.ID(n.Name))
	if view.Report.Server.State != pg.ServerRunning && step != state.StepRunning && step != state.StepPending {
		return false // the server was restarted and has exited since
	}
	complete := view.HasApplied(current) && view.Report.StartedSerial >= current.Restart
	if n.Name != d.primary.Name && step == state.StepRunning {
		// Streaming is required only while the run shows the restart as running. A later disconnection is not part of
		// the restart.
		complete = complete && view.Follows(current)
	}
	return !complete && view.Report.Data.State == pg.DirCluster
}

// planRestart plans a restart of a node's server, when a setting or the port needs one or when an
// operator requested it. scheduleRestart decides when it may begin.
func (d *restartPlanner) planRestart(n spec.Node, view state.NodeView, current, target state.Assignment) {
	inRestart := d.restartInProgress(n, view, current)
	if view.Reachable && view.Report.Server.State != pg.ServerRunning && !inRestart {
		return
	}
	r := view.Report
	s := restartStep(n.Name)
	s.effect = d.effectOfStopping(n)
	needing := d.settingsNeedingRestart(current.Settings, target.Settings)
	urgent := d.rec.UrgentRestart(n.Name) || d.restartIsRepair(n)
	if urgent && d.out.closedWindow() != nil {
		// The restart does not wait for settings that are withheld until the window opens.
		needing = d.settingsNeedingRestart(current.Settings, d.assignableNow(n, d.nextAssignment(n, target)).Settings)
	}
	s.elective = !urgent
	if rejected := rejectedSettings(r, current); rejected != nil && len(needing) == 0 && !d.rec.Requests[n.Name].Restart {
		d.planRejected(n, s, *rejected)
		return
	}
	configure := state.StepConfigure.ID(n.Name)
	held := slices.Contains(d.heldConfigs, configure)
	if !held && !d.out.isDeferred(configure) {
		s.After = d.out.planned(configure)
	}
	pending := pendingRestart(current, r)
	switch {
	case !view.Reported && len(needing) == 0:
		return // nothing is known about this node
	case inRestart, current.Restart > r.StartedSerial:
		s.Reason, s.elective = inProgress, false
		if !view.Reachable {
			s.WaitingFor = ramdToRespond(n.Name)
		}
	case r.LoadedSerial >= current.Serial && portChanged(current, r):
		// The port is on the server's command line, which a reload does not change.
		s.Reason = "port"
		s.change = requestRestart(current)
	case len(pending) > 0 && r.StartedSerial < current.Serial:
		s.Reason = strings.Join(pending, ", ")
		s.change = requestRestart(current)
	case len(needing) > 0 && held && n.Name != d.primary.Name:
		// The standby can have these settings only after the primary's restart.
		s.Reason = strings.Join(needing, ", ")
		s.After = d.out.planned(configure)
		d.out.addStep(s)
		return
	case len(needing) > 0:
		s.Reason = strings.Join(needing, ", ")
		if s.After = d.out.planned(configure); len(s.After) == 0 {
			s.WaitingFor = fmt.Sprintf("node %s to reload its configuration", n.Name)
		}
	case len(pending) > 0:
		d.out.block(state.CodeRestartIneffective, n.Name, "PostgreSQL on node %s was restarted and still reports "+
			"settings that need a restart: %s", n.Name, strings.Join(pending, ", "))
		return
	case d.rec.Requests[n.Name].Restart:
		s.Reason = "an operator requested it"
		s.change = requestRestart(current)
	case d.streamRepair(n.Name) != "":
		s.Reason, s.effect = d.streamRepair(n.Name), operation.Effect{Kind: operation.StopsStandby}
		s.change = requestRestart(current)
	default:
		return
	}
	d.scheduleRestart(n, &s)
	d.awaitEarlierConfigs(n, &s)
	d.out.addStep(s)
	if n.Name != d.primary.Name && !d.isGone(n.Name) {
		d.standbyRestarts = append(d.standbyRestarts, s.ID)
	}
}

func restartStep(node string) Step {
	return Step{
		ID: state.StepRestart.ID(node), Kind: state.StepRestart, Node: node,
		effect:  operation.Effect{Kind: operation.StopsStandby},
		Summary: fmt.Sprintf("restart PostgreSQL on node %s", node),
	}
}

// pendingRestart returns the names of the settings that PostgreSQL reports as pending restart.
// Manually changed settings are omitted, because ramd either reverts them or leaves
// the restart to the operator. Nothing is returned as long as the server has not loaded its current
// configuration.
func pendingRestart(current state.Assignment, r state.Report) []string {
	if r.LoadedSerial < current.Serial {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.Server.PendingRestart), func(name string) bool {
		return slices.ContainsFunc(slices.Concat(r.Drift, r.KeptDrift), func(x state.Drift) bool { return x.Name == name })
	})
}

// awaitEarlierConfigs delays a standby's restart while a node that precedes it is loading its configuration, or must
// replay WAL before it can do so. Only afterwards is it known whether the preceding node needs a restart as well. The
// restarts must happen in the order that the plan has shown.
func (d *restartPlanner) awaitEarlierConfigs(n spec.Node, s *Step) {
	if s.change == nil || n.Name == d.primary.Name {
		return
	}
	for _, other := range d.nodes {
		if other.Name == n.Name {
			return
		}
		view := d.obs.Nodes[other.Name]
		loading := view.Report.LoadedSerial < d.rec.Assignments[other.Name].Serial || slices.Contains(d.awaitingReplay, other.Name)
		if view.Running() && view.Report.Problem == nil && loading {
			s.After = append(s.After, d.out.planned(state.StepConfigure.ID(other.Name))...)
		}
	}
}

func portChanged(current state.Assignment, r state.Report) bool {
	port, known := r.Server.Settings[pgconf.PortSetting]
	return known && port != strconv.Itoa(current.Server.Port)
}

// requestRestart returns the change that requests a restart from a node's agent: the same assignment with the next
// serial, and Restart set to that serial.
func requestRestart(a state.Assignment) *state.StateChange {
	a.Serial++
	a.Restart = a.Serial
	return operation.Assign(a)
}

// effectOfStopping returns the effect of stopping the server of n.
func (d *cluster) effectOfStopping(n spec.Node) operation.Effect {
	if n.Name == d.primary.Name {
		return operation.Effect{Kind: operation.RestartsPrimary}
	}
	set := d.rec.Sync.Target()
	left := len(set.Members)
	if slices.Contains(set.Members, n.Name) {
		left--
	}
	if set.K > 0 && left < set.K {
		return operation.Effect{Kind: operation.StopsSyncStandby, Node: n.Name}
	}
	return operation.Effect{Kind: operation.StopsStandby}
}

// longTransactionNote returns a note on the oldest transaction of a server if that transaction is long-running. A
// restart would roll it back.
func (d *cluster) longTransactionNote(node string) []string {
	t := d.obs.Nodes[node].Report.Server.Transactions
	if t.PID == 0 || t.Age < failover.LongTransaction {
		return nil
	}
	return []string{fmt.Sprintf("rolls back open transactions: the oldest, of user %s (pid %d), has been open for "+
		"%s; let it finish first", t.User, t.PID, spec.Duration(t.Age.Truncate(time.Second)))}
}
