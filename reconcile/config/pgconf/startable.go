package pgconf

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
)

// dynamicWALLevel is the first major version in which wal_level = replica is enough for logical
// replication slots.
const dynamicWALLevel = 19

// StartBlockers returns the reasons why a server would fail to restart with the given settings, as far as its observed
// state shows. Each includes the remedy. It returns nil if the server is not running.
func StartBlockers(settings map[string]string, s pg.Server, major int) []string {
	if s.State != pg.ServerRunning {
		return nil
	}
	var reasons []string
	tooSmall := func(name string, needed int, what, instead string) {
		if limit, known := limitOf(settings, name, major); known && limit < int64(needed) {
			reasons = append(reasons, fmt.Sprintf("PostgreSQL would not start with %s = %d, because there "+
				"are %d %s: %s", name, limit, needed, what, instead))
		}
	}
	level := settings["wal_level"]
	needsLogical := len(s.LogicalSlots) > 0 && major < dynamicWALLevel
	if needsLogical && strings.EqualFold(level, "replica") {
		reasons = append(reasons, fmt.Sprintf("PostgreSQL would not start with wal_level = %s, because logical "+
			"replication slots need logical: keep wal_level = logical, or first drop the slots (%s)",
			level, dropSlots(s.LogicalSlots)))
	}
	tooSmall("max_replication_slots", len(s.Slots)+len(s.LogicalSlots), "replication slots",
		"keep a higher value, or first drop unused slots")
	tooSmall("max_prepared_transactions", s.Transactions.Prepared, "prepared transactions",
		"keep a higher value, or first finish them (COMMIT PREPARED)")
	return reasons
}

// limitOf returns the value of an integer setting. If it is unset, the default is known only for
// max_prepared_transactions.
func limitOf(settings map[string]string, name string, major int) (limit int64, known bool) {
	value, set := settings[name]
	if !set {
		return 0, name == "max_prepared_transactions"
	}
	if s, known := pg.LookupSetting(name, major); known {
		value = s.Normalize(value)
	}
	n, err := strconv.ParseInt(value, 10, 64)
	return n, err == nil
}

func dropSlots(slots []pg.Slot) string {
	calls := make([]string, len(slots))
	for i, s := range slots {
		calls[i] = "SELECT pg_drop_replication_slot('" + s.Name + "')"
	}
	return strings.Join(calls, "; ")
}
