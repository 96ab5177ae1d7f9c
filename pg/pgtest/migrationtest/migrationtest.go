// Package migrationtest starts the two plain servers of a migration, for tests that need no ramd. The origin resembles a
// managed service: it requires TLS, and the migration's role there is no superuser.
//
// The tests of a package share the servers, and run one after the other, because the creation of a slot waits for the
// transactions in all databases.
package migrationtest

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

// The names on both servers. App owns Database, and User is the migration's role on the origin. Both roles have Password.
const (
	Database = "shop"
	App      = "app"
	User     = "migrator"
	Password = `a pass\word: 'quoted'`
)

// Servers are an origin and the primary of a cluster.
type Servers struct {
	Origin, Cluster *pgtest.Node
	// CAFile has CAs, which verify the origin.
	CAFile string
	CAs    []byte
}

// Start starts the servers with the given major versions and further lines of postgresql.conf. It skips the test as
// pgtest.BinDirOf does.
func Start(t *testing.T, originMajor, clusterMajor int, settings ...string) *Servers {
	t.Helper()
	settings = append([]string{
		"wal_level = logical", "log_statement = none", "shared_buffers = 32MB", "max_prepared_transactions = 2",
		"autovacuum = off", "full_page_writes = off",
	}, settings...)
	s := &Servers{Origin: initialize(t, originMajor, append(settings, "ssl = on")), Cluster: initialize(t, clusterMajor, settings)}
	s.writeCertificate(t)
	createApp := "CREATE ROLE " + App + " LOGIN PASSWORD $$" + Password + "$$"
	rehash := "ALTER ROLE " + pg.Superuser + " PASSWORD $$" + pgtest.Password + "$$"
	Exec(t, s.Origin.MustStart(t), "", createApp, rehash,
		"CREATE ROLE "+User+" LOGIN REPLICATION PASSWORD $$"+Password+"$$ IN ROLE "+App+", pg_signal_backend",
		"DO $$ BEGIN GRANT pg_create_subscription TO "+User+"; EXCEPTION WHEN undefined_object THEN END $$")
	Exec(t, s.Cluster.MustStart(t), "", createApp, rehash,
		"CREATE ROLE "+pg.OwnSuperuser+" LOGIN SUPERUSER PASSWORD $$"+pgtest.Password+"$$")
	return s
}

func initialize(t *testing.T, major int, settings []string) *pgtest.Node {
	t.Helper()
	if major >= 16 {
		settings = append(slices.Clone(settings), "scram_iterations = 1") // the tests log in very often
	}
	n := pgtest.New(t, "a", pgtest.WithVersion(t, major))
	must(t, n.Init(t.Context(), datadir.InitOptions{Generation: 1, Files: pgtest.Files(settings...)}))
	return n
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// writeCertificate gives the origin a self-signed certificate, at PostgreSQL's default path.
func (s *Servers) writeCertificate(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		IPAddresses: []net.IP{net.ParseIP(s.Origin.Config.Host)},
		NotBefore:   time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}
	template.Subject.CommonName = "origin"
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	s.CAs = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})
	s.CAFile = filepath.Join(s.Origin.Dir, "ca.pem")
	must(t, os.WriteFile(s.CAFile, s.CAs, 0o644))
	as, dir := s.Origin.Programs.User, s.Origin.DataDir()
	must(t, as.WriteFile(filepath.Join(dir, "server.crt"), s.CAs))
	must(t, as.WriteFile(filepath.Join(dir, "server.key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})))
}

// CreateDatabase creates Database on the origin. When the test ends, the servers lose all databases, subscriptions and
// slots, and the roles of migrations.
func (s *Servers) CreateDatabase(t *testing.T) {
	t.Helper()
	Exec(t, s.Origin, "", "CREATE DATABASE "+Database+" OWNER "+App)
	t.Cleanup(func() {
		const subscribers = "SELECT DISTINCT datname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid"
		for _, n := range []*pgtest.Node{s.Origin, s.Cluster} {
			for _, database := range strings.Fields(Exec(t, n, "", subscribers)) {
				for _, name := range strings.Fields(Exec(t, n, database, `SELECT subname FROM pg_subscription
					JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()`)) {
					alter := "ALTER SUBSCRIPTION " + name
					Exec(t, n, database, alter+" DISABLE", alter+" SET (slot_name = NONE)", "DROP SUBSCRIPTION "+name)
				}
			}
		}
		for _, n := range []*pgtest.Node{s.Origin, s.Cluster} {
			pgtest.WaitFor(t, "the slots to be released", func() bool {
				return Exec(t, n, "", "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE active") == ""
			})
			for _, statement := range strings.Split(Exec(t, n, "", `
				SELECT format('DROP DATABASE %I WITH (FORCE)', datname) FROM pg_database WHERE oid >= 16384
				UNION ALL SELECT 'DROP ROLE ' || rolname FROM pg_roles WHERE starts_with(rolname, '`+pg.MigrationPrefix+`')`), "\n") {
				Exec(t, n, "", statement)
			}
		}
	})
}

// Connect opens a superuser's session in a database, or in any if the name is empty. It is closed when the test ends.
func Connect(t *testing.T, n *pgtest.Node, database string) *pgx.Conn {
	t.Helper()
	conn, err := n.Session().ConnectTo(context.Background(), database)
	must(t, err)
	t.Cleanup(func() { session.Close(conn) })
	return conn
}

// Exec runs statements in a new session of a superuser. It returns the first column of the last result, with one line for
// each row.
func Exec(t *testing.T, n *pgtest.Node, database string, statements ...string) string {
	t.Helper()
	conn := Connect(t, n, database)
	defer session.Close(conn)
	return Run(t, conn, statements...)
}

// Run is like Exec for an existing session.
func Run(t *testing.T, conn *pgx.Conn, statements ...string) string {
	t.Helper()
	var lines []string
	for _, sql := range statements {
		results, err := conn.PgConn().Exec(context.Background(), sql).ReadAll()
		if err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
		lines = nil
		for _, result := range results {
			for _, row := range result.Rows {
				lines = append(lines, string(row[0]))
			}
		}
	}
	return strings.Join(lines, "\n")
}

// AsApp is like Exec for Database and the role App. No gate stops it.
func AsApp(t *testing.T, n *pgtest.Node, statements ...string) string {
	t.Helper()
	return Exec(t, n, Database, append([]string{"SET SESSION AUTHORIZATION " + App, "SET search_path = public"}, statements...)...)
}

// WriteWAL makes the WAL of a server longer by at least the given size, without changing a row.
func WriteWAL(t *testing.T, n *pgtest.Node, size pg.Bytes) {
	t.Helper()
	Exec(t, n, "", fmt.Sprintf("SET synchronous_commit = on; SELECT pg_logical_emit_message(true, '', repeat('x', %d))", int64(size)))
}

// LogIn logs in to Database as the application does. The caller must close the session.
func LogIn(ctx context.Context, n *pgtest.Node) (*pgx.Conn, error) {
	conninfo := pg.NodeConninfo(n.Config.Host, n.Config.Port, App)
	conninfo["dbname"] = Database
	conninfo["password"] = Password
	return pgx.Connect(ctx, conninfo.String())
}

// CheckOpen checks that the application can log in to the server open, and that the privileges reject it on the other
// one. If open is nil, both must reject it.
func (s *Servers) CheckOpen(t *testing.T, open *pgtest.Node) {
	t.Helper()
	for name, n := range map[string]*pgtest.Node{"origin": s.Origin, "cluster": s.Cluster} {
		conn, err := LogIn(t.Context(), n)
		if conn != nil {
			session.Close(conn)
		}
		const noPrivilege = "42501"
		isWronglyClosed := n == open && err != nil
		isNotGated := n != open && !session.HasCode(err, noPrivilege)
		if isWronglyClosed || isNotGated {
			t.Fatalf("the %s should be open: %t; the login returns: %v", name, n == open, err)
		}
	}
}

// contentsQuery describes the rows of all tables and the state of all sequences. It shares nothing with ram's comparison.
const contentsQuery = `SELECT format('%s %s', c.oid::regclass, query_to_xml(CASE relkind
		WHEN 'S' THEN format('SELECT last_value, is_called FROM %s', c.oid::regclass)
		ELSE format('SELECT count(*), md5(string_agg(t::text, %L ORDER BY t::text COLLATE "C")) FROM ONLY %s t', ';', c.oid::regclass)
	END, true, true, ''))
	FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE relkind IN ('r', 'S') AND nspname !~ '^(pg_|information_schema|ram_)' ORDER BY c.oid::regclass::text COLLATE "C"`

// CheckEqual checks that both servers have the same rows and sequence values.
func (s *Servers) CheckEqual(t *testing.T) {
	t.Helper()
	if diff := cmp.Diff(Exec(t, s.Origin, Database, contentsQuery), Exec(t, s.Cluster, Database, contentsQuery)); diff != "" {
		t.Errorf("the contents differ (-origin +cluster):\n%s", diff)
	}
}

// Footprint describes everything on the origin that a migration could change, other than the rows.
func (s *Servers) Footprint(t *testing.T) string {
	t.Helper()
	return Exec(t, s.Origin, Database, `SELECT 'slot ' || slot_name FROM pg_replication_slots
		UNION ALL SELECT 'publication ' || pubname FROM pg_publication
		UNION ALL SELECT 'subscription ' || subname FROM pg_subscription
		UNION ALL SELECT 'schema ' || nspname FROM pg_namespace WHERE nspname !~ '^pg_'
		UNION ALL SELECT 'setting ' || unnest(setconfig) FROM pg_db_role_setting
		UNION ALL SELECT format('%s to %s', privilege_type, grantee::regrole)
			FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba))) WHERE datname = current_database()
		ORDER BY 1`)
}

// CheckFootprint checks that the origin has returned to an earlier result of Footprint.
func (s *Servers) CheckFootprint(t *testing.T, want string) {
	t.Helper()
	if diff := cmp.Diff(want, s.Footprint(t)); diff != "" {
		t.Errorf("the origin has changed (-want +got):\n%s", diff)
	}
}
