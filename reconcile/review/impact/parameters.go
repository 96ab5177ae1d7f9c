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
func tightens(c change[parameters], name string, unlimited float64) bool {
	was := c.was.number(name, unlimited)
	is := c.is.number(name, unlimited)
	return is != unlimited && (was == unlimited || is < was)
}

// serverParameters pairs the parameters of each server that is in both specs.
func serverParameters(before, after *spec.Cluster) (pairs []pair[parameters]) {
	for _, n := range nodeRules.pairs(before, after) {
		if !n.removed && n.was.HasData() {
			pairs = append(pairs, pair[parameters]{
				object: "postgres",
				was:    parametersOf(before, before.Postgres.Parameters, n.was.Parameters),
				is:     parametersOf(after, after.Postgres.Parameters, n.is.Parameters),
			})
		}
	}
	return pairs
}

const (
	serverPaths  = "postgres.parameters node.parameters"
	sessionPaths = serverPaths + " role.parameters database.parameters database.role_settings.parameters"
)

var serverParameterRules = table[parameters]{
	pairs: serverParameters,
	rules: []rule[parameters]{
		{paths: serverPaths, impact: spec.ImpactInterrupt, when: "a parameter needs a restart"},
		{
			paths: serverPaths, impact: spec.ImpactLockout, when: "TLS settings change", atLogin: true,
			effect: func(c change[parameters]) string {
				differs := func(name string) bool { return strings.HasPrefix(name, "ssl_") && c.was.get(name) != c.is.get(name) }
				names := slices.AppendSeq(slices.Collect(maps.Keys(c.was.values)), maps.Keys(c.is.values))
				usesTLS := offersTLS(c.before) && offersTLS(c.after)
				return textIf(usesTLS && slices.ContainsFunc(names, differs), otherTLS)
			},
		},
		{
			paths: serverPaths, impact: spec.ImpactLockout, when: "an address or socket is removed", atLogin: true,
			effect: func(c change[parameters]) string {
				loses := func(name string) bool {
					remaining := pg.SplitList(c.is.get(name))
					return len(missing(pg.SplitList(c.was.get(name)), remaining)) > 0 && !slices.Contains(remaining, "*")
				}
				return textIf(loses("listen_addresses") || loses("unix_socket_directories"),
					"can lock out clients that use an address or socket on which PostgreSQL stops listening")
			},
		},
		{
			paths: serverPaths, impact: spec.ImpactLockout, when: "fewer connections are allowed", atLogin: true,
			effect: func(c change[parameters]) string {
				available := func(p parameters) float64 { // the defaults are PostgreSQL's
					reserved := p.number("superuser_reserved_connections", 3) + p.number("reserved_connections", 0)
					return p.number("max_connections", 100) - reserved
				}
				return textIf(available(c.is) < available(c.was), "can lock out clients, because it allows fewer connections")
			},
		},
		{
			paths: serverPaths, impact: spec.ImpactWeaken, when: "archive_command is disabled",
			effect: func(c change[parameters]) string {
				archives := func(of *spec.Cluster, p parameters) bool {
					// With an archive block, ramd turns archiving on and runs the command itself.
					runs := of.Archive != nil || cmp.Or(p.get("archive_mode"), "off") != "off"
					return runs && p.get("archive_command")+p.get("archive_library") != ""
				}
				return textIf(archives(c.before, c.was) && !archives(c.after, c.is), "stops passing WAL to archive_command")
			},
		},
		{
			paths: serverPaths, impact: spec.ImpactDestroy, when: "track_commit_timestamp is turned off",
			effect: func(c change[parameters]) string {
				const name = "track_commit_timestamp"
				return textIf(c.was.get(name) == "on" && c.is.get(name) != "on",
					"deletes all commit timestamps, because it turns %s off", name)
			},
		},
		{
			paths: serverPaths, impact: spec.ImpactDestroy, when: "a limit for declared slots is lowered",
			effect: func(c change[parameters]) string {
				lowered := tightens(c, "max_slot_wal_keep_size", -1) || tightens(c, "idle_replication_slot_timeout", 0)
				return textIf(lowered && len(c.before.Slots) > 0,
					"invalidates a slot that exceeds its new limit, whose consumer then loses its position")
			},
		},
	},
}

// sessionParameters pairs the parameters of the servers, and those of the roles and databases that are in both specs.
func sessionParameters(before, after *spec.Cluster) []pair[parameters] {
	pairs := serverParameters(before, after)
	// defaults are the lists whose values the object overrides, from the lowest precedence to the highest.
	add := func(object string, removed bool, was, is map[string]string, defaults ...map[string]string) {
		p := pair[parameters]{object, parametersOf(before, was), parametersOf(after, is), removed}
		// The removal of an override exposes the value below it.
		for name, value := range parametersOf(after, defaults...).values {
			if p.was.values[name] != "" && p.is.values[name] == "" {
				p.is.values[name] = value
			}
		}
		pairs = append(pairs, p)
	}
	server := after.Postgres.Parameters
	for _, r := range roles(before, after) {
		add(r.object, r.removed, r.was.Parameters, r.is.Parameters, server)
		// A role's setting also overrides that of each database.
		for _, db := range after.Databases {
			add(r.object, r.removed, r.was.Parameters, r.is.Parameters, server, db.Parameters)
		}
	}
	for _, db := range databases(before, after) {
		add(db.object, db.removed, db.was.Parameters, db.is.Parameters, server)
		earlier := map[string]map[string]string{}
		for _, s := range db.was.RoleSettings {
			earlier[s.Name] = s.Parameters
		}
		for _, s := range db.is.RoleSettings {
			// A new role has no sessions yet.
			if slices.ContainsFunc(before.Roles, func(r spec.Role) bool { return r.Name == s.Name }) || earlier[s.Name] != nil {
				add("role_settings "+db.is.Name+"."+s.Name, false, earlier[s.Name], s.Parameters, server, db.is.Parameters)
			}
		}
	}
	return pairs
}

// timeouts end a statement or a session.
//
// See https://www.postgresql.org/docs/current/runtime-config-client.html.
var timeouts = []string{
	"statement_timeout", "transaction_timeout", "lock_timeout", "idle_in_transaction_session_timeout", "idle_session_timeout",
}

var sessionParameterRules = table[parameters]{
	pairs: sessionParameters,
	rules: []rule[parameters]{
		{
			paths: sessionPaths, impact: spec.ImpactInterrupt, when: "a timeout is set or lowered",
			effect: func(c change[parameters]) string {
				lowered := slices.DeleteFunc(slices.Clone(timeouts), func(name string) bool { return !tightens(c, name, 0) })
				return listIf(lowered, "interrupts the clients of %s that exceed the new %s", c.object)
			},
		},
		{
			paths: sessionPaths, impact: spec.ImpactLockout, when: "transactions become read-only",
			effect: func(c change[parameters]) string {
				const name = "default_transaction_read_only"
				return textIf(c.was.get(name) != "on" && c.is.get(name) == "on",
					"makes the transactions of the clients of %s read-only", c.object)
			},
		},
		{
			// Every login fails if such a library is missing, or is in the wrong directory.
			paths: sessionPaths, impact: spec.ImpactLockout, when: "a library is loaded at each login",
			effect: func(c change[parameters]) string {
				gains := func(name string) bool {
					return len(missing(pg.SplitList(c.is.get(name)), pg.SplitList(c.was.get(name)))) > 0
				}
				return textIf(gains("session_preload_libraries") || gains("local_preload_libraries"),
					"can lock out the clients of %s, whose logins fail if a new library cannot be loaded", c.object)
			},
		},
		{
			paths: sessionPaths, impact: spec.ImpactLockout, when: "sessions begin with another role",
			effect: func(c change[parameters]) string {
				return textIf(c.was.get("role") != c.is.get("role"),
					"gives the clients of %s the privileges of another role", c.object)
			},
		},
		{
			// See https://www.postgresql.org/docs/current/hot-standby.html#HOT-STANDBY-CAVEATS.
			paths: sessionPaths, impact: spec.ImpactLockout, when: "transactions become serializable",
			effect: func(c change[parameters]) string {
				const name = "default_transaction_isolation"
				return textIf(c.was.get(name) != "serializable" && c.is.get(name) == "serializable",
					"makes the transactions of the clients of %s serializable, which standbys reject", c.object)
			},
		},
		{
			paths: sessionPaths, impact: spec.ImpactLockout, when: "search_path loses a schema",
			effect: func(c change[parameters]) string {
				schemas := func(p parameters) []string { return pg.SplitList(cmp.Or(p.get("search_path"), `"$user", public`)) }
				// A schema with the name of the role is rare, and most explicit paths omit it.
				lost := missing(schemas(c.was), append(schemas(c.is), "$user"))
				return textIf(len(lost) > 0, "takes a schema out of the search_path of the clients of %s", c.object)
			},
		},
		{
			paths: sessionPaths, impact: spec.ImpactWeaken, when: "synchronous_commit is lowered",
			effect: func(c change[parameters]) string {
				durability := func(p parameters) int {
					weaker := []string{"remote_write", "local", "off"}
					// The safe values, and an unset parameter, are not in the list, and so rank highest.
					return -slices.Index(weaker, p.get("synchronous_commit"))
				}
				return textIf(durability(c.is) < durability(c.was),
					"lowers synchronous_commit for the clients of %s, so their commits can be lost", c.object)
			},
		},
	},
}
