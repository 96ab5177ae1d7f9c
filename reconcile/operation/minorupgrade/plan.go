package minorupgrade

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Plan lists the servers whose running binaries or libraries differ from those installed on their hosts.
type Plan struct {
	// Standbys are the standbys to restart, by node ID.
	Standbys []string `json:"standbys"`
	// Primary is the primary if it runs old files, and empty otherwise. It is replaced by a switchover.
	Primary string `json:"primary,omitempty"`
	// InPlace is set if no other node of the active site has data, so that the primary is restarted instead.
	InPlace bool `json:"in_place,omitempty"`
	// Warnings are the consequences of the restarts and of the installed release, each with the next action.
	Warnings []string `json:"warnings,omitempty"`
	// Rejections are the problems that prevent the upgrade, each with the next action.
	Rejections state.Reasons `json:"rejections,omitempty"`
}

// Empty reports whether no server is known to run old files.
func (p Plan) Empty() bool { return len(p.Standbys) == 0 && p.Primary == "" }

// Equal reports whether two plans have the same steps.
func (p Plan) Equal(other Plan) bool {
	return slices.Equal(p.Standbys, other.Standbys) && p.Primary == other.Primary && p.InPlace == other.InPlace
}

// PlanOf returns the remaining work of a minor upgrade. rec.Spec must not be nil.
func PlanOf(rec *state.Record, obs state.Observed) Plan {
	p := Plan{Standbys: []string{}, InPlace: true}
	installed := map[string][]string{} // nodes by release
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		view, assigned := obs.Nodes[n.Name], rec.Assignments[n.Name]
		if !n.HasData() || assigned.Role() == "" || rec.OnOldVersion(n.Name) {
			// It has no server yet, or a major upgrade keeps it on the old version.
			continue
		}
		p.InPlace = p.InPlace && (n.Name == rec.Primary || rec.Passive(n.Name))
		if rejection := unknownRelease(n.Name, view); rejection != "" {
			p.Rejections.Add(state.CodeNodeUnhealthy, "%s", rejection)
			continue
		}
		if !view.Running() {
			continue // it starts with the installed files
		}
		binaries := view.Report.Server.Binaries
		release := pg.ReleaseOf(binaries.Installed)
		installed[release] = append(installed[release], n.Name)
		switch {
		case !binaries.Outdated():
		case assigned.StopReceiver: // with its replication stopped, its restart would never count as complete
			p.Rejections.Add(state.CodeReplicationStopped, "node %s has to be restarted, and %s",
				n.Name, state.ReplicationStopped)
		case n.Name == rec.Primary:
			p.Primary = n.Name
		default:
			p.Standbys = append(p.Standbys, n.Name)
		}
	}
	if len(installed) > 1 {
		var where []string
		for release, nodes := range installed {
			where = append(where, release+" on "+strings.Join(nodes, ", "))
		}
		slices.Sort(where)
		p.Rejections.Add(state.CodeVersionMismatch, "%s", "different releases of PostgreSQL are installed: "+strings.Join(where, ", ")+
			"; install the same one on every host first")
	}
	stopped := append([]string{p.Primary}, p.Standbys...)
	p.Warnings = append(dryrun.AbortedBackups(rec, stopped...), releaseWarnings(rec, obs)...)
	return p
}

// releaseWarnings returns the consequences of running the release that is installed on the primary's host.
func releaseWarnings(rec *state.Record, obs state.Observed) (list []string) {
	server := obs.Nodes[rec.Primary].Report.Server
	if server.Binaries == nil {
		return nil
	}
	from, to := pg.ParseRelease(server.Binaries.Running), pg.ParseRelease(server.Binaries.Installed)
	if to.RestrictsOutputPlugins() && !from.RestrictsOutputPlugins() {
		for _, slot := range server.LogicalSlots {
			if !pg.PermitsOutputPlugin(rec.Assignments[rec.Primary].Settings, slot.Plugin) {
				list = append(list, fmt.Sprintf("logical slot %s stops working, because PostgreSQL %s does not permit its "+
					"plugin %s: first declare the slot in the spec, or add the plugin to the parameter %s",
					slot.Name, to, slot.Plugin, pg.OutputPluginsSetting))
			}
		}
	}
	for _, defect := range pg.DefectsOf(to) {
		list = append(list, defect.Warning(to))
	}
	if from < to {
		list = append(list, fmt.Sprintf("the releases after %s may require steps such as REINDEX: after the upgrade, "+
			"follow the section Migration in %s", from, to.NotesURL()))
	}
	return list
}

// unknownRelease returns a reason to reject the upgrade if the release that a node would run after a restart is
// unknown.
func unknownRelease(node string, view state.NodeView) string {
	switch binaries := view.Report.Server.Binaries; {
	case !view.Reachable: // its server may run an old release, which could not follow a newer primary
		return fmt.Sprintf("ramd on node %s is unreachable: start it, or remove the node from the spec", node)
	case !view.Running():
	case binaries == nil:
		return fmt.Sprintf("node %s has not reported its installed release of PostgreSQL: retry in a moment", node)
	case binaries.Installed == "":
		return fmt.Sprintf("the PostgreSQL binaries on node %s were removed: reinstall them", node)
	}
	return ""
}
