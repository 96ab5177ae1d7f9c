package planner

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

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

// planRestart plans a restart of a node's server, when a setting, the port or wal_dir needs one or when an operator
// requested it. scheduleRestart decides when it may begin. A restart is also planned to repair streaming, to bind an
// address, and to load the copies of logical slots.
func (d *restartPlanner) planRestart(n spec.Node, view state.NodeView, current, target state.Assignment) {
	inRestart := d.restartInProgress(n, view, current)
	if view.Reachable && view.Report.Server.State != pg.ServerRunning && !inRestart {
		return // its next start applies the settings
	}
	report := view.Report
	step := restartStep(n.Name)
	step.effect = d.effectOfStopping(n)
	urgent := d.rec.UrgentRestart(n.Name) || d.restartIsRepair(n)
	unassigned := d.awaitedSettings(n, current, target, urgent)
	step.elective = !urgent
	rejected := rejectedSettings(report, current)
	if rejected != nil && len(unassigned) == 0 && !d.rec.Requests[n.Name].Restart {
		// PostgreSQL has failed to start with these settings, and there is neither a correction nor a request to retry.
		d.planRejected(n, step, *rejected)
		return
	}
	configure := state.StepConfigure.ID(n.Name)
	// A held configure step itself waits for the restart of another node.
	held := slices.Contains(d.heldConfigs, configure)
	// A repair or an operator's request does not wait for the correction of a rejected reload.
	cannotWait := urgent || d.rec.Requests[n.Name].Restart
	overtakes := report.RejectedReload != nil && cannotWait && isConfigured(view, current)
	if !held && !d.out.isDeferred(configure) && !overtakes {
		step.After = d.out.planned(configure)
	}
	pending := pendingRestart(current, report)
	// The report of a stopped server is not considered, because its next start moves the WAL.
	misplacedWAL := view.Running() && report.HasLoaded(current) && state.MustMoveWAL(current, report.Data)
	switch {
	case !view.Reported && len(unassigned) == 0:
		return // nothing is known about this node
	case inRestart, report.AwaitsRestart(current):
		step.Reason = inProgress
		step.elective = false
		if !view.Reachable {
			step.WaitingFor = ramdToRespond(n.Name)
		}
	case report.HasLoaded(current) && portChanged(current, report):
		// The port is on the server's command line, which a reload does not change.
		step.Reason = "port"
		step.change = requestRestart(current)
	case misplacedWAL && current.Server.WALDir == target.Server.WALDir:
		step.Reason = strings.Join(append(pending, walDirAttribute), ", ")
		step.change = requestRestart(current)
	case len(pending) > 0 && !report.StartedFor(current):
		step.Reason = strings.Join(pending, ", ")
		step.change = requestRestart(current)
	case len(unassigned) > 0 && held && n.Name != d.primary.Name:
		// The standby can have these settings only after the primary's restart.
		step.Reason = strings.Join(unassigned, ", ")
		step.After = d.out.planned(configure)
		d.out.addStep(step)
		return
	case len(unassigned) > 0:
		// The settings must be assigned first.
		step.Reason = strings.Join(unassigned, ", ")
		step.After = d.out.planned(configure)
		if len(step.After) == 0 {
			step.WaitingFor = fmt.Sprintf("node %s to reload its configuration", n.Name)
		}
	case len(pending) > 0:
		// It was started with this assignment, so another restart would not help.
		d.out.block(state.CodeRestartIneffective, n.Name, "PostgreSQL on node %s was restarted and still reports "+
			"settings that need a restart: %s", n.Name, strings.Join(pending, ", "))
		return
	case d.rec.Requests[n.Name].Restart:
		step.Reason = "an operator requested it"
		step.change = requestRestart(current)
	case d.streamRepair(n.Name) != "":
		step.Reason = d.streamRepair(n.Name)
		step.effect = operation.Effect{Kind: operation.StopsStandby}
		step.change = requestRestart(current)
	case canBindMore(report):
		step.Reason = "an item of listen_addresses has become available since it started"
		step.change = requestRestart(current)
	case len(loadableSlots(current, report)) > 0:
		// This waits for no window, because a failover would lose the slots meanwhile.
		step.Reason = "it loads its copy of " + state.DescribeSlots(loadableSlots(current, report))
		step.elective = false
		if backup, ok := d.backupOn(n); ok && !urgent {
			step.WaitingFor = fmt.Sprintf("%s to end, because the restart would abort it "+
				"(ramctrl operation cancel %d ends it now)", backup.Title(), backup.ID)
			d.out.addStep(step) // no other restart waits for this one
			return
		}
		step.change = requestRestart(current)
	case d.awaitsService(n.Name):
		step.Reason = inProgress
		step.elective = false
		if report.Unserved().Error != "" {
			step.WaitingFor = nodeToServe(n.Name)
		}
	default:
		return
	}
	d.addRestart(n, step)
	// Other restarts do not wait. A backup that runs in every maintenance window would delay them indefinitely.
	if backup, ok := d.backupOn(n); ok && !d.out.isDeferred(step.ID) {
		d.out.warn("the restart of node %s aborts %s if that is still running; a scheduled backup is retried, and reuses "+
			"what it has stored", n.Name, backup.Title())
	}
}

// backupOn returns the operation that is taking a backup from a node.
func (d *restartPlanner) backupOn(n spec.Node) (state.Operation, bool) {
	for _, op := range d.rec.ActiveJobs() {
		if op.Job.Kind == state.JobBackup && op.Job.Node == n.Name {
			return op, true
		}
	}
	return state.Operation{}, false
}

// awaitedSettings returns the settings that a node must be assigned before its restart. An urgent restart does not wait
// for those that are withheld until a maintenance window opens.
func (d *restartPlanner) awaitedSettings(n spec.Node, current, target state.Assignment, urgent bool) []string {
	if urgent && d.out.closedWindow() != nil {
		target = d.assignableNow(n, d.nextAssignment(n, target))
	}
	return d.changesNeedingRestart(current, target)
}

// walDirAttribute is the reason of a step that assigns or applies Server.WALDir.
const walDirAttribute = "wal_dir"

// changesNeedingRestart returns the names of the settings and attributes that differ between two assignments of a node,
// and that take effect only with a restart.
func (d *cluster) changesNeedingRestart(from, to state.Assignment) []string {
	names := d.settingsNeedingRestart(from.Settings, to.Settings)
	data := d.obs.Nodes[from.Node].Report.Data
	// An operator may have linked pg_wal to the new wal_dir already.
	if from.Server.WALDir != to.Server.WALDir && !data.HasWALIn(to.Server.WALDir) {
		names = append(names, walDirAttribute)
	}
	return names
}

// addRestart adds the restart of a node at its place in the restart order.
func (d *restartPlanner) addRestart(n spec.Node, s Step) {
	d.scheduleRestart(n, &s)
	d.awaitEarlierConfigs(n, &s)
	d.out.addStep(s)
	if n.Name != d.primary.Name && !d.isGone(n.Name) {
		// Later restarts wait for this one, unless the host is lost.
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
	if !r.HasLoaded(current) {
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
		loading := !view.Report.HasLoaded(d.rec.Assignments[other.Name]) || slices.Contains(d.awaitingReplay, other.Name)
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

// restartIsRepair reports whether a running server does not work until it is restarted: it does not listen on its
// node's address, or it is a standby that cannot replay WAL because one of its HotStandbyMinimums is below the
// primary's. The latter happens after a failover in the middle of a rolling restart.
// A standby may also need a restart to stream.
func (d *restartPlanner) restartIsRepair(n spec.Node) bool {
	if d.listensOnOldAddress(n) || d.lacksOwnAddress(n) || d.streamRepair(n.Name) != "" {
		return true
	}
	return slices.ContainsFunc(pgconf.HotStandbyMinimums, func(name string) bool {
		least, known := d.runningOnPrimary(name)
		have, err := strconv.ParseInt(d.obs.Nodes[n.Name].Report.Server.Settings[name], 10, 64)
		return known && err == nil && have < least
	})
}

// listensOnOldAddress reports whether a node has moved to another address, and its server still listens on the old one.
func (d *restartPlanner) listensOnOldAddress(n spec.Node) bool {
	listens := d.obs.Nodes[n.Name].Report.Server.Settings[pgconf.ListenSetting]
	return listens != "" && pgconf.ReachableAt(listens, n.Host) != n.Host
}

// planRejected adds the restart step and the blocker for a node that does not start with its settings. Later restarts
// wait for this step, so that the other nodes keep their working settings.
func (d *restartPlanner) planRejected(n spec.Node, s Step, rejected state.RejectedSettings) {
	what := "its settings"
	kept := "it keeps running with its current settings"
	if len(rejected.Names) > 0 {
		what = strings.Join(rejected.Names, ", ")
		kept = "it keeps the last working " + what
	}
	s.Reason = what
	s.WaitingFor = fmt.Sprintf("corrected settings, or ramctrl nodes restart %s", n.Name)
	d.out.blockRejectedSettings(n.Name, rejected.Reason+"; "+kept, "ramctrl nodes restart")
	d.out.addStep(s)
	if n.Name != d.primary.Name {
		d.standbyRestarts = append(d.standbyRestarts, s.ID)
	}
}
