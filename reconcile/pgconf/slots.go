package pgconf

import (
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	walLevelSetting = "wal_level"
	logicalLevel    = "logical"

	// syncSlotsSetting makes standbys copy the primary's logical slots, from PostgreSQL 17 on.
	syncSlotsSetting = "sync_replication_slots"
	feedbackSetting  = "hot_standby_feedback"
	// standbySlotsSetting lists the slots of the standbys that must receive WAL before it is sent to the consumer of a
	// logical slot.
	standbySlotsSetting = "synchronized_standby_slots"
)

// setForSlots adds the settings that the spec's logical slots require. Slot synchronization requires
// hot_standby_feedback, with which a delayed standby would hold back VACUUM for the length of its delay.
func setForSlots(settings map[string]string, c *spec.Cluster, n spec.Node) {
	if c.HasLogicalSlots() {
		settings[walLevelSetting] = logicalLevel
	}
	if c.SyncsSlots() && n.Delay == 0 {
		settings[syncSlotsSetting], settings[feedbackSetting] = "on", "on"
	}
}

// permitPlugins adds the plugins of the spec's logical slots to those that settings permit. FilesFor omits the
// parameter for a server that lacks it.
func permitPlugins(settings map[string]string, c *spec.Cluster) {
	for _, slot := range c.Slots {
		if slot.Logical() && !pg.PermitsOutputPlugin(settings, slot.Plugin) {
			settings[pg.OutputPluginsSetting] = pg.JoinList(append(pg.OutputPlugins(settings), slot.Plugin))
		}
	}
}

// SetSyncSet sets the standbys that commits wait for. Consumers of the spec's logical slots wait for the same standbys.
// Otherwise a consumer could receive changes that a failover loses, and then miss later changes.
func SetSyncSet(settings map[string]string, c *spec.Cluster, set state.SyncSet) {
	settings[SyncNamesSetting] = SyncNames(set)
	if !c.SyncsSlots() {
		return
	}
	slots := make([]string, len(set.Members))
	for i, name := range set.Members {
		slots[i] = pg.SlotName(name)
	}
	settings[standbySlotsSetting] = strings.Join(slots, ", ")
}

// LowersWALLevel reports whether new settings no longer allow logical slots.
func LowersWALLevel(from, to map[string]string) bool {
	return from[walLevelSetting] == logicalLevel && to[walLevelSetting] != logicalLevel
}

// KeepForSlots copies the current settings that logical slots need into settings. Without these settings, a server that
// still has logical slots does not start, and standbys do not drop their synchronized slots.
func KeepForSlots(settings, current map[string]string) {
	for _, name := range []string{walLevelSetting, syncSlotsSetting, feedbackSetting} {
		if v, ok := current[name]; ok {
			settings[name] = v
		}
	}
}
