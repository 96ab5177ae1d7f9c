package specimport

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// parseDraft returns the spec in the text of a draft, which must be valid and contain no secret and all of wanted.
func parseDraft(t *testing.T, draft Draft, wanted ...string) *spec.Cluster {
	t.Helper()
	text := string(draft.Text())
	t.Log("\n" + text)
	c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "spec", Text: []byte(text)}}, hclspec.Options{})
	if diagnostics.HasErrors() {
		t.Fatal(diagnostics)
	}
	if strings.Contains(text, secret) {
		t.Error("the text contains a secret")
	}
	for _, want := range wanted {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing", want)
		}
	}
	return c
}

// setUpManagedService starts a server that resembles one of a managed service.
func (b *unmanagedCluster) setUpManagedService() {
	b.write("password", secret+"\n")
	b.run("initdb", "-D", b.path("a"), "-U", "postgres", "--pwfile="+b.path("password"), "-N", "--locale=C", "--encoding=UTF8")
	b.write("a/postgresql.conf", `
shared_buffers = 16MB
effective_cache_size = 11GB
max_locks_per_transaction = 128
statement_timeout = 90s
lock_timeout = 80s
search_path = 'sales, public'
log_line_prefix = '%t:%r:'
wal_level = logical
fsync = off
shared_preload_libraries = 'pg_stat_statements, auto_explain'
pg_stat_statements.track = all
auto_explain.log_analyze = on
rds.force_ssl = 1
`)
	b.write("a/pg_hba.conf", "host all all 127.0.0.0/8 md5\n")
	b.start("a", primaryHost)
	b.sql(primaryHost,
		"CREATE ROLE rdsadmin SUPERUSER LOGIN; CREATE ROLE rds_superuser; CREATE ROLE dba SUPERUSER; CREATE ROLE readers",
		"CREATE ROLE app LOGIN PASSWORD '"+secret+"' IN ROLE readers, rds_superuser, postgres, pg_monitor",
		"CREATE ROLE owner; CREATE ROLE migrator LOGIN REPLICATION PASSWORD '"+secret+"' IN ROLE owner",
		"GRANT rds_superuser TO owner WITH ADMIN OPTION",
		"ALTER ROLE app SET work_mem = '8MB'; ALTER ROLE app SET rds.log_level = 'debug'; ALTER ROLE app SET role = postgres",
		"ALTER ROLE app SET app.password = '"+secret+"'; ALTER ROLE migrator SET lock_timeout = '70s'",
		"CREATE DATABASE orders OWNER owner TEMPLATE template0 ENCODING 'LATIN1'",
		"ALTER DATABASE orders SET app.region = 'north'; ALTER DATABASE orders SET rds.force_ssl = 1",
		"ALTER ROLE app IN DATABASE orders SET jit = off; ALTER ROLE rdsadmin IN DATABASE orders SET jit = off",
	)
	b.sqlIn(primaryHost, "orders", "CREATE EXTENSION pg_stat_statements; CREATE EXTENSION citext; CREATE SCHEMA sales")
}

func TestImportFromAManagedService(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Setenv("PGSSLROOTCERT", "")
	b := newUnmanagedCluster(t)
	b.setUpManagedService()
	asMigrator := b.conninfo(primaryHost) + " user=migrator dbname=orders"

	t.Run("the draft has the application's roles and parameters", func(t *testing.T) {
		draft, err := ForMigration(t.Context(), asMigrator, "")
		if err != nil {
			t.Fatal(err)
		}
		c := parseDraft(t, draft, "Left out: role rdsadmin", "Left out: role dba", "Left out: role migrator",
			"Left out: the membership in rds_superuser", "Left out: rds.force_ssl = 1", "Left out: effective_cache_size = 11GB",
			"Left out: lock_timeout: the session of migrator", "Left out: auto_explain.log_analyze", "app.password is omitted",
			"The password cannot be read", "There is no way back")
		if c.Name != "orders" || len(c.Nodes) != 3 {
			t.Errorf("cluster %s has %d nodes", c.Name, len(c.Nodes))
		}
		parameters := map[string]string{
			"max_locks_per_transaction": "128", "statement_timeout": "90s", "search_path": "sales, public",
			"pg_stat_statements.track": "all",
		}
		roles := []spec.Role{
			{Name: "app", Login: true, MemberOf: []string{"pg_monitor", "readers"}, Parameters: map[string]string{"work_mem": "8MB"}},
			{Name: "owner"},
			{Name: "readers"},
		}
		databases := []spec.Database{{
			Name: "orders", Owner: "owner", Encoding: "LATIN1", LCCollate: "C", LCCtype: "C",
			Parameters:   map[string]string{"app.region": "north"},
			Extensions:   []spec.Extension{{Name: "pg_stat_statements"}},
			RoleSettings: []spec.RoleSettings{{Name: "app", Parameters: map[string]string{"jit": "off"}}},
			Origin: &spec.Origin{
				Host: "origin.example.com", Port: draft.Spec.Databases[0].Origin.Port, User: "migrator", Reverse: new(false),
				PasswordFile: "/etc/ram/origin.password", CAFile: "/etc/ram/origin-ca.pem",
			},
		}}
		want := []any{parameters, roles, databases, b.port}
		got := []any{c.Postgres.Parameters, c.Roles, c.Databases, fmt.Sprint(c.Databases[0].Origin.Port)}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	})
	t.Run("the database postgres gets another name", func(t *testing.T) {
		draft, err := ForMigration(t.Context(), asMigrator+" dbname=postgres", "shop")
		if err != nil {
			t.Fatal(err)
		}
		c := parseDraft(t, draft, "PLACEHOLDER: a new name")
		if c.Name != "shop" || c.Databases[0].Origin.Database != "postgres" {
			t.Errorf("cluster %s has %+v", c.Name, c.Databases[0].Origin)
		}
	})
	t.Run("errors name the next action", func(t *testing.T) {
		_, wrongPassword := ForMigration(t.Context(), asMigrator+" password=wrong", "")
		if !strings.HasSuffix(fmt.Sprint(wrongPassword), "check the user, and set PGPASSWORD") {
			t.Error(wrongPassword)
		}
		_, adoption := FromServers(t.Context(), asMigrator, "")
		_, _, blocks := Objects(t.Context(), asMigrator)
		for _, err := range []error{adoption, blocks} {
			if !strings.Contains(fmt.Sprint(err), "--migration") {
				t.Error(err)
			}
		}
	})
	t.Run("the objects of a migration are not imported", func(t *testing.T) {
		const name = pg.MigrationPrefix + "0123abcd"
		b.sqlIn(primaryHost, "orders", "CREATE DATABASE "+name, "CREATE ROLE "+name+"_reader", "CREATE SCHEMA "+name,
			"CREATE PUBLICATION "+name, "ALTER PUBLICATION "+name+" OWNER TO migrator",
			"ALTER ROLE "+name+"_reader IN DATABASE orders SET jit = off", "GRANT USAGE ON SCHEMA sales TO "+name+"_reader",
			"CREATE SUBSCRIPTION "+name+" CONNECTION 'host=x' PUBLICATION p WITH (connect = false)",
			"CREATE SCHEMA "+pg.GateSchema, "REVOKE CONNECT ON DATABASE orders FROM PUBLIC",
			"SELECT pg_create_physical_replication_slot('"+pg.MigrationSlotPrefix+"0123abcd', true)")
		blocks, notes, err := Objects(t.Context(), b.conninfo(primaryHost))
		if err != nil {
			t.Fatal(err)
		}
		draft, err := FromServers(t.Context(), b.conninfo(primaryHost), "")
		if err != nil {
			t.Fatal(err)
		}
		text := fmt.Sprint(string(blocks), notes, string(draft.Text()))
		for _, unwanted := range []string{pg.MigrationPrefix, pg.MigrationSlotPrefix, pg.GateSchema, `"temporary"`} {
			if strings.Contains(text, unwanted) {
				t.Errorf("%s is imported:\n%s", unwanted, text)
			}
		}
		if !strings.Contains(text, `schema "sales"`) || !strings.Contains(text, "a migration has revoked CONNECT") {
			t.Errorf("the schema sales or the note on the gate is missing:\n%s", text)
		}
	})
}

// A provider's parameters appear in pg_settings only if its library is loaded, so this test has no server.
func TestMigrationHasAWayBackIfTheOriginCanSubscribe(t *testing.T) {
	for _, tc := range []struct {
		major        int
		maySubscribe bool
		comment      string
		parameters   map[string]string
	}{
		{13, false, "upgrade the origin to 16", nil},
		{16, false, `GRANT pg_create_subscription TO "migrator"`, nil},
		{19, true, "needs no restart", map[string]string{"wal_level": "logical"}},
	} {
		o := origin{
			at: address{host: "db.example.com", port: 5432}, user: "migrator", database: "orders", caFile: "/etc/ca.pem",
			major: tc.major, maySubscribe: tc.maySubscribe,
			parameters: []originParameter{
				{name: "archive_command", value: "upload -k " + secret, source: "configuration file"},
				{name: "rds.logical_replication", value: "on", source: "configuration file"},
				{name: "wal_level", value: "logical", source: "configuration file"},
			},
		}
		imported := spec.NewCluster("")
		imported.Postgres.Version = tc.major
		imported.Databases = []spec.Database{{Name: "orders"}}
		c := parseDraft(t, o.draft(imported, "", nil), tc.comment, "rds.logical_replication = on: "+belongsToProvider)
		got := c.Databases[0].Origin
		if got.Reverses() != tc.maySubscribe || got.Host != o.at.host || got.CAFile != o.caFile {
			t.Errorf("PostgreSQL %d: %+v", tc.major, got)
		}
		if diff := cmp.Diff(tc.parameters, c.Postgres.Parameters, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("PostgreSQL %d (-want +got):\n%s", tc.major, diff)
		}
	}
}

func TestRootCertificateIsTakenFromTheConnection(t *testing.T) {
	t.Setenv("PGSSLROOTCERT", "/env.pem")
	for conninfo, want := range map[string]string{
		"host=a sslrootcert='/my ca.pem'":               "/my ca.pem",
		"postgresql://u@a:1,b:2/d?sslrootcert=%2Fc.pem": "/c.pem",
		"host=a":                    "/env.pem",
		"host=a sslrootcert=system": "",
	} {
		if got := rootCertificate(conninfo); got != want {
			t.Errorf("%s: got %q, want %q", conninfo, got, want)
		}
	}
}
