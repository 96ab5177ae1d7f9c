package spec

import (
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
)

// Managed describes a parameter of postgresql.conf that ramd sets itself, so that a spec cannot change it.
type Managed struct {
	Reason string // why ramd sets it
	Hint   string // the alternative for the operator
}

// managedParameters are the parameters that ramd sets, by lower-case name. A trailing * matches any suffix.
var managedParameters = map[string]Managed{
	"port":         {"ramd sets it to the node's ports.postgres", "write ports { postgres = ... } in the node's block"},
	"cluster_name": {"it is the name of the cluster", "remove it"},

	"data_directory":    {"ramd sets it to the node's data_dir", "write data_dir in the node's block"},
	"config_file":       {"ramd keeps the configuration in the data directory", "remove it"},
	"hba_file":          {"ramd writes pg_hba.conf in the data directory", "list lines in hba = [...]"},
	"ident_file":        {"ramd keeps pg_ident.conf in the data directory", "remove it"},
	"external_pid_file": {"ramd finds the postmaster without it", "remove it"},

	"primary_conninfo":          {"ramd changes it whenever the primary changes", "remove it"},
	"primary_slot_name":         {"ramd creates a replication slot for every standby", "remove it"},
	"synchronous_standby_names": {"a failover relies on it, so ramd keeps it up to date", "write sync_standbys in the replication block"},
	"hot_standby":               {"ramd needs to connect to standbys, so it is always on", "remove it"},
	"wal_log_hints":             {"pg_rewind needs it, so it is always on", "remove it"},
	"promote_trigger_file":      {"ramd decides when a standby is promoted", "use ramctrl switchover or ramctrl failover"},

	"sync_replication_slots":     {"ramd copies the logical slots to the standbys itself", "remove it"},
	"synchronized_standby_slots": {"ramd sets it to the standbys for which commits wait", "remove it"},

	"restore_command": {
		"ramd sets it according to the archive block; without one, standbys get all WAL from the primary",
		"write an archive block",
	},
	"archive_cleanup_command": {"WAL in the repository is kept as long as a backup needs it", "write keep { } in a backup block"},
	"recovery_end_command":    {"a promotion must not wait for a command", "remove it"},
	"recovery_target*":        {"standbys replay all WAL", "to restore a backup, write bootstrap { restore { target_time = ... } }"},

	"ram.*": {"names that begin with ram. are reserved for ramd", "choose another name"},

	"include":           managedInclude,
	"include_dir":       managedInclude,
	"include_if_exists": managedInclude,
}

var managedInclude = Managed{
	"ramd owns all configuration files, so that the plan shows every setting",
	"write the parameters in the spec; file() and several spec files can share them",
}

// archiveParameters configure WAL archiving. ramd manages them if the spec has an archive block. The spec's
// archive_command is then a Destination, and is not passed to PostgreSQL.
var archiveParameters = []string{"archive_mode", "archive_command", "archive_library"}

// ManagedParameter reports whether ramd manages a parameter, in which case the spec must not change it. The name is
// case-insensitive. With an archive block, archive_command is reported too, although a spec may set it; see
// archiveParameters.
func (c *Cluster) ManagedParameter(name string) (Managed, bool) {
	lower := strings.ToLower(name)
	if c.Archive != nil && slices.Contains(archiveParameters, lower) {
		return Managed{"ramd sets it according to the archive block", "remove it, or the archive block if another tool archives the WAL"}, true
	}
	if m, ok := managedParameters[lower]; ok {
		return m, true
	}
	for _, prefix := range []string{"recovery_target", "ram."} {
		if strings.HasPrefix(lower, prefix) {
			return managedParameters[prefix+"*"], true
		}
	}
	return Managed{}, false
}

// repeatsManaged reports whether value equals the value that ramd sets for a managed parameter on each of the nodes.
// Settings copied from other tools often repeat such a value. The parameter is then accepted and has no effect.
func (c *Cluster) repeatsManaged(name, value string, nodes []Node) bool {
	equals := func(own string) bool {
		setting, known := pg.LookupSetting(name, c.Postgres.Version)
		return known && setting.Check(value) == nil && setting.Equal(value, own)
	}
	switch strings.ToLower(name) {
	case "hot_standby", "wal_log_hints":
		return equals("on")
	case "sync_replication_slots":
		return equals("off")
	case "archive_mode":
		// ramd sets "always". ForwardsToCommand reports whether the spec has an archive_command beside its archive
		// block.
		return equals("always") || equals("on") && c.ForwardsToCommand() // an imported spec keeps both parameters
	case "recovery_target_timeline":
		return equals("latest")
	case "cluster_name":
		return value == c.Name
	case "archive_cleanup_command", "archive_library", "external_pid_file", "promote_trigger_file", "recovery_end_command",
		"synchronized_standby_slots":
		return value == ""
	case "port":
		return !slices.ContainsFunc(nodes, func(n Node) bool { return n.HasData() && !equals(strconv.Itoa(n.Ports.Postgres)) })
	}
	return false
}
