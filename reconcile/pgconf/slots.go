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

	feedbackSetting = "hot_standby_feedback"
	// standbySlotsSetting lists the slots of the standbys that must receive WAL before it is sent to the consumer of a
	// logical slot.
	standbySlotsSetting = "synchronized_standby_slots"
)

// SetForConsumers adds the settings of a cluster that has logical slots, declared or not. None of them needs a restart.
//
// hot_standby_feedback makes the primary keep the catalog rows that the copies of the slots need. A delayed standby has
// no copies, and would hold back VACUUM for the length of its delay.
func SetForConsumers(settings map[string]string, major int, n spec.Node) {
	if n.Delay == 0 {
		settings[feedbackSetting] = "on"
	}
	if major >= pg.FailoverSlotVersion {
		settings[standbySlotsSetting] = "" // see SetSyncSet
	}
}

// ConsumersWait reports whether the consumers of slots with the option failover wait for standbys.
func ConsumersWait(settings map[string]string) bool { return settings[standbySlotsSetting] != "" }

// permitPlugins adds the plugins of the spec's logical slots to those that settings permit. FilesFor omits the
// parameter for a server that lacks it.
func permitPlugins(settings map[string]string, c *spec.Cluster) {
	for _, slot := range c.Slots {
		if slot.Logical() && !pg.PermitsOutputPlugin(settings, slot.Plugin) {
			settings[pg.OutputPluginsSetting] = pg.JoinList(append(pg.OutputPlugins(settings), slot.Plugin))
		}
	}
}

// SetSyncSet sets the standbys that commits wait for. After SetForConsumers, logical consumers wait for the same
// standbys, so that they receive no changes that a failover loses.
func SetSyncSet(settings map[string]string, set state.SyncSet) {
	settings[SyncNamesSetting] = SyncNames(set)
	if _, hasConsumers := settings[standbySlotsSetting]; !hasConsumers {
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

// KeepWALLevel undoes LowersWALLevel. A server that still has logical slots would not start.
func KeepWALLevel(settings map[string]string) { settings[walLevelSetting] = logicalLevel }
