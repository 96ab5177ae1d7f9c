package impact

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// parameters are the settings of a server, a role or a database.
type parameters struct {
	// values has lower-case names as keys.
	values map[string]string
	major  int
}

// parametersOf merges lists of parameters, of which later ones take precedence.
func parametersOf(c *spec.Cluster, lists ...map[string]string) parameters {
	p := parameters{values: map[string]string{}, major: c.Postgres.Version}
	for _, list := range lists {
		for name, value := range list {
			p.values[strings.ToLower(name)] = value
		}
	}
	return p
}

// get returns a value as SHOW prints it, or "" if it is not set.
func (p parameters) get(name string) string {
	setting, known := pg.LookupSetting(name, p.major)
	if !known || p.values[name] == "" {
		return p.values[name]
	}
	return setting.Normalize(p.values[name])
}

// number returns a value in the unit of its setting, or unset if it is not set.
func (p parameters) number(name string, unset float64) float64 {
	setting, _ := pg.LookupSetting(name, p.major)
	value, err := setting.Number(p.values[name])
	if err != nil {
		return unset
	}
	return value
}

// tightens reports whether a limit is set or lowered. unlimited is the value that disables it, and its default.
func tightens(p pair[parameters], name string, unlimited float64) bool {
	was := p.Was.number(name, unlimited)
	is := p.Is.number(name, unlimited)
	return is != unlimited && (was == unlimited || is < was)
}

// serverParameters pairs the parameters of each server that is in both specs.
func serverParameters(before, after *spec.Cluster) (pairs []pair[parameters]) {
	for _, n := range dataNodes(before, after) {
		pairs = append(pairs, pair[parameters]{
			Object: "postgres",
			Was:    parametersOf(before, before.Postgres.Parameters, n.Was.Parameters),
			Is:     parametersOf(after, after.Postgres.Parameters, n.Is.Parameters),
		})
	}
	return pairs
}

func (c *comparison) serverParameters() {
	for _, p := range serverParameters(c.before, c.after) {
		changesTLS := func(name string) bool { return strings.HasPrefix(name, "ssl_") && p.Was.get(name) != p.Is.get(name) }
		names := slices.AppendSeq(slices.Collect(maps.Keys(p.Was.values)), maps.Keys(p.Is.values))
		if c.keepsTLS() && slices.ContainsFunc(names, changesTLS) {
			c.add(atLogin, p.Object, otherTLS)
		}
		loses := func(name string) bool {
			remaining := pg.SplitList(p.Is.get(name))
			return len(missing(pg.SplitList(p.Was.get(name)), remaining)) > 0 && !slices.Contains(remaining, "*")
		}
		if loses("listen_addresses") || loses("unix_socket_directories") {
			c.add(atLogin, p.Object, "can lock out clients that use an address or socket on which PostgreSQL stops listening")
		}
		if p.Is.connections() < p.Was.connections() {
			c.add(atLogin, p.Object, "can lock out clients, because it allows fewer connections")
		}
		const timestamps = "track_commit_timestamp"
		if p.Was.get(timestamps) == "on" && p.Is.get(timestamps) != "on" {
			c.add(destroys, p.Object, "deletes all commit timestamps, because it turns %s off", timestamps)
		}
		limitsSlots := tightens(p, "max_slot_wal_keep_size", -1) || tightens(p, "idle_replication_slot_timeout", 0)
		if limitsSlots && len(c.before.Slots) > 0 {
			c.add(destroys, p.Object, "invalidates a slot that exceeds its new limit, whose consumer then loses its position")
		}
	}
}

// connections returns the number that ordinary roles can use. The defaults are PostgreSQL's.
func (p parameters) connections() float64 {
	reserved := p.number("superuser_reserved_connections", 3) + p.number("reserved_connections", 0)
	return p.number("max_connections", 100) - reserved
}

// sessionParameters pairs the parameters of the servers, and those of the roles and databases that are in both specs.
func sessionParameters(before, after *spec.Cluster) []pair[parameters] {
	pairs := serverParameters(before, after)
	// add pairs the values that result for the parameters that an object overrides in either spec. Where it does not, the
	// session of role in database inherits the value. Either name may be empty.
	add := func(object string, removed bool, was, is map[string]string, role, database string) {
		p := pair[parameters]{object, parametersOf(before, was), parametersOf(after, is), removed}
		inheritedBefore := inheritedParameters(before, role, database)
		inheritedAfter := inheritedParameters(after, role, database)
		for name := range parametersOf(after, was, is).values {
			p.Was.values[name] = cmp.Or(p.Was.values[name], inheritedBefore.values[name])
			p.Is.values[name] = cmp.Or(p.Is.values[name], inheritedAfter.values[name])
		}
		pairs = append(pairs, p)
	}
	for _, r := range roles(before, after) {
		add(r.Object, r.Removed, r.Was.Parameters, r.Is.Parameters, "", "")
		// A role's setting also overrides that of each database.
		for _, db := range after.Databases {
			add(r.Object, r.Removed, r.Was.Parameters, r.Is.Parameters, "", db.Name)
		}
	}
	for _, db := range databases(before, after) {
		add(db.Object, db.Removed, db.Was.Parameters, db.Is.Parameters, "", "")
		earlier := map[string]map[string]string{}
		for _, s := range db.Was.RoleSettings {
			earlier[s.Name] = s.Parameters
		}
		for _, s := range db.Is.RoleSettings {
			// A new role has no sessions yet.
			if slices.ContainsFunc(before.Roles, func(r spec.Role) bool { return r.Name == s.Name }) || earlier[s.Name] != nil {
				add("role_settings "+db.Is.Name+"."+s.Name, false, earlier[s.Name], s.Parameters, s.Name, db.Is.Name)
			}
		}
	}
	return pairs
}

// inheritedParameters merges the parameters of the servers, a database and a role, in the order of their precedence. A
// name that the spec does not declare adds nothing.
//
// See https://www.postgresql.org/docs/current/sql-alterrole.html.
func inheritedParameters(c *spec.Cluster, role, database string) parameters {
	lists := []map[string]string{c.Postgres.Parameters}
	if i := slices.IndexFunc(c.Databases, func(db spec.Database) bool { return db.Name == database }); i >= 0 {
		lists = append(lists, c.Databases[i].Parameters)
	}
	if i := slices.IndexFunc(c.Roles, func(r spec.Role) bool { return r.Name == role }); i >= 0 {
		lists = append(lists, c.Roles[i].Parameters)
	}
	return parametersOf(c, lists...)
}

// timeouts end a statement or a session.
//
// See https://www.postgresql.org/docs/current/runtime-config-client.html.
var timeouts = []string{
	"statement_timeout", "transaction_timeout", "lock_timeout", "idle_in_transaction_session_timeout", "idle_session_timeout",
}

func (c *comparison) sessionParameters() {
	for _, p := range sessionParameters(c.before, c.after) {
		if p.Removed {
			continue
		}
		lowered := slices.DeleteFunc(slices.Clone(timeouts), func(name string) bool { return !tightens(p, name, 0) })
		c.addList(interrupts, p.Object, "interrupts the clients of "+p.Object+" that exceed the new", lowered)
		const readOnly = "default_transaction_read_only"
		if p.Was.get(readOnly) != "on" && p.Is.get(readOnly) == "on" {
			c.add(locksOut, p.Object, "makes the transactions of the clients of %s read-only", p.Object)
		}
		schemas := func(p parameters) []string { return pg.SplitList(cmp.Or(p.get("search_path"), `"$user", public`)) }
		// A schema with the name of the role is rare, and most explicit paths omit it.
		if lost := missing(schemas(p.Was), append(schemas(p.Is), "$user")); len(lost) > 0 {
			c.add(locksOut, p.Object, "takes a schema out of the search_path of the clients of %s", p.Object)
		}
	}
}
