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
func tightens(c Change[parameters], name string, unlimited float64) bool {
	was := c.Was.number(name, unlimited)
	is := c.Is.number(name, unlimited)
	return is != unlimited && (was == unlimited || is < was)
}

// serverParameters pairs the parameters of each server that is in both specs.
func serverParameters(before, after *spec.Cluster) (pairs []Pair[parameters]) {
	for _, n := range nodeRules.Pairs(before, after) {
		if !n.Removed && n.Was.HasData() {
			pairs = append(pairs, Pair[parameters]{
				Object: "postgres",
				Was:    parametersOf(before, before.Postgres.Parameters, n.Was.Parameters),
				Is:     parametersOf(after, after.Postgres.Parameters, n.Is.Parameters),
			})
		}
	}
	return pairs
}

const (
	serverPaths  = "postgres.parameters node.parameters"
	sessionPaths = serverPaths + " role.parameters database.parameters database.role_settings.parameters"
)

var serverParameterRules = Table[parameters]{
	Pairs: serverParameters,
	Rules: []Rule[parameters]{
		{Paths: serverPaths, Impact: spec.ImpactInterrupt, When: "a parameter needs a restart"},
		{
			Paths: serverPaths, Impact: spec.ImpactLockout, When: "TLS settings change", AtLogin: true,
			Effect: func(c Change[parameters]) string {
				differs := func(name string) bool { return strings.HasPrefix(name, "ssl_") && c.Was.get(name) != c.Is.get(name) }
				names := slices.AppendSeq(slices.Collect(maps.Keys(c.Was.values)), maps.Keys(c.Is.values))
				usesTLS := offersTLS(c.Before) && offersTLS(c.After)
				return TextIf(usesTLS && slices.ContainsFunc(names, differs), otherTLS)
			},
		},
		{
			Paths: serverPaths, Impact: spec.ImpactLockout, When: "an address or socket is removed", AtLogin: true,
			Effect: func(c Change[parameters]) string {
				loses := func(name string) bool {
					remaining := pg.SplitList(c.Is.get(name))
					return len(missing(pg.SplitList(c.Was.get(name)), remaining)) > 0 && !slices.Contains(remaining, "*")
				}
				return TextIf(loses("listen_addresses") || loses("unix_socket_directories"),
					"can lock out clients that use an address or socket on which PostgreSQL stops listening")
			},
		},
		{
			Paths: serverPaths, Impact: spec.ImpactLockout, When: "fewer connections are allowed", AtLogin: true,
			Effect: func(c Change[parameters]) string {
				available := func(p parameters) float64 { // the defaults are PostgreSQL's
					reserved := p.number("superuser_reserved_connections", 3) + p.number("reserved_connections", 0)
					return p.number("max_connections", 100) - reserved
				}
				return TextIf(available(c.Is) < available(c.Was), "can lock out clients, because it allows fewer connections")
			},
		},
		{
			Paths: serverPaths, Impact: spec.ImpactWeaken, When: "archive_command is disabled",
			Effect: func(c Change[parameters]) string {
				archives := func(of *spec.Cluster, p parameters) bool {
					// With an archive block, ramd turns archiving on and runs the command itself.
					runs := of.Archive != nil || cmp.Or(p.get("archive_mode"), "off") != "off"
					return runs && p.get("archive_command")+p.get("archive_library") != ""
				}
				return TextIf(archives(c.Before, c.Was) && !archives(c.After, c.Is), "stops passing WAL to archive_command")
			},
		},
		{
			Paths: serverPaths, Impact: spec.ImpactDestroy, When: "track_commit_timestamp is turned off",
			Effect: func(c Change[parameters]) string {
				const name = "track_commit_timestamp"
				return TextIf(c.Was.get(name) == "on" && c.Is.get(name) != "on",
					"deletes all commit timestamps, because it turns %s off", name)
			},
		},
		{
			Paths: serverPaths, Impact: spec.ImpactDestroy, When: "a limit for declared slots is lowered",
			Effect: func(c Change[parameters]) string {
				lowered := tightens(c, "max_slot_wal_keep_size", -1) || tightens(c, "idle_replication_slot_timeout", 0)
				return TextIf(lowered && len(c.Before.Slots) > 0,
					"invalidates a slot that exceeds its new limit, whose consumer then loses its position")
			},
		},
	},
}

// sessionParameters pairs the parameters of the servers, and those of the roles and databases that are in both specs.
func sessionParameters(before, after *spec.Cluster) []Pair[parameters] {
	pairs := serverParameters(before, after)
	// add pairs the values that result for the parameters that an object overrides in either spec. Where it does not, the
	// session of role in database inherits the value. Either name may be empty.
	add := func(object string, removed bool, was, is map[string]string, role, database string) {
		p := Pair[parameters]{object, parametersOf(before, was), parametersOf(after, is), removed}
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

var sessionParameterRules = Table[parameters]{
	Pairs: sessionParameters,
	Rules: []Rule[parameters]{
		{
			Paths: sessionPaths, Impact: spec.ImpactInterrupt, When: "a timeout is set or lowered",
			Effect: func(c Change[parameters]) string {
				lowered := slices.DeleteFunc(slices.Clone(timeouts), func(name string) bool { return !tightens(c, name, 0) })
				return listIf(lowered, "interrupts the clients of %s that exceed the new %s", c.Object)
			},
		},
		{
			Paths: sessionPaths, Impact: spec.ImpactLockout, When: "transactions become read-only",
			Effect: func(c Change[parameters]) string {
				const name = "default_transaction_read_only"
				return TextIf(c.Was.get(name) != "on" && c.Is.get(name) == "on",
					"makes the transactions of the clients of %s read-only", c.Object)
			},
		},
		{
			// Every login fails if such a library is missing, or is in the wrong directory.
			Paths: sessionPaths, Impact: spec.ImpactLockout, When: "a library is loaded at each login",
			Effect: func(c Change[parameters]) string {
				gains := func(name string) bool {
					return len(missing(pg.SplitList(c.Is.get(name)), pg.SplitList(c.Was.get(name)))) > 0
				}
				return TextIf(gains("session_preload_libraries") || gains("local_preload_libraries"),
					"can lock out the clients of %s, whose logins fail if a new library cannot be loaded", c.Object)
			},
		},
		{
			Paths: sessionPaths, Impact: spec.ImpactLockout, When: "sessions begin with another role",
			Effect: func(c Change[parameters]) string {
				return TextIf(c.Was.get("role") != c.Is.get("role"),
					"gives the clients of %s the privileges of another role", c.Object)
			},
		},
		{
			// See https://www.postgresql.org/docs/current/hot-standby.html#HOT-STANDBY-CAVEATS.
			Paths: sessionPaths, Impact: spec.ImpactLockout, When: "transactions become serializable",
			Effect: func(c Change[parameters]) string {
				const name = "default_transaction_isolation"
				return TextIf(c.Was.get(name) != "serializable" && c.Is.get(name) == "serializable",
					"makes the transactions of the clients of %s serializable, which standbys reject", c.Object)
			},
		},
		{
			Paths: sessionPaths, Impact: spec.ImpactLockout, When: "search_path loses a schema",
			Effect: func(c Change[parameters]) string {
				schemas := func(p parameters) []string { return pg.SplitList(cmp.Or(p.get("search_path"), `"$user", public`)) }
				// A schema with the name of the role is rare, and most explicit paths omit it.
				lost := missing(schemas(c.Was), append(schemas(c.Is), "$user"))
				return TextIf(len(lost) > 0, "takes a schema out of the search_path of the clients of %s", c.Object)
			},
		},
		{
			Paths: sessionPaths, Impact: spec.ImpactWeaken, When: "a check is turned off",
			Effect: func(c Change[parameters]) string {
				becomes := func(name, value string) bool { return c.Was.get(name) != value && c.Is.get(name) == value }
				var checks []string
				if becomes("session_replication_role", "replica") {
					checks = append(checks, "foreign keys", "triggers")
				}
				if becomes("lo_compat_privileges", "on") {
					checks = append(checks, "the privileges of large objects")
				}
				return listIf(checks, "lets the clients of %s bypass %s", c.Object)
			},
		},
		{
			Paths: sessionPaths, Impact: spec.ImpactWeaken, When: "synchronous_commit is lowered",
			Effect: func(c Change[parameters]) string {
				durability := func(p parameters) int {
					weaker := []string{"remote_write", "local", "off"}
					// The safe values, and an unset parameter, are not in the list, and so rank highest.
					return -slices.Index(weaker, p.get("synchronous_commit"))
				}
				return TextIf(durability(c.Is) < durability(c.Was),
					"lowers synchronous_commit for the clients of %s, so their commits can be lost", c.Object)
			},
		},
	},
}
