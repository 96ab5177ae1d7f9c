package extract_test

import (
	"context"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/instance/extract"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestDatabaseOfDroppedRoles(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := &fixture{ArchivedPrimary: pgtest.NewArchivedPrimary(t)}
	f.exec(t, "", "CREATE ROLE billing LOGIN CREATEDB PASSWORD 'x'", `CREATE ROLE "the readers"`, "CREATE ROLE auditor",
		"CREATE ROLE visitor", "CREATE ROLE unrelated", "CREATE DATABASE billing OWNER billing",
		"GRANT CONNECT ON DATABASE billing TO visitor")
	f.exec(t, "billing", `SET ROLE billing; CREATE TABLE invoices AS SELECT 7 n; GRANT SELECT ON invoices TO "the readers";
		CREATE POLICY p ON invoices TO auditor USING (true);
		CREATE FUNCTION who() RETURNS name SECURITY DEFINER LANGUAGE sql AS 'SELECT current_user'`)
	f.BackUp(t)
	f.exec(t, "", "SELECT pg_create_restore_point('target')", "DROP DATABASE billing",
		`DROP ROLE billing, "the readers", auditor, visitor, unrelated`)
	f.AwaitArchive(t)
	const roles = `SELECT coalesce(string_agg(concat_ws(' ', rolname, rolcanlogin OR rolcreatedb OR rolpassword IS NOT NULL),
		', ' ORDER BY rolname), '') FROM pg_authid WHERE rolname IN ('billing', 'the readers', 'auditor', 'visitor', 'unrelated')`

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	o := f.options(t, "billing", "billing", "target")
	o.Progress = func(p recovery.RecoveryProgress) {
		if p.Phase == extract.PhaseLoad {
			cancel()
		}
	}
	_, err := f.run(ctx, t, o)
	pgtest.WantError(t, err, context.Canceled, "")
	f.want(t, "", roles, "")

	// A killed run has left one of the roles.
	o = f.options(t, "billing", "billing", "target")
	f.exec(t, "", "CREATE ROLE billing", "COMMENT ON ROLE billing IS $$"+o.Destination.Comment+"$$")
	result := f.mustRun(t, o)
	f.want(t, "", roles, "auditor f, billing f, the readers f, visitor f")
	f.want(t, "", "SELECT datdba::regrole FROM pg_database WHERE datname = 'billing'", "billing")
	f.want(t, "billing", "SELECT concat_ws(' ', n, who(), has_table_privilege('the readers', 'invoices', 'SELECT')) FROM invoices",
		"7 billing t")
	if want := "auditor, billing, the readers, visitor"; !strings.Contains(strings.Join(result.Warnings, "\n"), want) {
		t.Errorf("got the warnings %q, want one that names %s", result.Warnings, want)
	}
}
