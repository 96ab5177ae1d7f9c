package routine

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/spec"
)

// judgeEffectiveValues adds an exception for each effective value that moves further than its rule permits.
func (r *review) judgeEffectiveValues(working *spec.Cluster) {
	reasons := largeChanges(r.before, r.after)
	if working != nil {
		// The correction of a failed revision may return to the values that the servers had until then.
		sinceWorking := largeChanges(working, r.after)
		reasons = slices.DeleteFunc(reasons, func(reason string) bool { return !slices.Contains(sinceWorking, reason) })
	}
	for _, reason := range reasons {
		r.except("%s", reason)
	}
}

// largeChanges returns the reasons for judgeEffectiveValues, possibly with duplicates. It covers only the nodes, roles and
// databases of both specs, because no workload depends on a new one yet.
func largeChanges(before, after *spec.Cluster) (reasons []string) {
	roles, databases, rolesInDatabases := sessionLevels(before, after)
	for _, is := range after.Nodes {
		was, existed := before.Node(is.Name)
		if !existed || !is.HasData() {
			continue
		}
		reasons = append(reasons, reducedResources(before, after, was, is)...)
		s := session{before: before, after: after, derived: before.DerivedParameters(was)}
		s.server = level{"", pgconf.SettingsFor(before, was), pgconf.SettingsFor(after, is)}
		server := []level{
			levelOf("node."+is.Name, was.Parameters, is.Parameters),
			levelOf("postgres", before.Postgres.Parameters, after.Postgres.Parameters),
		}
		for _, name := range slices.Sorted(maps.Keys(tuning)) {
			for _, levels := range combinations(name, roles, databases, rolesInDatabases) {
				s.levels = append(levels, server...)
				if reason := s.judge(name); reason != "" {
					reasons = append(reasons, reason)
				}
			}
		}
	}
	return reasons
}

// reducedResources returns a reason for each resource of a node that is more than halved, or no longer stated. The plan
// warns of values that exceed those of a host.
func reducedResources(before, after *spec.Cluster, was, is spec.Node) (reasons []string) {
	reduced := func(name string, isOfNode bool) {
		block := "postgres"
		if isOfNode {
			block = "node." + is.Name
		}
		reasons = append(reasons, fmt.Sprintf("lowers %s.resources.%s to less than half", block, name))
	}
	old, next := before.ResourcesOf(was), after.ResourcesOf(is)
	if 2*next.Memory < old.Memory {
		reduced("memory", was.Resources.Memory != is.Resources.Memory)
	}
	if 2*next.CPUs < old.CPUs {
		reduced("cpus", was.Resources.CPUs != is.Resources.CPUs)
	}
	return reasons
}

// A level has the parameters of one block in both specs, by lower-case name.
type level struct {
	block   string
	was, is map[string]string
}

func levelOf(block string, was, is map[string]string) level {
	return level{block, inLowerCase(was), inLowerCase(is)}
}

// sets reports whether the block has a parameter in either spec.
func (l level) sets(name string) bool { return l.was[name] != "" || l.is[name] != "" }

// roleInDatabase identifies a role_settings block by the blocks of the other two levels.
type roleInDatabase struct{ role, database string }

// sessionLevels returns the levels that override those of the servers.
func sessionLevels(before, after *spec.Cluster) (roles, databases []level, both map[roleInDatabase]level) {
	oldRoles, newRoles := byName(before.Roles), byName(after.Roles)
	for _, is := range after.Roles {
		if was, existed := oldRoles[is.Name]; existed {
			roles = append(roles, levelOf(spec.RolePath(is.Name), was.Parameters, is.Parameters))
		}
	}
	both = map[roleInDatabase]level{}
	oldDatabases := byName(before.Databases)
	for _, is := range after.Databases {
		was, existed := oldDatabases[is.Name]
		if !existed {
			continue
		}
		database := spec.DatabasePath(is.Name)
		databases = append(databases, levelOf(database, was.Parameters, is.Parameters))
		oldSettings := byName(was.RoleSettings)
		for _, s := range is.RoleSettings {
			_, wasDeclared := oldRoles[s.Name]
			_, isDeclared := newRoles[s.Name]
			if isDeclared && !wasDeclared {
				continue // a new role
			}
			key := roleInDatabase{spec.RolePath(s.Name), database}
			both[key] = levelOf(is.Path("role_settings", s.Name), oldSettings[s.Name].Parameters, s.Parameters)
		}
	}
	return roles, databases, both
}

// combinations returns the levels of each kind of session that can have its own value of a parameter, in the order of
// their precedence. The zero level stands for the roles or databases that do not set it.
//
// See https://www.postgresql.org/docs/current/sql-alterrole.html.
func combinations(name string, roles, databases []level, both map[roleInDatabase]level) (sessions [][]level) {
	isRelevant := func(l level) bool { return l.sets(name) || l.sets(tuning[name].fallback) }
	relevant := func(levels []level) []level {
		found := []level{{}}
		for _, l := range levels {
			if isRelevant(l) {
				found = append(found, l)
			}
		}
		return found
	}
	relevantDatabases := relevant(databases)
	for _, role := range relevant(roles) {
		for _, database := range relevantDatabases {
			if !isRelevant(both[roleInDatabase{role.block, database.block}]) {
				sessions = append(sessions, []level{role, database})
			}
		}
	}
	// A role_settings block may name a role that the spec does not declare.
	find := func(levels []level, block string) level {
		if i := slices.IndexFunc(levels, func(l level) bool { return l.block == block }); i >= 0 {
			return levels[i]
		}
		return level{}
	}
	byBlock := func(a, b roleInDatabase) int { return cmp.Compare(both[a].block, both[b].block) }
	for _, key := range slices.SortedFunc(maps.Keys(both), byBlock) {
		if isRelevant(both[key]) {
			sessions = append(sessions, []level{both[key], find(roles, key.role), find(databases, key.database)})
		}
	}
	return sessions
}

// session has the sources of the values that one kind of session gets on one node.
type session struct {
	before, after *spec.Cluster
	// levels are the blocks of the spec, in the order of their precedence.
	levels []level
	// server has the node's configuration file, which also has ram's defaults and the values derived from resources.
	server level
	// derived has the values that followed from resources before the change.
	derived map[string]string
}

// values returns the effective value of a parameter under both specs. One is empty for the default of a preference.
func (s session) values(name string) (was, is string) {
	for _, l := range s.levels {
		was = cmp.Or(was, l.was[name])
		is = cmp.Or(is, l.is[name])
	}
	was = cmp.Or(was, s.server.was[name], defaultOf(name, s.before.Postgres.Version))
	is = cmp.Or(is, s.server.is[name], defaultOf(name, s.after.Postgres.Version))
	return was, is
}

// amounts is like values for a parameter that is not a preference, and returns numbers in the parameter's unit. A
// disabled limit is infinite.
func (s session) amounts(name string) (was, is float64) {
	rule := tuning[name]
	setting, _ := pg.LookupSetting(name, s.after.Postgres.Version)
	var fallbackWas, fallbackIs float64
	if rule.fallback != "" {
		fallbackWas, fallbackIs = s.amounts(rule.fallback)
	}
	amount := func(value string, fallback float64) float64 {
		if rule.unlimited != "" && setting.Equal(value, rule.unlimited) {
			return math.Inf(1)
		}
		number, _ := setting.Number(value) // the specs are valid
		if number < 0 && rule.fallback != "" {
			return fallback
		}
		return number
	}
	old, next := s.values(name)
	return amount(old, fallbackWas), amount(next, fallbackIs)
}

// judge returns the reason why the change of a parameter's effective value is not routine, or an empty string.
func (s session) judge(name string) string {
	rule := tuning[name]
	setting, isKnown := pg.LookupSetting(name, s.after.Postgres.Version)
	old, next := s.values(name)
	if !isKnown || setting.Equal(old, next) {
		return ""
	}
	// cause is the block with the highest precedence that has changed. Without one, ram has chosen the value.
	cause := slices.IndexFunc(s.levels, func(l level) bool { return l.was[name] != l.is[name] })
	if cause < 0 && s.derived[name] != "" {
		return "" // ram adapts the value to its inputs, which are judged themselves
	}
	subject := name
	isRemoved := false
	if cause >= 0 {
		subject = parameterPath(s.levels[cause].block, name)
		isRemoved = s.levels[cause].is[name] == ""
	}
	describe := func(verb, extent string) string {
		if isRemoved {
			return fmt.Sprintf("removes %s, which %s its value%s", subject, verb, extent)
		}
		return verb + " " + subject + extent
	}

	if isRemoved && next != "" && !rule.permits(setting, next) {
		// tune has judged only the values that the new spec changes.
		return describe("leaves", " outside the routine range of "+rule.describeValues())
	}
	if rule.kind == preference {
		return ""
	}
	was, is := s.amounts(name)
	switch {
	case rule.kind == delay:
		if is > 2*was {
			return describe("raises", " to more than double")
		}
	case math.IsInf(was, 1):
		return describe("limits", ", which was unlimited")
	case rule.kind == capacity && is < was:
		return describe("lowers", ", so statements that need the present value would fail")
	case 2*is < was:
		return describe("lowers", " to less than half")
	}
	return ""
}
