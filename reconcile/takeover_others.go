package reconcile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Other programs and servers depend on a cluster that is taken over. The plan says what changes for them.

// warnOfOtherStandbys tells an operator, before a cluster is taken over, of standbys that are not in the spec. What else receives WAL,
// such as pg_receivewal, cannot be told from them.
func (d *planner) warnOfOtherStandbys() {
	var standbys []string // by their names in pg_stat_replication
	unnamed := 0
	for _, n := range d.nodes {
		found := d.obs.HostChecks[n.Name].Existing
		switch {
		case n.Witness, n.Name == d.primary.Name, d.obs.Nodes[n.Name].Report.Data.State == pg.DirAbsent:
		case found != nil && found.Application != "":
			standbys = append(standbys, found.Application)
		default:
			unnamed++
		}
	}
	var others, awaited []string
	for _, n := range d.nodes {
		for _, s := range d.obs.Nodes[n.Name].Report.Server.Senders {
			if i := slices.Index(standbys, s.Application); i >= 0 {
				standbys = slices.Delete(standbys, i, i+1)
			} else if s.State == "streaming" {
				others = append(others, fmt.Sprintf("%s (from %s)", s.Application, n.Name))
				if s.SyncState == "sync" || s.SyncState == "quorum" {
					awaited = append(awaited, s.Application)
				}
			}
		}
	}
	if len(others) <= unnamed {
		return
	}
	d.plan.Warnings = append(d.plan.Warnings, fmt.Sprintf("the spec has no node for %s of WAL among %s: such a receiver stays as it is. ram never makes it the primary, nor has it follow another one, and after a failover its replication slot is gone unless the spec has a slot block for it. Add the node of a standby now or later, and it is taken over without a copy",
		state.Count(len(others)-unnamed, "receiver"), strings.Join(others, ", ")))
	if len(awaited) > 0 && unnamed == 0 {
		d.plan.Warnings = append(d.plan.Warnings, fmt.Sprintf("commits wait for %s now, and with ram only for nodes of the spec: if a standby has to have every commit, add its node", strings.Join(awaited, ", ")))
	}
}

// warnOfStandbysWithoutArchive tells an operator of standbys that would leave a gap in another program's archive as the primary.
func (d *planner) warnOfStandbysWithoutArchive() {
	if !d.archivesByOther(d.primary) {
		return
	}
	for _, n := range d.nodes {
		if n.Promotable() && !d.archivesByOther(n) {
			d.plan.Warnings = append(d.plan.Warnings, fmt.Sprintf("%s archives its WAL, and %s would not after a failover: give both the same archive_mode and archive_command in parameters", d.primary.Name, n.Name))
		}
	}
}

// archivesByOther reports whether the spec has another program archive the WAL of a node.
func (d *planner) archivesByOther(n spec.Node) bool {
	return pgconf.ArchivedByOther(state.Assignment{Server: state.ServerOf(d.desired, n), Settings: pgconf.SettingsFor(d.desired, n)})
}

// endsArchiving returns why a running server cannot be taken over with this spec, which leaves a gap in the archive of another
// program, or an empty string.
func (d *planner) endsArchiving(n spec.Node) string {
	found := d.obs.HostChecks[n.Name].Existing
	if d.existing() == nil || found == nil || !found.Archives() || d.desired.Archive != nil {
		return ""
	}
	known, _ := pg.LookupSetting("archive_mode", d.major())
	if known.Normalize(d.desired.Parameter(n, "archive_mode")) == "off" || d.archivesByOther(n) {
		return ""
	}
	return "PostgreSQL archives its WAL, and would not with this spec, which leaves a gap: write archive_mode and archive_command into parameters as they are now, or an archive block; archive_mode = \"off\" ends it"
}

// catchesUpInCascade reports whether a standby that was taken over replicates from another standby, and has yet to reach the WAL that
// the primary keeps for it. It would need a new copy of the data if it changed to the primary now.
func (d *planner) catchesUpInCascade(name string) bool {
	current, s := d.rec.Assignments[name], d.obs.Nodes[name].Report.Server
	if !current.FollowsAsBefore() || !s.Receiver.Streaming() || s.Receiver.Host == current.Upstream.Host && s.Receiver.Port == current.Upstream.Port {
		return false
	}
	return slices.ContainsFunc(d.obs.Nodes[d.primary.Name].Report.Server.Slots, func(slot pg.Slot) bool {
		return slot.Name == pg.SlotName(name) && s.LSN < slot.RestartLSN
	})
}

// slotOf returns the replication slot of a standby. One whose upstream was just restarted has no WAL receiver for some seconds.
func slotOf(s pg.Server) string {
	if s.Receiver != nil && s.Receiver.Slot != "" {
		return s.Receiver.Slot
	}
	return s.Settings[pgconf.SlotSetting]
}

// noRoomForSlots returns why the primary cannot get one more replication slot for each standby, or an empty string. When ram takes
// standbys over or releases them, their former slots go only when they use the new ones.
func (d *planner) noRoomForSlots(primary spec.Node) string {
	const name = "max_replication_slots"
	server := d.obs.Nodes[primary.Name].Report.Server
	have, standbys := len(server.Slots)+len(server.LogicalSlots), 0
	for _, n := range d.nodes {
		if !n.Witness && n.Name != primary.Name {
			standbys++
		}
	}
	if limit := d.settingValue(pgconf.SettingsFor(d.desired, primary)[name], name); int64(have+standbys) > limit {
		return fmt.Sprintf("PostgreSQL on %s has %s, and needs %d more for a moment, which %s = %d does not allow: raise it to %d in parameters, and apply the spec",
			primary.Name, state.Count(have, "replication slot"), standbys, name, limit, have+standbys)
	}
	return ""
}

// delayedStandby returns why a standby would hold up the take-over, or an empty string. After a restart, PostgreSQL replays the WAL
// that it has before it connects to its primary, however late it does that.
func (d *planner) delayedStandby() string {
	const name = "recovery_min_apply_delay"
	known, _ := pg.LookupSetting(name, d.major())
	for _, n := range d.nodes {
		delay := d.desired.Parameter(n, name)
		if n.Name != d.primary.Name && d.isExisting(n) && d.rec.Assignments[n.Name].Role == "" && delay != "" && !known.Equal(delay, "0") {
			return fmt.Sprintf("PostgreSQL on %s replays WAL %s late, and would not replicate for that long after its restart: remove its node from the spec, and it goes on as it is; or remove %s until the take-over is done, which makes it catch up", n.Name, delay, name)
		}
	}
	return ""
}
