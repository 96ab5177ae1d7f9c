package planner

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// settingsFor returns the settings of a node, apart from those that depend on its role.
func (d *cluster) settingsFor(n spec.Node) map[string]string { return d.settingsOf(d.desired, n) }

// settingsOf is like settingsFor, for any spec.
func (d *cluster) settingsOf(c *spec.Cluster, n spec.Node) map[string]string {
	settings := pgconf.SettingsFor(c, n, d.libraries...)
	if d.rec.Isolated() {
		// A cluster that was created from a backup must not write to the external archive of the original.
		pgconf.SuspendArchiver(settings)
	}
	pgconf.KeepCronDatabase(settings, d.rec.Assignments[d.rec.Primary].Settings, d.libraries)
	pgconf.SetLoginTimeout(settings)
	if d.hasPlainDefaults() {
		pgconf.SetPlainDefaults(settings, c.Postgres)
	}
	if d.rec.Format < state.PlainDefaultsFormat {
		pgconf.KeepOldTimeouts(settings)
	}
	pgconf.SetForPgraft(settings, c, n)
	if c.HasLogicalSlots() || len(d.rec.Slots.Lasting()) > 0 {
		// The spec requires logical slots, or a client has created one.
		pgconf.SetForConsumers(settings, c.Postgres.Version, n)
	}
	return settings
}

// hasPlainDefaults returns state.Record.PlainDefaults or, for a cluster without data, the value that it will get.
func (d *cluster) hasPlainDefaults() bool {
	if d.rec.SystemID != 0 {
		return d.rec.PlainDefaults
	}
	if first := d.rec.Assignments[d.rec.Primary]; first.Role() == state.RolePrimary {
		// The data is being created. Only a restored directory shows which defaults its backup had.
		return first.HasPlainDefaults() && !d.obs.Nodes[d.rec.Primary].Report.Data.OldDefaults
	}
	// The spec of an adoption has the servers' own values.
	return d.rec.Format >= state.PlainDefaultsFormat && state.ExistingData(d.desired) == nil
}

// awaitsSlots reports whether a node's lower wal_level must be withheld until all logical slots have been dropped.
func (d *cluster) awaitsSlots(current, target state.Assignment) bool {
	if !pgconf.LowersWALLevel(current.Settings, target.Settings) {
		return false
	}
	for _, view := range d.obs.Nodes {
		if len(view.Report.Server.LogicalSlots) > 0 {
			return true
		}
	}
	return false
}

// settingValue parses one of the HotStandbyMinimums. A missing or invalid value yields PostgreSQL's default.
func (d *cluster) settingValue(value, name string) int64 {
	if n, ok := pgconf.ParseMinimum(name, value, d.major()); ok {
		return n
	}
	return d.defaultMinimum(name)
}

// defaultMinimum returns PostgreSQL's default for one of the HotStandbyMinimums. The servers report their defaults,
// which are the same on all nodes. The built-in table is used until a server has reported.
func (d *cluster) defaultMinimum(name string) int64 {
	if d.defaults == nil {
		defaults := pg.DefaultStandbyMinimum(d.major())
		for _, n := range d.nodes {
			if reported := d.obs.Nodes[n.Name].Report.Server.Defaults; reported != (pg.StandbyMinimum{}) {
				defaults = reported
				break
			}
		}
		d.defaults = &defaults
	}
	return d.defaults.Of(name)
}

// runningOnPrimary returns the value of a setting in the primary's last report, and whether it was reported.
func (d *cluster) runningOnPrimary(name string) (int64, bool) {
	v, ok := d.obs.Nodes[d.primary.Name].Report.Server.Settings[name]
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseInt(v, 10, 64)
	return n, err == nil
}

// compareMinimums reports whether the spec raises, and whether it lowers, HotStandbyMinimums of
// the running primary.
func (d *cluster) compareMinimums() (raises, lowers bool) {
	settings := pgconf.SettingsFor(d.desired, d.primary)
	for _, name := range pgconf.HotStandbyMinimums {
		running, ok := d.runningOnPrimary(name)
		if !ok {
			continue
		}
		v := d.settingValue(settings[name], name)
		raises = raises || v > running
		lowers = lowers || v < running
	}
	return raises, lowers
}

// onlyLowersMinimums reports whether the spec lowers HotStandbyMinimums and raises none. Then the
// primary is restarted before the standbys.
func (d *cluster) onlyLowersMinimums() bool {
	raises, lowers := d.compareMinimums()
	return lowers && !raises
}

// settingsNeedingRestart returns the names of the settings that differ and that take effect
// only when the server starts, sorted. For HotStandbyMinimums a missing setting equals
// PostgreSQL's default. Any other setting may be added with its default, but PostgreSQL requests a restart for its removal.
func (d *cluster) settingsNeedingRestart(from, to map[string]string) []string {
	return slices.DeleteFunc(pgconf.ChangedSettings(from, to, d.major()), func(name string) bool {
		if !pgconf.NeedsRestart(name, d.major()) && !isLibraryStartSetting(d.obs, name) {
			return true
		}
		if _, wasSet := from[name]; !wasSet && pgconf.IsStartDefault(name, to[name], d.major()) {
			return true
		}
		isMinimum := slices.Contains(pgconf.HotStandbyMinimums, name)
		return isMinimum && d.settingValue(from[name], name) == d.settingValue(to[name], name)
	})
}

// restartInProgress reports whether the current assignment requests a restart that is not
// complete. It is complete when the server has applied the assignment and, on a standby,
// streams again.
func (d *cluster) restartInProgress(n spec.Node, view state.NodeView, current state.Assignment) bool {
	// Restart is the serial of the assignment that last requested a restart. The run is the record of the plan's
	// execution.
	requested := current.Restart != 0 && current.Restart == current.Serial
	if !requested || !view.Reachable {
		return false
	}
	step := stateInRun(d.rec, state.StepRestart.ID(n.Name))
	unfinishedInRun := step == state.StepRunning || step == state.StepPending
	if view.Report.Server.State != pg.ServerRunning && !unfinishedInRun {
		return false // the server was restarted and has exited since
	}
	complete := view.HasApplied(current) && !view.Report.AwaitsRestart(current)
	// A primary that lacks its address accepts no standby until its own restart, which waits for those of the standbys.
	canStream := n.Name != d.primary.Name && !d.lacksOwnAddress(d.primary)
	if canStream && step == state.StepRunning {
		// Streaming is required only while the run shows the restart as running. A later disconnection is not part of
		// the restart.
		complete = complete && view.Follows(current)
	}
	return !complete && view.Report.Data.State == pg.DirCluster
}

// lacksOwnAddress reports whether a server has failed to bind its node's address, so that no other node can connect.
func (d *cluster) lacksOwnAddress(n spec.Node) bool {
	return slices.ContainsFunc(d.obs.Nodes[n.Name].Report.Unbound, func(u state.UnboundAddress) bool { return u.Address == n.Host })
}

// effectOfStopping returns the effect of stopping the server of n. Stopping a standby interrupts writes if the sync set
// then has fewer members than each commit needs.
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
	if t.PID == 0 || t.Age < dryrun.LongTransaction {
		return nil
	}
	return []string{fmt.Sprintf("rolls back open transactions: the oldest, of user %s (pid %d), has been open for "+
		"%s; let it finish first", t.User, t.PID, spec.Duration(t.Age.Truncate(time.Second)))}
}

// rejectedSettings returns the settings with which PostgreSQL failed to start on a node, or nil. A report that predates
// the latest restart request is ignored.
func rejectedSettings(r state.Report, current state.Assignment) *state.RejectedSettings {
	if !r.ObservedSince(current.Restart) {
		return nil
	}
	return r.Rejected
}

// libraryWarnings returns warnings about the libraries of extensions that the desired spec no longer declares.
func (d *cluster) libraryWarnings() (warnings []string) {
	listed := pg.SplitList(d.desired.Parameter(spec.Node{}, spec.LibrariesParameter))
	for _, library := range d.rec.Libraries {
		switch {
		case slices.Contains(d.desired.PreloadedLibraries(), library), pgconf.HasLibrary(listed, library):
			// The desired spec still needs or lists it.
		case !slices.Contains(d.libraries, library):
			warnings = append(warnings, fmt.Sprintf("library %s is no longer preloaded; if a database still uses it, "+
				"list it in shared_preload_libraries", library))
		case slices.Contains(d.rec.Spec.PreloadedLibraries(), library):
			// This change removes the extension's block, which does not drop the extension.
			warnings = append(warnings, fmt.Sprintf("library %s stays preloaded until its extension is declared absent", library))
		}
	}
	return warnings
}

// addressNow returns the address at which the server of upstream accepts the connections of a standby now. After a
// change, that is the old address until the server is restarted. A standby that switched too early would stop
// streaming, which would block that restart. Until the server has reported its port, the standby keeps the port in
// followed, which may be nil.
func (d *cluster) addressNow(standby string, upstream spec.Node, followed *state.Upstream) *state.Upstream {
	address := state.UpstreamOf(standby, upstream.Name, upstream.Host, upstream.Ports.Postgres)
	if current := d.rec.Assignments[upstream.Name]; current.HoldsData() {
		address.Host = current.Server.Host
		address.Port = current.Server.Port
	}
	running := d.obs.Nodes[upstream.Name].Report.Server.Settings
	if listens := running[pgconf.ListenSetting]; listens != "" {
		address.Host = pgconf.ReachableAt(listens, upstream.Host)
	}
	if port, err := strconv.Atoi(running[pgconf.PortSetting]); err == nil {
		address.Port = port
	} else if followed != nil && followed.Node == upstream.Name {
		address.Port = followed.Port
	}
	return address
}
