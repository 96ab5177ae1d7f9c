package spec

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/ramhq/ram/pg"
)

// unsafeValue describes values of a parameter with which the cluster could lose or damage data.
type unsafeValue struct {
	parameter string
	values    []string              // the rejected values, as SHOW prints them
	only      func(c *Cluster) bool // the specs to which the rule applies; nil means all
	reason    string
	hint      string // how to fix it
}

var unsafeValues = []unsafeValue{
	{
		"fsync",
		[]string{"off"},
		nil,
		"a crash of the host could lose acknowledged writes and leave a corrupt standby to be promoted", "remove it",
	},
	{"full_page_writes", []string{"off"}, nil, "a crash of the host could leave torn pages, and pg_rewind needs it", "remove it"},
	{"data_sync_retry", []string{"on"}, nil, "after a failed flush PostgreSQL would continue although data is lost", "remove it"},
	{
		"zero_damaged_pages",
		[]string{"on"},
		nil, "damaged pages would be replaced by empty ones instead of reported",
		"remove it; set it in one session if you must salvage data",
	},
	{
		"ignore_checksum_failure",
		[]string{"on"},
		nil, "damaged pages would be read as if they were correct",
		"remove it; set it in one session if you must salvage data",
	},
	{"ignore_invalid_pages", []string{"on"}, nil, "recovery would continue although data is missing", "remove it"},
	{"wal_level", []string{"minimal"}, nil, "standbys need at least replica", `write "replica" or "logical"`},
	{"password_encryption", []string{"md5"}, nil, "the nodes authenticate each other with SCRAM", "remove it"},
	{
		"db_user_namespace",
		[]string{"on"},
		nil,
		"ramd and the standbys could not log in, because their roles would have other names", "remove it",
	},
	{
		"synchronous_commit",
		[]string{"off", "local", "remote_write"},
		func(c *Cluster) bool { return c.Replication.Mode == ModeQuorum && c.Replication.SyncStandbys > 0 },
		"in quorum mode a commit is acknowledged only when the standbys have flushed it",
		`write "on" or "remote_apply"; a session can still lower it for itself, and may then lose its writes`,
	},
}

// minimum is the lower bound of a parameter that depends on the number of replication slots.
type minimum struct {
	parameter string
	value     func(slots int) int // slots is the number of standbys and of slot blocks
	reason    string
}

var minimums = []minimum{
	// A clone uses a second connection for WAL, and one is left for the operator.
	{
		"max_wal_senders", func(slots int) int { return slots + 3 },
		"one for every standby and slot block, two for a node that is being cloned and one in reserve",
	},
	{
		"max_replication_slots", func(slots int) int { return slots + 1 },
		"one for every standby and slot block, and one for a node that is being cloned",
	},
}

// clusterWideParameters are the parameters that must be at least as high on a standby as on the primary. Since any node
// may be promoted, they must be equal on all nodes.
//
// See https://www.postgresql.org/docs/current/hot-standby.html.
var clusterWideParameters = []string{
	"max_connections", "max_worker_processes", "max_wal_senders",
	"max_prepared_transactions", "max_locks_per_transaction", "wal_level",
}

// SameOnAllNodes reports whether a parameter cannot be set per node. The name must be in lower case.
func SameOnAllNodes(name string) bool { return slices.Contains(clusterWideParameters, name) }

// UnsafeReason returns how a value of a parameter could lose or damage data in this cluster, or an empty string. The
// name is in lower case; the value may have any spelling that PostgreSQL accepts.
func (c *Cluster) UnsafeReason(name, value string) string {
	setting, known := pg.LookupSetting(name, c.Postgres.Version)
	for _, rule := range unsafeValues {
		if known && rule.matches(c, name, setting.Normalize(value)) {
			return rule.reason
		}
	}
	return ""
}

// matches reports whether the rule forbids a value, given as SHOW prints it.
func (rule unsafeValue) matches(c *Cluster, name, value string) bool {
	applies := rule.parameter == name && (rule.only == nil || rule.only(c))
	return applies && slices.Contains(rule.values, value)
}

// validateSafety reports a value that unsafeValues forbids, or that is below one of the minimums. PostgreSQL must
// accept the value, which is given as SHOW prints it. name is in lower case.
func (c *Cluster) validateSafety(p *problems, at, name, value string) {
	for _, rule := range unsafeValues {
		if rule.matches(c, name, value) {
			p.errorf(at, rule.hint, "%s = %s is not allowed: %s", name, value, rule.reason)
		}
	}
	for _, rule := range minimums {
		if rule.parameter != name {
			continue
		}
		required := rule.value(c.Standbys() + len(c.Slots))
		if n, err := strconv.Atoi(value); err == nil && n < required {
			p.errorf(at, fmt.Sprintf("write %d or more, or leave it out", required),
				"%s = %d is too small for this cluster, which needs %s", name, n, rule.reason)
		}
	}
}
