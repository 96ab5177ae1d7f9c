package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// planConfigure plans to write and reload the configuration files when the assignment changes, a file was edited
// manually, or an operator requested a reload.
func (d *serverPlanner) planConfigure(n spec.Node, view state.NodeView, current, target state.Assignment) {
	id := state.StepConfigure.ID(n.Name)
	// inWindow is the next assignment while a maintenance window is open. Otherwise next normally has no change that
	// needs a restart.
	inWindow := d.restarts.nextAssignment(n, target)
	next := d.restarts.assignableNow(n, inWindow)
	step := Step{
		ID: id, Kind: state.StepConfigure, Node: n.Name,
		Summary: fmt.Sprintf("write and reload the configuration of node %s", n.Name),
	}
	report := view.Report
	applied := isConfigured(view, current)
	drift := slotDrift(current, report)
	if report.Server.State == pg.ServerRunning {
		// Files count as drift only while the server runs. The agent rewrites them before every start, and a new clone
		// always has the source node's files.
		drift = slices.Concat(report.Drift, drift)
	}
	hasNext := current.Equal(next)
	hasTarget := current.Equal(target)
	switch {
	case !hasNext && view.Reachable && !d.primaryTakesWrites() && changesUpstream(current, next):
		step.Reason = d.describeChanges(current, next)
		step.WaitingFor = fmt.Sprintf("node %s to accept writes", d.primary.Name)
	case !hasNext:
		step.Reason = d.describeChanges(current, next)
		next.Serial = current.Serial + 1
		step.change = &state.StateChange{Assignments: []state.Assignment{next}, Reverts: drift}

	// The node is assigned all that it may have now, but may not have applied it.
	case !view.Reachable && hasTarget:
		return
	case !view.Reachable:
		step.Reason = d.describeChanges(current, target)
	case !applied && d.coveredByAnotherStep(n, view, current):
		return
	case !applied && view.Freshness(current) == state.Current && len(report.Drift) > 0:
		d.out.addDrift(n, report.Drift)
		step.Reason = "changed manually: " + state.DescribeDrift(report.Drift)
	case !applied:
		step.Reason = inProgress

	// It has applied its assignment. A new serial makes its agent write the files again.
	case len(drift) > 0:
		d.out.addDrift(n, drift)
		step.Reason = "changed manually: " + state.DescribeDrift(drift)
		step.change = operation.Reissue(current)
		step.change.Reverts = drift
	case d.rec.Requests[n.Name].Reload:
		step.Reason = "an operator requested a reload"
		step.change = operation.Reissue(current)
	case report.RejectedReload != nil && !corrects(target, current, *report.RejectedReload):
		d.blockRejectedReload(&step, *report.RejectedReload)

	// The rest of the target is withheld.
	case !current.Equal(inWindow):
		// The step has no effect itself, but waits for the window together with the restart that it requires.
		step.Reason = d.describeChanges(current, inWindow)
		step.elective = true
		step.Disruption = d.effectOfStopping(n).Disruption()
	case !hasTarget && d.targets.differsInTLS(next, target):
		step.Reason = d.describeChanges(current, target)
		step.WaitingFor = d.targets.tls.WaitingFor
	case !hasTarget:
		step.Reason = d.describeChanges(current, target)
		step.WaitingFor = d.delayForTarget(n, current, target)
	default:
		return
	}
	if !view.Reachable {
		step.WaitingFor = ramdToRespond(n.Name)
		step.change = nil
	}
	d.out.addStep(step)
}

// delayForTarget records that a node cannot be assigned its target settings yet. It returns what the node waits for,
// which is empty if that is another step. A standby waits to replay the WAL in which the primary lowered a setting, and
// a lower wal_level waits for the logical slots to be dropped.
func (d *serverPlanner) delayForTarget(n spec.Node, current, target state.Assignment) (waitingFor string) {
	replay := d.awaitsReplay(n, target)
	d.restarts.delayConfigure(n.Name, replay && current.Delay == 0) // other restarts do not wait for a delay
	switch {
	case replay:
		return cmp.Or(d.rec.AwaitedReplication(n.Name), fmt.Sprintf("standby %s to replay the WAL in "+
			"which primary %s lowered these settings", n.Name, d.primary.Name))
	case d.awaitsSlots(current, target):
		return "all logical replication slots to be dropped"
	}
	return ""
}

// corrects reports whether target has another value for a setting of current that a server has rejected. If that setting
// needs a restart, the correction can be withheld like any other change of it.
func corrects(target, current state.Assignment, rejected state.RejectedSettings) bool {
	return slices.ContainsFunc(rejected.Names, func(name string) bool { return target.Settings[name] != current.Settings[name] })
}

// blockRejectedReload keeps the configure step of a node unfinished while its server rejects a part of its configuration.
// The restarts of the rollout wait for that step.
func (d *serverPlanner) blockRejectedReload(s *Step, rejected state.RejectedSettings) {
	kept := ""
	if len(rejected.Names) > 0 {
		kept = "; it keeps the last working " + strings.Join(rejected.Names, ", ")
	}
	s.Reason = "PostgreSQL has rejected it"
	s.WaitingFor = "a corrected spec, or ramctrl nodes reload " + s.Node
	d.out.blockRejectedSettings(s.Node, rejected.Reason+kept, "ramctrl nodes reload")
}

// changesUpstream reports whether a standby is assigned a first or a different upstream.
func changesUpstream(from, to state.Assignment) bool {
	return to.Upstream() != nil && (from.Upstream() == nil || from.Upstream().Node != to.Upstream().Node)
}

// coveredByAnotherStep reports whether another step of the plan already shows the agent's remaining work on its
// assignment.
func (d *serverPlanner) coveredByAnotherStep(n spec.Node, view state.NodeView, current state.Assignment) bool {
	changesSyncSet := n.Name == d.primary.Name && d.rec.Sync.Next != nil
	return d.out.ids[state.StepStart.ID(n.Name)] || d.restartInProgress(n, view, current) || changesSyncSet
}

// describeChanges describes the differences between two assignments, as the reason of a step.
func (d *serverPlanner) describeChanges(from, to state.Assignment) string {
	var parts []string
	if names := pgconf.ChangedSettings(from.Settings, to.Settings, d.major()); len(names) > 0 {
		parts = append(parts, strings.Join(names, ", "))
	}
	if from.Server.WALDir != to.Server.WALDir {
		parts = append(parts, walDirAttribute)
	}
	if from.TLSCAFile != to.TLSCAFile {
		parts = append(parts, "certificates from a different CA")
	}
	if from.TLS != to.TLS {
		parts = append(parts, to.TLS.DescribeChange(from.TLS))
	}
	if !state.EqualLists(from.HBA, to.HBA) {
		parts = append(parts, "pg_hba.conf")
	}
	if !state.EqualLists(from.Ident, to.Ident) {
		parts = append(parts, "pg_ident.conf")
	}
	if !from.DriftPolicy.Equal(to.DriftPolicy) {
		parts = append(parts, "drift policy")
	}
	if !state.EqualLists(from.Slots, to.Slots) {
		parts = append(parts, slotChanges(from.Slots, to.Slots))
	}
	if !slices.Equal(from.ProtectedSlots, to.ProtectedSlots) {
		parts = append(parts, "logical slots")
	}
	if from.Upstream() != nil && to.Upstream() != nil && *from.Upstream() != *to.Upstream() {
		parts = append(parts, "upstream node "+to.Upstream().Node)
	}
	if from.Delay != to.Delay {
		parts = append(parts, "delay "+to.Delay.String())
	}
	if from.Data.CascadeTimeline != 0 && to.Data.CascadeTimeline == 0 {
		parts = append(parts, "it streams from the primary")
	}
	if from.KeepsOriginalUpstream() && !to.KeepsOriginalUpstream() {
		parts = append(parts, "ram's replication role and slot")
	}
	was := from.Adoption()
	is := to.Adoption()
	if was != nil && is != nil && was.PreviousSlot != is.PreviousSlot {
		parts = append(parts, "its previous slot "+was.PreviousSlot+" is gone")
	}
	if to.Data.CatchingUp() && !from.Data.CatchingUp() {
		parts = append(parts, "its WAL is damaged and must be received again")
	}
	if from.Data.CatchingUp() && !to.Data.CatchingUp() {
		parts = append(parts, "it has caught up")
	}
	if to.FinishesReplay() && !from.FinishesReplay() {
		parts = append(parts, "commits wait for it, so WAL replay is resumed")
	}
	inUpgrade := from.Upgrade() != nil && to.Upgrade() != nil
	if inUpgrade && to.Upgrade().Stage == state.UpgradeCleanUp && from.Upgrade().Stage != state.UpgradeCleanUp {
		parts = append(parts, "remove the data directory of the old version")
	}
	if from.Upgrade() != nil && to.Upgrade() == nil {
		parts = append(parts, "the major upgrade has ended")
	}
	if from.Data.KeepOldCopy && !to.Data.KeepOldCopy {
		parts = append(parts, "the restore has ended")
	}
	if to.Restart < from.Restart {
		parts = append(parts, "the restart is canceled, because PostgreSQL would not start again")
	}
	if len(parts) == 0 {
		return "the node's assignment changed"
	}
	return strings.Join(parts, "; ")
}

func slotChanges(from, to []string) string {
	var parts []string
	for _, name := range to {
		if _, found := slices.BinarySearch(from, name); !found {
			parts = append(parts, "create slot "+name)
		}
	}
	for _, name := range from {
		if _, found := slices.BinarySearch(to, name); !found {
			parts = append(parts, "drop slot "+name)
		}
	}
	return strings.Join(parts, ", ")
}

// awaitsReplay reports whether a standby cannot lower a setting only because it has yet to replay the WAL in which the
// primary lowered it.
func (d *serverPlanner) awaitsReplay(n spec.Node, target state.Assignment) bool {
	for _, name := range pgconf.HotStandbyMinimums {
		least := d.obs.Nodes[n.Name].Report.Data.StandbyMinimum.Of(name)
		running, known := d.runningOnPrimary(name)
		loweredOnPrimary := known && running < least
		if n.Name != d.primary.Name && loweredOnPrimary && d.settingValue(target.Settings[name], name) < least {
			return true
		}
	}
	return false
}
