package specimport

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// originParameter is a row of pg_settings on the origin.
type originParameter struct {
	name      string
	value     string // as SHOW prints it
	source    string // as in pg_settings
	isDefault bool   // the value is PostgreSQL's default
}

// originParametersQuery qualifies every name, because it runs with the origin's search_path.
const originParametersQuery = `
SELECT name, pg_catalog.current_setting(name), source, coalesce(setting OPERATOR(pg_catalog.=) boot_val, false)
FROM pg_catalog.pg_settings ORDER BY name`

func readOriginParameters(ctx context.Context, conn *pgx.Conn) ([]originParameter, error) {
	rows, err := conn.Query(ctx, originParametersQuery)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (p originParameter, err error) {
		err = row.Scan(&p.name, &p.value, &p.source, &p.isDefault)
		return p, err
	})
}

// The reasons for which a migration omits a parameter.
const (
	belongsToProvider = "it belongs to the provider"
	belongsToServer   = "it configures the origin's server, not the application"
	belongsToInstance = "it depends on the size of the origin's instance; see the resources block"
)

// Patterns of parameter names, for path.Match.
var (
	providerParameters = []string{
		"rds.*", "rds_*", "aurora*", "apg_*", "cloudsql.*", "google_*", "azure.*", "alloydb.*", "neon.*",
	}
	// hostParameters name files or tablespaces, which the new cluster lacks.
	hostParameters = []string{
		"*_libraries", "dynamic_library_path", "extension_control_path", "extension_destdir", "default_tablespace",
		"temp_tablespaces",
	}
	instanceParameters = []string{
		"*_buffers", "*_io_concurrency", "*_work_mem", "effective_cache_size", "max_connections", "max_parallel_workers",
		"max_parallel_maintenance_workers", "max_worker_processes", "autovacuum_max_workers", "autovacuum_worker_slots",
		"max_wal_size", "min_wal_size", "temp_file_limit", "vacuum_buffer_usage_limit",
	}
	// serverParameters concern the server's operation, although a session can set them.
	serverParameters = []string{
		"tcp_*", "wal_*", "io_*", "commit_*", "backend_flush_after", "file_copy_method", "lc_messages", "max_stack_depth",
		"password_encryption", "synchronous_commit", "update_process_title",
	}
	// applicationParameters concern the application, although no session can set them.
	applicationParameters = []string{
		"autovacuum_*", "max_locks_per_transaction", "max_pred_locks_*", "max_prepared_transactions",
		"track_activity_query_size", "track_commit_timestamp",
	}
)

func matchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, name)
		return matches
	})
}

// addServerParameters adds the origin's parameters that differ from PostgreSQL's defaults and concern the application.
func (d *migrationBuilder) addServerParameters() {
	const at = "postgres.parameters"
	d.before("postgres",
		"Parameters that only a superuser can read may be missing, and so may custom ones such as app.region.")
	for _, p := range d.origin.parameters {
		reason := d.serverOmitReason(p)
		switch p.source {
		case "default", "override", "session":
			// The server or this session has chosen the value.
		case "database":
			// The database block has the value.
		case "user", "database user", "client":
			// The server's own value cannot be read. That is noted only for a parameter that would have been imported;
			// application_name is set by ramctrl itself.
			if reason == "" && p.name != "application_name" {
				d.leaveOut(at, p.name, "", "the session of "+d.origin.user+" overrides the server's value")
			}
		default:
			_, isSet := d.Spec.Postgres.Parameters[p.name] // by addOrigin
			switch {
			case p.isDefault || isSet:
			case reason == "":
				put(&d.Spec.Postgres.Parameters, p.name, p.value)
			default:
				d.leaveOut(at, describeParameter(p.name, p.value), "", reason)
			}
		}
	}
}

// serverOmitReason returns the reason why a parameter of the whole server is omitted, or "".
func (d *migrationBuilder) serverOmitReason(p originParameter) string {
	known, _ := pg.LookupSetting(p.name, d.origin.major)
	managed, isManaged := d.Spec.ManagedParameter(p.name)
	library, _, _ := strings.Cut(p.name, ".")
	sessionMaySet := known.Context == pg.ContextUser || known.Context == pg.ContextSuperuser
	switch {
	case matchesAny(providerParameters, p.name):
		return belongsToProvider
	case isManaged:
		return managed.Reason
	case spec.LooksSecret(p.name, p.value):
		return noSecrets
	// A custom parameter has the form library.name, and is kept only if the new cluster preloads that library.
	case known.Custom && !slices.Contains(d.Spec.PreloadedLibraries(), library):
		return "no extension block has the name " + library
	case known.Custom:
		return ""
	case matchesAny(instanceParameters, p.name):
		return belongsToInstance
	case matchesAny(hostParameters, p.name), matchesAny(serverParameters, p.name):
		return belongsToServer
	case sessionMaySet, matchesAny(applicationParameters, p.name):
		return ""
	}
	return belongsToServer
}

// describeParameter returns the name of a parameter, and its value unless that may be a secret. The commands and
// connection strings of a provider can contain credentials in any form.
func describeParameter(name, value string) string {
	if spec.LooksSecret(name, value) || matchesAny([]string{"*_command", "*conn*info*", "*connstr*"}, name) {
		return name
	}
	return name + " = " + value
}

// removeUnusableParameters removes the parameters of all blocks that refer to the origin, or that validation rejects.
func (d *migrationBuilder) removeUnusableParameters() {
	blocks := map[string]map[string]string{ // by path
		"postgres":                   d.Spec.Postgres.Parameters,
		spec.DatabasePath(d.db.Name): d.db.Parameters,
	}
	for _, r := range d.Spec.Roles {
		blocks[spec.RolePath(r.Name)] = r.Parameters
	}
	for _, s := range d.db.RoleSettings {
		blocks[d.db.Path("role_settings", s.Name)] = s.Parameters
	}
	rejected := map[string]string{} // the reasons, by path
	for _, p := range d.Spec.Validate() {
		if p.Severity == spec.SeverityError {
			rejected[p.Path] = p.Summary
		}
	}
	for _, block := range slices.Sorted(maps.Keys(blocks)) {
		parameters := blocks[block]
		for _, name := range slices.Sorted(maps.Keys(parameters)) {
			value := parameters[name]
			reason := rejected[block+".parameters."+name]
			switch {
			case matchesAny(providerParameters, name):
				reason = belongsToProvider
			case matchesAny(hostParameters, name):
				reason = belongsToServer
			case name == "role" && d.omittedRoles[value] != "":
				reason = d.omittedRoles[value]
			}
			if reason != "" {
				delete(parameters, name)
				d.leaveOut(block, describeParameter(name, value), "", reason)
			}
		}
	}
}
