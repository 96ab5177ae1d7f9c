package logical

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// gate is the comment on pg.GateSchema.
//
// A gate revokes CONNECT from every role, the owner included, and grants it to the roles of the migration. Unlike a
// read-only default it binds applications, and unlike ALLOW_CONNECTIONS it lets replication continue.
type gate struct {
	// Migration is Migration.ID.
	Migration string `json:"migration"`
	// Grants are those of CONNECT before the gate.
	Grants []grant `json:"grants"`
	// Open has the statements that remove the gate, for an operator. ram never executes this text.
	Open string `json:"open"`
}

// grant is one grantee of a privilege on the database. An empty role stands for PUBLIC.
type grant struct {
	Role      string `json:"role"`
	Grantable bool   `json:"grantable,omitempty"`
}

func (g grant) grantee() string {
	if g.Role == "" {
		return "PUBLIC"
	}
	return ident(g.Role)
}

func (g grant) statement(privilege, database string) string {
	sql := fmt.Sprintf("GRANT %s ON DATABASE %s TO %s", privilege, ident(database), g.grantee())
	if g.Grantable {
		sql += " WITH GRANT OPTION"
	}
	return sql
}

// grantees returns the grantees of a privilege on the database.
func (d *database) grantees(ctx context.Context, privilege string) ([]grant, error) {
	return rowsOf[grant](ctx, d, `SELECT CASE grantee WHEN 0 THEN '' ELSE pg_get_userbyid(grantee) END::text, bool_or(is_grantable)
		FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba)))
		WHERE datname = current_database() AND privilege_type = `+literal(privilege)+` GROUP BY 1 ORDER BY 1`)
}

// readGate returns the gate of the database, or nil if it has none. The Migration of another role's gate is empty.
func (d *database) readGate(ctx context.Context) (*gate, error) {
	comments, err := d.list(ctx, `SELECT CASE WHEN pg_get_userbyid(nspowner) = session_user
		THEN coalesce(obj_description(oid, 'pg_namespace'), '') ELSE '' END FROM pg_namespace WHERE nspname = '`+pg.GateSchema+`'`)
	if len(comments) == 0 {
		return nil, err
	}
	var f gate
	// A schema with another owner or comment counts as the gate of an unknown migration.
	if json.Unmarshal([]byte(comments[0]), &f) != nil {
		return &gate{}, nil
	}
	return &f, nil
}

// exemptRoles returns the existing roles that keep CONNECT under a gate.
func (d *database) exemptRoles(ctx context.Context) ([]string, error) {
	// Poolers look up passwords with the first role. The second is the one with which the other side subscribes to this
	// one.
	names := []string{d.migration.Cluster.PoolerRole, d.migration.Origin.User}
	if d.side == OnCluster {
		names[1] = d.migration.Cluster.Reader.Name
	}
	return d.list(ctx, "SELECT rolname::text FROM pg_roles WHERE rolname = ANY ("+textArray(names)+") ORDER BY 1")
}

// admittedRoles returns the roles other than superusers and exempt ones that can log in to the database.
func (d *database) admittedRoles(ctx context.Context, exempt []string) ([]string, error) {
	return d.list(ctx, `SELECT quote_ident(rolname) FROM pg_roles WHERE rolcanlogin AND NOT rolsuper
		AND rolname <> ALL (`+textArray(exempt)+`) AND has_database_privilege(oid, current_database(), 'CONNECT') ORDER BY 1`)
}

// isGated reports whether the migration's gate is in place and intact.
func (d *database) isGated(ctx context.Context) (bool, error) {
	state, err := d.readGate(ctx)
	if err != nil || state == nil || state.Migration != d.migration.ID {
		return false, err
	}
	exempt, err := d.exemptRoles(ctx)
	if err != nil {
		return false, err
	}
	admitted, err := d.admittedRoles(ctx, exempt)
	if err != nil {
		return false, err
	}
	return len(admitted) == 0, nil
}

// repairGate gates the database again if an operator, or a failover of the origin's provider, has undone that.
func (d *database) repairGate(ctx context.Context) error {
	isGated, err := d.isGated(ctx)
	if err != nil || isGated {
		return err
	}
	return d.closeDatabase(ctx)
}

// closeDatabase gates the database, and returns when no session of an application is left.
func (d *database) closeDatabase(ctx context.Context) error {
	exempt, err := d.exemptRoles(ctx)
	if err != nil {
		return err
	}
	if err := d.claim(ctx, func() error { return d.revokeConnect(ctx, exempt) }); err != nil {
		return err
	}
	if err := d.awaitLogins(ctx); err != nil {
		return err
	}
	// The consumers of other slots may still receive the last changes.
	_, err = d.endSessions(ctx, isNoSender)
	return err
}

// awaitLogins returns when the logins that are in progress have ended. One that has passed the check of CONNECT is not in
// pg_stat_activity yet, but holds a lock on the database.
func (d *database) awaitLogins(ctx context.Context) error {
	const logins = `SELECT virtualtransaction FROM pg_locks, pg_database d WHERE locktype = 'object' AND mode = 'RowExclusiveLock'
		AND classid = 'pg_database'::regclass AND objid = d.oid AND datname = current_database()`
	inProgress, err := d.list(ctx, logins)
	if err != nil || len(inProgress) == 0 {
		return err
	}
	return d.awaitTrue(ctx, "logins in progress on the "+string(d.side),
		"SELECT NOT EXISTS ("+logins+" AND virtualtransaction = ANY ("+textArray(inProgress)+"))")
}

// endSessions terminates the sessions of applications that satisfy a condition, and reports whether there were any.
func (d *database) endSessions(ctx context.Context, condition string) (found bool, err error) {
	exempt, err := d.exemptRoles(ctx)
	if err != nil {
		return false, err
	}
	// All sessions are signaled at once. With a timeout, pg_terminate_backend would wait 100 ms for each. A session
	// outlives its role, so the roles that are spared are listed, and not those that are affected.
	query := `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = current_database()
		AND usesysid IS NOT NULL AND ` + condition + `
		AND usesysid NOT IN (SELECT oid FROM pg_roles WHERE rolsuper OR rolname = ANY (` + textArray(exempt) + `))`
	err = await(ctx, "the sessions on the "+string(d.side)+" to end", func() (bool, error) {
		var signaled int
		err := d.get(ctx, query, &signaled)
		found = found || signaled > 0
		return signaled == 0, err
	})
	return found, err
}

// revokeConnect sets up or repairs the gate in the current transaction, and verifies it.
func (d *database) revokeConnect(ctx context.Context, exempt []string) error {
	state, err := d.readGate(ctx)
	if err != nil {
		return err
	}
	current, err := d.grantees(ctx, "CONNECT")
	if err != nil {
		return err
	}
	var statements []string
	switch {
	case state == nil:
		statements = d.createGate(current, exempt)
	case state.Migration != d.migration.ID:
		return fmt.Errorf("the %s has a schema %s that does not belong to this migration", d.side, pg.GateSchema)
	}
	for _, role := range exempt {
		statements = append(statements, grant{Role: role}.statement("CONNECT", d.name))
	}
	for _, g := range current {
		if !slices.Contains(exempt, g.Role) {
			statements = append(statements, fmt.Sprintf("REVOKE CONNECT ON DATABASE %s FROM %s CASCADE", ident(d.name), g.grantee()))
		}
	}
	if err := d.run(ctx, strings.Join(statements, "; ")); err != nil {
		return err
	}
	// REVOKE only warns if it lacks a right.
	admitted, err := d.admittedRoles(ctx, exempt)
	if len(admitted) > 0 {
		return fmt.Errorf("the gate on the %s would not stop role %s, which keeps the privilege CONNECT", d.side, commas(firstOf(admitted)))
	}
	return err
}

// createGate returns the statements that store the grants for the gate's removal.
func (d *database) createGate(grants []grant, exempt []string) []string {
	name := d.migration.Origin.Database
	if d.side == OnCluster {
		name = d.migration.Cluster.Database // d.name is a temporary one during the copy
	}
	state := gate{Migration: d.migration.ID, Grants: grants, Open: strings.Join(openStatements(name, grants, exempt), "; ")}
	comment, _ := json.Marshal(state) // it has only strings and booleans
	return []string{"CREATE SCHEMA " + pg.GateSchema, "COMMENT ON SCHEMA " + pg.GateSchema + " IS " + literal(string(comment))}
}

// openStatements returns the statements that give CONNECT to grants, and take it from the other roles in temporary.
func openStatements(database string, grants []grant, temporary []string) (statements []string) {
	for _, g := range grants {
		statements = append(statements, g.statement("CONNECT", database))
	}
	for _, role := range temporary {
		if !slices.ContainsFunc(grants, func(g grant) bool { return g.Role == role }) {
			statements = append(statements, fmt.Sprintf("REVOKE CONNECT ON DATABASE %s FROM %s", ident(database), ident(role)))
		}
	}
	return append(statements, "DROP SCHEMA "+pg.GateSchema)
}

// Open removes the gate of Migration.Serving, if it has one. It does not contact the other side. declared overrides,
// for the cluster, whether a role gets CONNECT; its key for PUBLIC is empty.
func (m *Migration) Open(ctx context.Context, declared map[string]bool) error {
	d, err := m.connect(ctx, m.Serving)
	if err != nil {
		return err
	}
	defer d.close()
	return d.open(ctx, declared)
}

func (d *database) open(ctx context.Context, declared map[string]bool) error {
	// The claim is needed without a gate too, because it rejects one that a suspended process may yet set up.
	err := d.claim(ctx, func() error {
		// Only the side that serves publishes its rows. That begins in the transaction that admits the applications.
		if err := d.setPublishedActions(ctx); err != nil {
			return err
		}
		return d.restoreConnect(ctx, declared)
	})
	if !errors.Is(err, errNoSchema) {
		return err
	}
	// Without the token, this call could belong to a migration that has since cut over and ended.
	state, readErr := d.readGate(ctx)
	if state != nil && state.Migration == d.migration.ID {
		return fmt.Errorf("%w, but its gate does: see the comment on schema %s", err, pg.GateSchema)
	}
	return readErr
}

// restoreConnect removes the migration's gate in the current transaction, and restores the grants that it has stored.
// On the cluster, declared overrides them, as for Migration.Open. It does nothing if there is no gate of this
// migration.
func (d *database) restoreConnect(ctx context.Context, declared map[string]bool) error {
	state, err := d.readGate(ctx)
	if err != nil || state == nil || state.Migration != d.migration.ID {
		return err
	}
	existing, err := d.list(ctx, "SELECT rolname::text FROM pg_roles UNION ALL SELECT ''")
	if err != nil {
		return err
	}
	grants := state.Grants
	var temporary []string
	if d.side == OnOrigin {
		// The gate has granted CONNECT to this role, which keeps it only if it had it before.
		temporary = []string{d.migration.Origin.User}
	} else {
		grants = slices.DeleteFunc(grants, func(g grant) bool {
			connects, isDeclared := declared[g.Role]
			return isDeclared && !connects
		})
		for role, connects := range declared {
			if connects {
				grants = append(grants, grant{Role: role})
			}
		}
	}
	// A role may have been dropped meanwhile, which must not keep the others out.
	grants = slices.DeleteFunc(grants, func(g grant) bool { return !slices.Contains(existing, g.Role) })
	return d.run(ctx, strings.Join(openStatements(d.name, grants, temporary), "; "))
}

// isNoSender is true for a row of pg_stat_activity that is not a WAL sender. An ordinary role cannot read the backend_type
// of other roles.
const isNoSender = `pid NOT IN (SELECT pid FROM pg_stat_replication)`

// cronScheduler is the application name of pg_cron's background worker, as a literal.
const cronScheduler = `'pg_cron scheduler'`

// unstoppableSessions is a query for the sessions that no gate stops, apart from those of the provider and of
// migrations. A background worker looks like such a session to a role without pg_read_all_stats.
const unstoppableSessions = `SELECT DISTINCT format('a session of %s %I (application %L)',
		CASE WHEN rolsuper THEN 'superuser' ELSE 'the migration''s own role' END, rolname, application_name)
	FROM pg_stat_activity JOIN pg_roles r ON r.oid = usesysid
	WHERE datname = current_database() AND (rolsuper OR rolname = session_user) AND rolname !~ ` + providerRoles + `
	AND coalesce(backend_type = 'client backend', application_name <> ` + cronScheduler + `) AND ` + isNoSender + `
	AND NOT (rolname = session_user AND application_name = '` + applicationName + `')`

// requireNoUnstoppableWrites returns an error if the database could change under a gate.
func (d *database) requireNoUnstoppableWrites(ctx context.Context) error {
	// A marker overtakes a prepared transaction, which any session of its role could commit later.
	found, err := d.list(ctx, unstoppableSessions+`
		UNION ALL SELECT format('prepared transaction %L', gid) FROM pg_prepared_xacts WHERE database = current_database()
		UNION ALL SELECT format('subscription %I', subname) FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
			WHERE datname = current_database() AND subenabled AND NOT starts_with(subname, '`+pg.MigrationPrefix+`')
		ORDER BY 1`)
	if len(found) > 0 {
		return fmt.Errorf("no gate stops %s on the %s, so it must end first", commas(firstOf(found)), d.side)
	}
	return err
}
