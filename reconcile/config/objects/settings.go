package objects

import (
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// quotedLists are the parameters for which SET quotes each argument as one element (GUC_LIST_QUOTE).
var quotedLists = []string{"search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries"}

// parseSettings returns the entries of pg_db_role_setting.setconfig by key(name). It omits secrets, which a spec cannot
// declare.
func parseSettings(config []string, key func(name string) string) map[string]string {
	settings := map[string]string{}
	for _, entry := range config {
		if name, value, _ := strings.Cut(entry, "="); !spec.IsSecretName(name) {
			settings[key(name)] = value
		}
	}
	return settings
}

// diffSettings adds the ALTER statements that give a target, such as `ROLE "app"`, its declared parameters. config is
// the observed setconfig. The Trial of a SET lets a host check have PostgreSQL validate the value in a
// transaction that is rolled back.
func (s *scope) diffSettings(phase Phase, path, target string, want map[string]string, config []string) {
	managed := parseSettings(config, func(name string) string { return name })
	for name := range managed {
		switch reset := spec.ResetPath(path, name); {
		case declares(want, name):
		case s.pending[reset]:
			s.unfinished[reset] = true
		default:
			// The application or a DBA has set it.
			delete(managed, name)
		}
	}
	for _, clause := range settingChanges(want, managed) {
		alter := s.statement(phase, path, "ALTER %s %s", target, clause)
		// The role that a parameter names may not exist until the plan runs.
		if strings.HasPrefix(clause, "SET ") && !strings.HasPrefix(clause, `SET "role" `) {
			alter.Trial = "ALTER DATABASE template0 " + clause
		}
		alter.setsSearchPath = strings.HasPrefix(clause, `SET "search_path" `) && !alter.Drift
		s.add(alter)
	}
}

// declares reports whether the parameters of a block have a name, in any spelling.
func declares(parameters map[string]string, name string) bool {
	for key := range parameters {
		if strings.EqualFold(key, name) {
			return true
		}
	}
	return false
}

// settingChanges returns the SET and RESET clauses that turn the observed parameters into the declared ones. The
// clauses spell the name of an existing entry as it is stored, because PostgreSQL matches the entries of custom
// parameters case-sensitively.
func settingChanges(want, observed map[string]string) (clauses []string) {
	have := maps.Clone(observed)
	stored := slices.Sorted(maps.Keys(have))
	for _, key := range slices.Sorted(maps.Keys(want)) {
		lower := strings.ToLower(key)
		name := lower
		if i := slices.IndexFunc(stored, func(s string) bool { return strings.ToLower(s) == lower }); i >= 0 {
			name = stored[i]
		}
		old, exists := have[name]
		delete(have, name)
		if value := settingValue(lower, want[key]); !exists || value != settingValue(lower, old) {
			clauses = append(clauses, "SET "+settingName(name)+" = "+value)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(have)) {
		clauses = append(clauses, "RESET "+settingName(name))
	}
	return clauses
}

// settingName quotes the name of a parameter. A long one is quoted in parts, because PostgreSQL truncates identifiers.
func settingName(name string) string {
	const maxIdentifier = 63
	if len(name) <= maxIdentifier {
		return ident(name)
	}
	return strings.ReplaceAll(ident(name), ".", `"."`)
}

// settingValue returns the arguments of SET for a value in the notation of postgresql.conf.
func settingValue(name, value string) string {
	if !slices.Contains(quotedLists, name) {
		return literal(value)
	}
	items := pg.SplitList(value)
	for i, item := range items {
		items[i] = literal(item)
	}
	if len(items) == 0 {
		return "''"
	}
	return strings.Join(items, ", ")
}
