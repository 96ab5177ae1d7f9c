package pgconf

import (
	"slices"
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

// outputPlugins has the plugin with which an extension creates its own slots, by the extension's library.
var outputPlugins = map[string]string{"pg_rewrite": "pg_rewrite", "pg_squeeze": "pg_squeeze", "pglogical": "pglogical_output"}

// permitPlugins adds the plugins of the spec's logical slots and extensions to those that settings permit. kept is the
// result of spec.ExtensionLibraries. FilesFor omits the parameter for a server that lacks it.
func permitPlugins(settings map[string]string, c *spec.Cluster, kept []string) {
	permit := func(plugin string) {
		if plugin != "" && !pg.PermitsOutputPlugin(settings, plugin) {
			settings[pg.OutputPluginsSetting] = pg.JoinList(append(pg.OutputPlugins(settings), plugin))
		}
	}
	for _, slot := range c.Slots {
		permit(slot.Plugin)
	}
	for _, library := range slices.Concat(kept, c.PreloadedLibraries()) {
		permit(outputPlugins[library])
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
