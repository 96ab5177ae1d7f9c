package specimport

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/catalog"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// The source has the locale C and the bootstrap superuser admin. A new cluster has C.UTF-8 and postgres.
func TestWhatAnImportOmitsMeansTheSameOrIsNamed(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	target := pgtest.NewPrimary(t).MustStart(t)
	major := target.Config.Major
	source := newUnmanagedCluster(t)
	source.run("initdb", "-D", source.path("a"), "-U", "admin", "-A", "trust", "-N", "--locale=C", "--encoding=SQL_ASCII")
	source.write("a/postgresql.auto.conf", "timezone = 'Asia/Tokyo'\ndatestyle = 'german'\napp.password = '"+secret+"'\n")
	source.start("a", primaryHost, "-c array_nulls=off")
	conninfo := source.conninfo(primaryHost) + " user="
	admin, err := pgx.Connect(t.Context(), conninfo+"admin")
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close(t.Context())
	statements := []string{
		`CREATE ROLE postgres LOGIN; CREATE ROLE dba LOGIN SUPERUSER; CREATE ROLE app IN ROLE postgres;
			CREATE ROLE deputy IN ROLE admin; CREATE ROLE ram_own`,
		"CREATE DATABASE inherited OWNER postgres",
		"CREATE DATABASE mixed TEMPLATE template0 ENCODING 'UTF8' LC_CTYPE 'C.UTF-8'",
	}
	wantNotes := []string{
		"role.postgres is omitted", "role.admin is omitted", "role.ram_own is omitted", "membership of app in postgres",
		"membership of deputy in admin", "database.inherited: the owner is omitted", `TimeZone = "Asia/Tokyo"`,
		`DateStyle = "german"`, `array_nulls = "off"`, "app.password", `the encoding SQL_ASCII, lc_collate "C"`,
	}
	const unicode = " TEMPLATE template0 ENCODING 'UTF8' LOCALE_PROVIDER "
	if major >= 15 {
		statements = append(statements, "CREATE DATABASE icu"+unicode+"icu ICU_LOCALE 'sv-SE'")
	}
	if major >= 17 {
		statements = append(statements, "CREATE DATABASE builtin"+unicode+"builtin BUILTIN_LOCALE 'C.UTF-8'",
			"CREATE DATABASE ruled"+unicode+"icu ICU_LOCALE 'und' ICU_RULES '&b < a'")
		wantNotes = append(wantNotes, "the ICU rules of databases are omitted: ruled")
	}
	for _, statement := range statements {
		if _, err := admin.Exec(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}

	blocks, notes, err := Objects(t.Context(), conninfo+"dba")
	if err != nil {
		t.Fatal(err)
	}
	noted := strings.Join(notes, "\n")
	for _, want := range wantNotes {
		if !strings.Contains(noted, want) {
			t.Errorf("the notes lack %q:\n%s", want, noted)
		}
	}
	if strings.Contains(noted, secret) {
		t.Errorf("the notes have a secret:\n%s", noted)
	}

	text := fmt.Sprintf("cluster \"x\" {\npostgres { version = %d }\nnode \"a\" { host = \"h\" }\n%s\n}\n", major, blocks)
	c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "x.hcl", Text: []byte(text)}}, hclspec.Options{})
	if diagnostics.HasErrors() {
		t.Fatalf("%v\n%s", diagnostics.Error(), text)
	}
	server := catalog.Server{Connect: target.Session().ConnectTo, Requested: true}
	if _, _, err := server.Converge(t.Context(), c, spec.PendingObjects(spec.NewCluster("x"), c, nil)); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	const databases = `SELECT string_agg(concat_ws(' ', datname, encoding, datcollate, datctype, j->>'datlocprovider',
			j->>'datlocale', j->>'daticulocale'), ', ' ORDER BY datname)
		FROM pg_database d, to_jsonb(d) j WHERE NOT datistemplate AND datname <> 'postgres'`
	var want string
	if err := admin.QueryRow(t.Context(), databases).Scan(&want); err != nil {
		t.Fatal(err)
	}
	if got := target.SQL(t, databases); got != want {
		t.Errorf("got the databases %s, want %s, from\n%s", got, want, text)
	}
	const superusers = `SELECT string_agg(rolname, ' ' ORDER BY rolname) FROM pg_roles
		WHERE pg_has_role(oid, 'postgres', 'MEMBER') AND rolname NOT LIKE 'ram%'`
	if got, want := target.SQL(t, superusers), "dba postgres"; got != want {
		t.Errorf("got the superusers %q, want %q, from\n%s", got, want, text)
	}
}
