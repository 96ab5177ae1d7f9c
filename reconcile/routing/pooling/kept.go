package pooling

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// trackedParameters are those that PgBouncer stores for each client when it connects, and sets on every server
// connection that the client uses. The first five are tracked by all versions, and the others by later ones.
//
// See track_extra_parameters in https://www.pgbouncer.org/config.html.
var trackedParameters = []string{
	"application_name", "client_encoding", "datestyle", "standard_conforming_strings", "timezone",
	"default_transaction_read_only", "intervalstyle", "search_path",
}

// KeptValues returns warnings that name what connected clients keep until they reconnect, if the spec changes from
// before to after. isNew reports whether the role or database with a path is yet to be created, and so has no clients.
func KeptValues(before, after *spec.Cluster, isNew func(path string) bool) (warnings []string) {
	pooler := ownPooler(before)
	warn := func(object string, all, pooledOnly []string) {
		var parts []string
		if len(all) > 0 {
			clients := "connected clients"
			if pooler != nil && pooler.Mode == spec.PoolTransactions {
				clients = "directly connected clients" // the others get a new server connection
			}
			parts = append(parts, fmt.Sprintf("%s keep their %s until they reconnect", clients, strings.Join(all, ", ")))
		}
		if pooler != nil && pooler.Mode == spec.PoolTransactions && len(pooledOnly) > 0 {
			parts = append(parts, fmt.Sprintf("connected clients of the poolers may keep their %s until they reconnect",
				strings.Join(pooledOnly, ", ")))
		}
		if len(parts) > 0 {
			warnings = append(warnings, object+": "+strings.Join(parts, "; "))
		}
	}

	// A reload changes most parameters of the server in its sessions too.
	changed := changedServerParameters(before, after)
	tracked := only(changed, isTracked)
	if after.Postgres.Version != before.Postgres.Version {
		tracked = append(tracked, "server_version")
	}
	warn("postgres", only(changed, func(name string) bool { return isReadAtLogin(name, before.Postgres.Version) }), tracked)

	earlier := map[string]map[string]string{}
	for _, block := range sessionBlocks(before) {
		earlier[block.object] = block.parameters
	}
	for _, block := range sessionBlocks(after) {
		if !slices.ContainsFunc(block.paths, isNew) {
			changed := changedParameters(earlier[block.object], block.parameters)
			warn(block.object, changed, only(changed, isTracked))
		}
	}
	return warnings
}

func isTracked(name string) bool { return slices.Contains(trackedParameters, name) }

// isReadAtLogin reports whether a reload applies a parameter only to later sessions.
func isReadAtLogin(name string, major int) bool {
	setting, _ := pg.LookupSetting(name, major)
	isForBackends := setting.Context == pg.ContextBackend || setting.Context == pg.ContextSuperuserBackend
	return isForBackends || name == "session_preload_libraries" || name == "local_preload_libraries"
}

func only(names []string, keep func(string) bool) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !keep(name) })
}

// sessionBlock is a block whose parameters are stored in pg_db_role_setting.
type sessionBlock struct {
	object string
	// paths are those of its role and its database.
	paths      []string
	parameters map[string]string
}

func sessionBlocks(c *spec.Cluster) (blocks []sessionBlock) {
	for _, r := range c.Roles {
		if r.Ensure != spec.Absent {
			blocks = append(blocks, sessionBlock{"role " + r.Name, []string{spec.RolePath(r.Name)}, r.Parameters})
		}
	}
	for _, db := range c.Databases {
		if db.Ensure == spec.Absent {
			continue
		}
		blocks = append(blocks, sessionBlock{"database " + db.Name, []string{spec.DatabasePath(db.Name)}, db.Parameters})
		for _, s := range db.RoleSettings {
			paths := []string{spec.DatabasePath(db.Name), spec.RolePath(s.Name)}
			blocks = append(blocks, sessionBlock{"role_settings " + db.Name + "." + s.Name, paths, s.Parameters})
		}
	}
	return blocks
}

// changedServerParameters is changedParameters for all servers that are in both specs.
func changedServerParameters(before, after *spec.Cluster) (names []string) {
	for _, is := range after.Nodes {
		if was, existed := before.Node(is.Name); existed && is.HasData() {
			names = append(names, changedParameters(
				lowerCased(before.Postgres.Parameters, was.Parameters), lowerCased(after.Postgres.Parameters, is.Parameters))...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// changedParameters returns the sorted, lower-case names of the parameters that are added, changed or removed.
func changedParameters(was, is map[string]string) (names []string) {
	was = lowerCased(was)
	is = lowerCased(is)
	for _, name := range slices.Sorted(maps.Keys(lowerCased(was, is))) {
		old, wasSet := was[name]
		value, isSet := is[name]
		if old != value || wasSet != isSet {
			names = append(names, name)
		}
	}
	return names
}

// lowerCased merges lists of parameters, of which later ones take precedence.
func lowerCased(lists ...map[string]string) map[string]string {
	merged := map[string]string{}
	for _, list := range lists {
		for name, value := range list {
			merged[strings.ToLower(name)] = value
		}
	}
	return merged
}
