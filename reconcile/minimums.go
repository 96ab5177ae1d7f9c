package reconcile

import (
	"strconv"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// A hot standby cannot replay WAL if one of its pgconf.HotStandbyMinimums is lower than on the primary. These settings
// are therefore raised on the standbys first, and lowered on the primary first. This file determines the values that a
// node may have in between.
//
// See https://www.postgresql.org/docs/current/hot-standby.html#HOT-STANDBY-ADMIN.

// settingValue parses one of the HotStandbyMinimums. A missing or invalid value yields PostgreSQL's default.
func (d *cluster) settingValue(value, name string) int64 {
	if value == "" {
		return d.defaultMinimum(name)
	}
	if n, err := strconv.ParseInt(value, 10, 64); err == nil && (value == "0" || value[0] != '0') {
		return n // a plain decimal number, as nearly always
	}
	if s, ok := pg.LookupSetting(name, d.major()); ok {
		value = s.Normalize(value)
	}
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil {
		return d.defaultMinimum(name)
	}
	return n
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

// minimumFor returns the lowest value of a setting that a standby may have. That is the highest of three values of the
// primary: its running value, the value that a restart would apply, and the value in the WAL that the standby replayed
// last. Until the primary has reported the first two, the standby's current value is not lowered either.
func (d *restartPlanner) minimumFor(name, node string, current state.Assignment) int64 {
	primary := d.rec.Assignments[d.primary.Name]
	if primary.Role() != state.RolePrimary {
		return 0
	}
	least := max(d.settingValue(primary.Settings[name], name), d.obs.Nodes[node].Report.Data.StandbyMinimum.Of(name))
	running, known := d.runningOnPrimary(name)
	if known {
		least = max(least, running)
	}
	if known && d.obs.Nodes[d.primary.Name].Report.WrittenSerial == primary.Serial || current.Role() != state.RoleStandby {
		return least
	}
	return max(least, d.settingValue(current.Settings[name], name))
}

// raiseToMinimums raises the HotStandbyMinimums in a standby's settings to the lowest values that it may have.
func (d *restartPlanner) raiseToMinimums(n spec.Node, settings map[string]string) {
	for _, name := range pgconf.HotStandbyMinimums {
		if least := d.minimumFor(name, n.Name, d.rec.Assignments[n.Name]); d.settingValue(settings[name], name) < least {
			settings[name] = strconv.FormatInt(least, 10)
		}
	}
}

// raiseForReplay raises the HotStandbyMinimums of a standby that is restored from a backup. Each gets the highest value
// that the cluster has had since the backup. The standby replays the WAL of that period, and would not start with lower
// values. The settings are lowered once the standby has caught up.
func (d *dataPlanner) raiseForReplay(a *state.Assignment, view state.NodeView, current state.Assignment) {
	inProgress := current.Data.Generation > view.Report.Data.Generation
	since := d.backupStarted(*a.Restore())
	for _, name := range pgconf.HotStandbyMinimums {
		least := d.settingValue(current.Settings[name], name)
		if !inProgress {
			least = d.highestSince(name, since)
		}
		if d.settingValue(a.Settings[name], name) < least {
			a.Settings[name] = strconv.FormatInt(least, 10)
		}
	}
}

// backupStarted returns the start time of a backup, or zero if it is unknown.
func (d *dataPlanner) backupStarted(source state.RestoreSource) time.Time {
	var started time.Time
	for _, b := range d.rec.Catalogs[source.Repository].Backups {
		if b.ID == source.Backup || source.Backup == state.BackupLatest && b.Useful() && b.Started.After(started) {
			started = b.Started
		}
	}
	return started
}

// highestSince returns the highest value of a setting on any node, in any revision that was current since the given
// time.
func (d *dataPlanner) highestSince(name string, since time.Time) int64 {
	var highest int64
	for i, r := range d.rec.History {
		if i+1 < len(d.rec.History) && d.rec.History[i+1].At.Before(since) {
			continue
		}
		for j, n := range r.Spec.Nodes {
			if j == 0 || len(n.Parameters) > 0 {
				highest = max(highest, d.settingValue(pgconf.SettingsFor(r.Spec, n)[name], name))
			}
		}
	}
	return highest
}

// awaitsReplay reports whether a standby cannot lower a setting only because it has yet to replay the WAL in which the
// primary lowered it.
func (d *serverPlanner) awaitsReplay(n spec.Node, target state.Assignment) bool {
	for _, name := range pgconf.HotStandbyMinimums {
		least := d.obs.Nodes[n.Name].Report.Data.StandbyMinimum.Of(name)
		running, known := d.runningOnPrimary(name)
		if n.Name != d.primary.Name && known && running < least && d.settingValue(target.Settings[name], name) < least {
			return true
		}
	}
	return false
}

// standbysNotReady reports whether settings that need a restart must still be withheld from the primary. That is the
// case while any standby must be restarted first, has not reported whether it needs a restart, or has a lower value of
// one of the HotStandbyMinimums than the primary would have.
func (d *restartPlanner) standbysNotReady(target state.Assignment) bool {
	if len(d.out.planned(d.standbyRestarts...)) > 0 {
		return true
	}
	for _, name := range d.removedNodes() {
		if !d.canBeDropped(name) {
			return true // its settings are no longer raised, so it has to stop first
		}
	}
	needs := d.raisedMinimums(target)
	for _, n := range d.nodes {
		current := d.rec.Assignments[n.Name]
		if current.Role() != state.RoleStandby || n.Name == d.primary.Name ||
			d.isGone(n.Name) && d.enoughStandbysWithout(d.primary.Name) {
			continue // a lost standby receives its settings before it starts
		}
		view := d.obs.Nodes[n.Name]
		if view.Running() && view.Report.LoadedSerial != current.Serial {
			return true
		}
		for name, need := range needs {
			if !d.hasAtLeast(view, current, name, need) {
				return true
			}
		}
	}
	return false
}

// raisedMinimums returns those HotStandbyMinimums, with their new values, that are higher in the
// primary's target assignment than in its current one.
func (d *restartPlanner) raisedMinimums(target state.Assignment) map[string]int64 {
	needs := map[string]int64{}
	for _, name := range pgconf.HotStandbyMinimums {
		need := d.settingValue(target.Settings[name], name)
		if need > d.settingValue(d.rec.Assignments[d.primary.Name].Settings[name], name) {
			needs[name] = need
		}
	}
	return needs
}

// hasAtLeast reports whether a standby runs with at least the needed value of a setting or, if it is stopped, will
// start with it.
func (d *restartPlanner) hasAtLeast(view state.NodeView, current state.Assignment, name string, need int64) bool {
	r := view.Report
	switch r.Server.State {
	case pg.ServerRunning:
		v, err := strconv.ParseInt(r.Server.Settings[name], 10, 64)
		return view.Reachable && err == nil && v >= need
	case pg.ServerStarting, pg.ServerUnresponsive, pg.ServerUnknown:
		return false // its postmaster may have started before the files were written, and crash recovery keeps its values
	}
	return view.Reachable && r.Rejected == nil && !filesUncertain(view, current) && r.WrittenSerial == current.Serial &&
		d.settingValue(current.Settings[name], name) >= need
}

// filesUncertain reports whether the configuration files of a stopped server may differ from its assignment although
// they have the same serial. This can happen because pg_rewind copies the primary's files.
func filesUncertain(view state.NodeView, current state.Assignment) bool {
	return !view.Running() && (view.Report.Serial != current.Serial || len(view.Report.Drift) > 0)
}
