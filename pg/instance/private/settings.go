package private

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
)

// A private server takes only the following parameters from a cluster's configuration. The others are unnecessary and
// can be harmful; max_slot_wal_keep_size, for example, makes the servers of 17.0 to 17.5 fail under pg_upgrade.
var (
	// recorded are in the control file and the WAL. If a private server used higher values, every standby that replays
	// its WAL would need them too. Without track_commit_timestamp, PostgreSQL would delete the commit timestamps.
	recorded = []string{
		"max_connections", "max_locks_per_transaction", "max_prepared_transactions", "max_wal_senders", "wal_level",
		"wal_log_hints", "track_commit_timestamp",
	}
	// capacities size the shared memory for state that the data directory keeps: replication slots and origins, and the
	// predicate locks of prepared transactions. The values are PostgreSQL's defaults.
	capacities = map[string]int64{
		"max_replication_slots": DefaultOrigins, "max_active_replication_origins": DefaultOrigins,
		"max_pred_locks_per_transaction": 64,
	}
	// ofHost depend on the host or its installation.
	ofHost = []string{
		"dynamic_library_path", "extension_control_path", "max_stack_depth", "dynamic_shared_memory_type",
		"shared_memory_type", "max_files_per_process", "wal_sync_method",
	}
)

// DefaultOrigins is the default of the parameter that OriginsSetting names.
const DefaultOrigins = 10

// OriginsSetting returns the parameter that limits the replication origins in a major version. Each subscription has one.
func OriginsSetting(major int) string {
	if major >= 18 {
		return "max_active_replication_origins"
	}
	return "max_replication_slots"
}

func subset(settings map[string]string, keep func(name string) bool) map[string]string {
	kept := map[string]string{}
	for name, value := range settings {
		if keep(name) {
			kept[name] = value
		}
	}
	return kept
}

// isOfLibrary reports whether a parameter preloads libraries, or belongs to one.
func isOfLibrary(name string) bool {
	return name == PreloadSetting || strings.Contains(name, ".")
}

// Configured returns the settings in the files that ramd writes, by lower-case name. It returns an error if they are
// malformed.
func Configured(files pg.ConfigFiles) (map[string]string, error) {
	entries, err := pg.ParseConf(files.Managed + "\n" + files.Auto)
	if err != nil {
		return nil, fmt.Errorf("read the configuration of PostgreSQL: %w", err)
	}
	return pg.EffectiveConf(entries), nil
}

// ForUpgrade returns the subset of a cluster's settings for the servers that pg_upgrade starts.
func ForUpgrade(settings map[string]string) map[string]string {
	return subset(settings, func(name string) bool {
		switch name {
		case pg.OutputPluginsSetting, "fsync":
			return true
		case "min_wal_size", "max_wal_size":
			return true // the defaults are too low for large segments
		}
		if _, isCapacity := capacities[name]; isCapacity {
			return true
		}
		return slices.Contains(recorded, name) || slices.Contains(ofHost, name) || isOfLibrary(name)
	})
}

// Recovery has the sources of the settings for a server that recovers a backup. The maps may be nil.
type Recovery struct {
	Major   int
	Control pg.ControlData // of the backup
	// BackedUp are the settings of the server from which the backup was taken. Only its limits and libraries are used,
	// because the other values may not work on this host. Own are the settings of this node.
	BackedUp, Own map[string]string
}

// Settings returns the settings with which the server starts first. It preloads no libraries.
func (r Recovery) Settings() map[string]string {
	set := subset(r.Own, func(name string) bool { return slices.Contains(ofHost, name) })
	maps.Copy(set, subset(r.Control.Settings, func(name string) bool { return slices.Contains(recorded, name) }))
	maps.DeleteFunc(set, func(_, value string) bool { return value == "" })
	if set["wal_level"] != "logical" {
		set["wal_level"] = "replica"
	}
	for name, least := range capacities {
		if _, exists := pg.LookupSetting(name, r.Major); exists {
			set[name] = strconv.FormatInt(max(least, number(r.BackedUp[name]), number(r.Own[name])), 10)
		}
	}
	return set
}

// number returns zero for an invalid value.
func number(value string) int64 {
	n, _ := strconv.ParseInt(value, 0, 64)
	return n
}

// Relieve raises a limit to at least leastRaised, and no longer once it has reached mostRaised.
const leastRaised, mostRaised = 256, 16384

var (
	noOrigin   = regexp.MustCompile(`could not find free replication state`)
	noPrepared = regexp.MustCompile(`maximum number of prepared transactions reached`)
	noLock     = regexp.MustCompile(`might need to increase "?(max_(?:pred_)?locks_per_transaction)`)
)

// Relieve changes settings so that a server which has exited with the given log can get further, and reports whether
// it has. The WAL may need more than the backup shows, because a parameter was raised after it.
func (r Recovery) Relieve(settings map[string]string, log string) bool {
	var name string
	switch lock := noLock.FindStringSubmatch(log); {
	case noOrigin.MatchString(log):
		name = OriginsSetting(r.Major)
	case noPrepared.MatchString(log):
		name = "max_prepared_transactions"
	case lock != nil:
		name = lock[1]
	}
	if name == "" || number(settings[name]) >= mostRaised {
		return false
	}
	settings[name] = strconv.FormatInt(max(leastRaised, 4*number(settings[name])), 10)
	return true
}
