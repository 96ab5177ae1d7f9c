package pooling

import (
	"fmt"
	"maps"
	"slices"
)

// Pool identifies the server connections that PgBouncer shares among the clients of one role and database.
type Pool struct {
	Database string `json:"database"`
	Role     string `json:"role"`
}

// Defaults is what a server gives a session when it begins. A pool keeps it for later clients in two ways: in its server
// connections, and in the parameters that its first connection has announced. A refresh discards both.
type Defaults struct {
	// Server identifies the server's version, whether it is a standby, and the configured values of the parameters that
	// a session can change.
	Server string
	// Settings identifies each row of pg_db_role_setting. An empty name stands for all databases or all roles.
	Settings map[Pool]string
	// Logins identifies the database and the role of each pool, which change if one is dropped and created again. The
	// value is empty if the role cannot connect to the database.
	Logins map[Pool]string
}

// Outdated returns the sorted databases with a pool that may have kept something of before that d lacks. The zero
// Defaults outdate every pool.
func (d Defaults) Outdated(before Defaults, pools []Pool) (databases []string) {
	for _, pool := range pools {
		settingDiffers := func(key Pool) bool { return d.Settings[key] != before.Settings[key] }
		applicable := []Pool{pool, {Database: pool.Database}, {Role: pool.Role}, {}}
		if d.Server != before.Server || slices.ContainsFunc(applicable, settingDiffers) || d.losesLogin(before, pool) {
			databases = append(databases, pool.Database)
		}
	}
	slices.Sort(databases)
	return slices.Compact(databases)
}

// losesLogin reports whether the server connections of a pool may be sessions that the server would no longer begin.
func (d Defaults) losesLogin(before Defaults, pool Pool) bool {
	is, checked := d.Logins[pool]
	was, known := before.Logins[pool]
	switch {
	case !checked:
		return false
	case !known: // the pool is new, and may have connected just before the change
		return is == ""
	}
	return was != "" && was != is
}

// Difference describes the first parameter that a pooler announces to a new client with another value than its server
// does. It returns an empty string if there is none. It omits the values, which may be sensitive.
func Difference(pool Pool, direct, pooled map[string]string) string {
	for _, name := range slices.Sorted(maps.Keys(direct)) {
		if value, announced := pooled[name]; announced && value != direct[name] {
			return fmt.Sprintf("new clients of database %s get another %s than on a direct connection", pool.Database, name)
		}
	}
	return ""
}
