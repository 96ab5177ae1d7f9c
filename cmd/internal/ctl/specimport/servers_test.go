package specimport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// unmanagedCluster is a primary and a standby that were set up without ram, each with its own address.
type unmanagedCluster struct {
	t    *testing.T
	dir  string
	bin  string
	port string
	as   sysuser.User
}

const (
	primaryHost = "127.0.0.11"
	standbyHost = "127.0.0.12"
	secret      = "h1dden" // used in every value that an import must not show
)

func newUnmanagedCluster(t *testing.T) *unmanagedCluster {
	t.Helper()
	dir := testenv.TempDir(t)
	as, err := sysuser.LookUp("")
	if err = errors.Join(err, os.Chown(dir, int(as.UID), int(as.GID))); err != nil {
		t.Fatal(err)
	}
	node := pgtest.New(t, "x") // finds the programs
	return &unmanagedCluster{t: t, dir: dir, bin: node.Programs.Binaries.Dir, port: strconv.Itoa(pgtest.FreePort(t)), as: as}
}

func (b *unmanagedCluster) path(names ...string) string {
	return filepath.Join(append([]string{b.dir}, names...)...)
}

// run runs a PostgreSQL program as PostgreSQL's system user.
func (b *unmanagedCluster) run(program string, args ...string) {
	b.t.Helper()
	cmd := exec.Command(filepath.Join(b.bin, program), args...)
	cmd.Dir, cmd.SysProcAttr = b.dir, &syscall.SysProcAttr{Credential: b.as.Credential()}
	cmd.Env = append(os.Environ(), "PGPASSWORD="+secret)
	if out, err := cmd.CombinedOutput(); err != nil {
		b.t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
}

func (b *unmanagedCluster) write(name, text string) {
	b.t.Helper()
	if err := os.MkdirAll(filepath.Dir(b.path(name)), 0o755); err != nil {
		b.t.Fatal(err)
	}
	if err := os.WriteFile(b.path(name), []byte(text), 0o644); err != nil {
		b.t.Fatal(err)
	}
}

// start starts a server, and stops it at the end of the test.
func (b *unmanagedCluster) start(data, host string, args ...string) {
	b.t.Helper()
	log := b.path(data + ".log")
	options := strings.Join(append([]string{"-c listen_addresses=" + host, "-c port=" + b.port, "-c unix_socket_directories=" + b.path(data+".run")}, args...), " ")
	if err := errors.Join(os.Mkdir(b.path(data+".run"), 0o755), os.Chown(b.path(data+".run"), int(b.as.UID), int(b.as.GID))); err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() {
		if text, _ := os.ReadFile(log); b.t.Failed() {
			b.t.Logf("%s:\n%s", log, text)
		}
	})
	b.run("pg_ctl", "start", "-w", "-D", b.path(data), "-l", log, "-o", options)
	b.t.Cleanup(func() { b.run("pg_ctl", "stop", "-m", "immediate", "-D", b.path(data)) })
}

func (b *unmanagedCluster) conninfo(hosts string) string {
	return fmt.Sprintf("host=%s port=%s user=postgres password=%s dbname=postgres", hosts, b.port, secret)
}

func (b *unmanagedCluster) sql(host string, statements ...string) {
	b.t.Helper()
	b.sqlIn(host, "postgres", statements...)
}

func (b *unmanagedCluster) sqlIn(host, database string, statements ...string) {
	b.t.Helper()
	conn, err := pgx.Connect(b.t.Context(), b.conninfo(host)+" dbname="+database)
	if err != nil {
		b.t.Fatal(err)
	}
	defer conn.Close(context.Background())
	for _, s := range statements {
		if _, err := conn.Exec(b.t.Context(), s); err != nil {
			b.t.Fatalf("%s: %v", s, err)
		}
	}
}

// setUp creates a primary with settings from several sources, and clones a standby with pg_basebackup -R.
func (b *unmanagedCluster) setUp() {
	b.write("password", secret+"\n")
	b.run("initdb", "-D", b.path("a"), "-U", "postgres", "--pwfile="+b.path("password"), "-N", "--locale=C", "--encoding=UTF8")
	b.write("conf.d/10-app.conf", `
max_connections = 130
shared_buffers = 16MB
work_mem = '3000kB'
log_line_prefix = '%m [%p] "%a" ''x'' '
unix_socket_permissions = 0770
archive_mode = on
archive_command = 'test -e /x || true %p /srv/%f'
restore_command = 'cp /srv/%f %p'
ssl_passphrase_command = 'echo `+secret+`'
app.password = '`+secret+`'
app.region = 'north'
tcp_keepalives_idle = 77
wal_level = logical
fsync = off
`)
	b.write("admins", "ann \"bob smith\"\n")
	conf, err := os.ReadFile(b.path("a", "postgresql.conf"))
	if err != nil {
		b.t.Fatal(err)
	}
	b.write("a/postgresql.conf", string(conf)+"include_dir '"+b.path("conf.d")+"'\n")
	b.write("a/pg_hba.conf", `# rules
local all all trust
host  replication,"my db"  @`+b.path("admins")+`  10.1.0.0 255.255.0.0  md5
host all all 127.0.0.0/8 md5   # the tests
host replication all 127.0.0.0/8 md5
host all all samenet ldap ldapserver=x ldaptls=1 ldapprefix="cn=" ldapsuffix=", dc=x"
hostssl all all 10.8.0.0/16 cert map=admins
host all all 10.9.9.9/32 ldap ldapserver=x ldapbasedn=dc=x ldapbindpasswd=`+secret+`
`)
	b.write("a/pg_ident.conf", "# maps\nadmins  ann postgres # she may\n")
	b.start("a", primaryHost, "-c max_wal_senders=7")
	b.sql(primaryHost, "ALTER SYSTEM SET statement_timeout = '90s'", "ALTER ROLE postgres SET work_mem = '99MB'", "SELECT pg_reload_conf()",
		"SELECT pg_create_physical_replication_slot('standby_1'), pg_create_physical_replication_slot('barman', true), pg_create_physical_replication_slot('old_archive')")
	b.run("pg_basebackup", "-D", b.path("b"), "-R", "-S", "standby_1", "-c", "fast", "-d", b.conninfo(primaryHost))
	b.start("b", standbyHost, "-c max_wal_senders=7 -c max_standby_streaming_delay=5min -c archive_mode=off")
	hba, err := os.ReadFile(b.path("a/pg_hba.conf"))
	if err != nil {
		b.t.Fatal(err)
	}
	b.write("a/pg_hba.conf", string(hba)+"local all eve  rejct\n") // the server keeps its previous rules
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(20 * time.Millisecond) {
		f, err := find(b.t.Context(), b.conninfo(primaryHost))
		if err == nil && len(f.servers[0].receivers) == 1 && f.servers[0].receivers[0].replays {
			return
		}
		if time.Now().After(deadline) {
			b.t.Fatalf("the standby does not stream: %+v %v", f.servers, err)
		}
	}
}

func TestImportUnmanagedServers(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	b := newUnmanagedCluster(t)
	b.setUp()
	draft, err := FromServers(t.Context(), b.conninfo(standbyHost), "orders")
	if err != nil {
		t.Fatal(err)
	}
	text := string(draft.Text())
	if t.Failed() || testing.Verbose() {
		t.Log("\n" + text)
	}
	t.Run("the result is a valid, formatted spec without secrets", func(t *testing.T) {
		parsed, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "spec", Text: []byte(text)}}, hclspec.Options{})
		if diagnostics.HasErrors() {
			t.Fatal(diagnostics)
		}
		if parsed.Digest() != draft.Spec.Digest() {
			t.Error("the text differs from the draft")
		}
		if formatted, err := hclspec.Format("spec", []byte(text)); err != nil || !bytes.Equal(formatted, []byte(text)) {
			t.Errorf("ramctrl spec fmt changes the text: %v\n%s", err, formatted)
		}
		if strings.Contains(text, secret) {
			t.Errorf("the text contains a secret")
		}
	})
	t.Run("the primary is discovered through the standby", func(t *testing.T) {
		nodes := draft.Spec.Nodes
		if len(nodes) != 2 || nodes[0].Host != primaryHost || nodes[1].Host != standbyHost ||
			nodes[0].DataDir != b.path("a") || strconv.Itoa(nodes[1].Ports.Postgres) != b.port {
			t.Errorf("%+v", nodes)
		}
		if len(draft.Missing) > 0 {
			t.Errorf("missing: %q", draft.Missing)
		}
		if slots := draft.Spec.Slots; len(slots) != 1 || slots[0].Name != "barman" {
			t.Errorf("slots %+v", slots)
		}
	})
	t.Run("no setting changes", func(t *testing.T) { b.wantSettings(t, draft.Spec) })
	t.Run("the defaults are those of this version", func(t *testing.T) {
		f, err := find(t.Context(), b.conninfo(primaryHost))
		if err != nil {
			t.Fatal(err)
		}
		for name, value := range defaults(f.servers[0].major) {
			if known, _ := pg.LookupSetting(name, f.servers[0].major); !known.Equal(value, f.servers[0].settings[name].defaultValue) {
				t.Errorf("%s is %s by default", name, f.servers[0].settings[name].defaultValue)
			}
		}
	})
	t.Run("lines of pg_hba.conf keep their order, with included files", func(t *testing.T) {
		want := []string{
			"local all all trust",
			`host replication,"my db" ann,"bob smith" 10.1.0.0/16 md5`,
			"host all all 127.0.0.0/8 md5",
			"host replication all 127.0.0.0/8 md5",
			`host all all samenet ldap ldapserver=x ldaptls=1 ldapprefix="cn=" ldapsuffix=", dc=x"`,
			"hostssl all all 10.8.0.0/16 cert map=admins",
		}
		if got := strings.Join(draft.Spec.Postgres.HBA, "\n"); got != strings.Join(want, "\n") {
			t.Errorf("%s", got)
		}
	})
	t.Run("values are the configured ones, even over a Unix socket", func(t *testing.T) {
		conn, err := pgx.Connect(t.Context(), b.conninfo(b.path("a.run")))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(context.Background())
		s, err := readServer(t.Context(), conn)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.text("tcp_keepalives_idle"); got != "77" {
			t.Errorf("tcp_keepalives_idle = %s, want 77", got)
		}
		if strings.Contains(text, "(disabled)") {
			t.Error("a command is reported as disabled")
		}
	})
	t.Run("Unix sockets are enough where TCP needs a password", b.importThroughSockets)
	t.Run("maps of pg_ident.conf are imported", func(t *testing.T) {
		if got := draft.Spec.Postgres.Ident; len(got) != 1 || got[0] != "admins ann postgres" {
			t.Errorf("%q", got)
		}
	})
	t.Run("comments name the source and the omitted settings", func(t *testing.T) {
		for _, want := range []string{
			"conf.d/10-app.conf:2\n", "postgresql.auto.conf:3\n", "# command line", "pg_hba.conf:3\n",
			"Left out: fsync = off (" + b.path("conf.d/10-app.conf:15") + "): fsync", "Left out: restore_command = ", "Left out: app.password (", "Left out: slot old_archive: ", "Left out: host all all 10.9.9.9/32 ldap",
			"Left out: local all eve rejct (pg_hba.conf:9): PostgreSQL cannot parse this line", `invalid authentication method "rejct"`,
		} {
			if !strings.Contains(text, want) {
				t.Errorf("%q is missing", want)
			}
		}
	})
	t.Run("node names are taken from repmgr", b.importFromRepmgr)
}

// wantSettings checks that the servers would keep their settings under ram, except for the settings that ram must
// change or omit.
func (b *unmanagedCluster) wantSettings(t *testing.T, c *spec.Cluster) {
	needed := map[string]bool{"cluster_name": true, "wal_log_hints": true, "fsync": true, "restore_command": true, "ssl_passphrase_command": true, "password_encryption": true}
	for _, n := range c.Nodes {
		conn, err := pgx.Connect(t.Context(), b.conninfo(n.Host))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(context.Background())
		s, err := readServer(t.Context(), conn)
		if err != nil {
			t.Fatal(err)
		}
		planned := pgconf.SettingsFor(c, n)
		pgconf.SetLoginTimeout(planned)
		for name, current := range s.settings {
			known, _ := pg.LookupSetting(name, s.major)
			value, set := planned[strings.ToLower(name)]
			if !set {
				value = current.defaultValue
			}
			if now := s.effective(known, name); !known.Equal(now, value) && !needed[name] &&
				!strings.HasPrefix(name, "app.password") && !isHandledSeparately(name) {
				t.Errorf("node %s: %s would change from %q to %q", n.Name, name, now, value)
			}
		}
	}
}

func isHandledSeparately(name string) bool {
	return name != "listen_addresses" && slices.Contains(handledSeparately, name)
}

func TestErrorsNameTheNextAction(t *testing.T) {
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := closed.Addr().(*net.TCPAddr).Port
	closed.Close()
	_, err = FromServers(t.Context(), fmt.Sprintf("host=127.0.0.1 port=%d user=postgres password=%s", port, secret), "")
	if err == nil || !strings.Contains(err.Error(), "specify a running server of the cluster and a superuser") ||
		strings.Contains(err.Error(), secret) {
		t.Errorf("%v", err)
	}
	if _, err = FromServers(t.Context(), "host=127.0.0.1 password="+secret+" port=x", ""); err == nil || strings.Contains(err.Error(), secret) {
		t.Errorf("%v", err)
	}
}

func TestWithAddressKeepsOtherParameters(t *testing.T) {
	for _, conninfo := range []string{
		"host=a,b port=1,2 user=admin password='p w' dbname=postgres sslmode=disable",
		"postgresql://admin:p%20w@a:1,b:2/postgres?sslmode=disable",
		"postgres://admin:p%20w@/postgres?sslmode=disable&host=a&port=1",
	} {
		text, err := withAddress(conninfo, address{host: "fd00::7", port: 5433})
		if err != nil {
			t.Fatal(err)
		}
		config, err := pgx.ParseConfig(text)
		if err != nil {
			t.Fatalf("%s: %v", conninfo, err)
		}
		if config.Host != "fd00::7" || config.Port != 5433 || config.User != "admin" || config.Password != "p w" ||
			config.Database != "postgres" || len(config.Fallbacks) > 0 {
			t.Errorf("%s: %s:%d, user %s, %d more", conninfo, config.Host, config.Port, config.User, len(config.Fallbacks))
		}
	}
}

func TestHBAOptionsAreCopiedVerbatim(t *testing.T) {
	lines := strings.Split(`host peer,"all" peer 10.0.0.0 255.0.0.0 peer map=a # x
host all all all gss include_realm=0,krb_realm="A B"
hostssl all all all cert \
  clientname=DN \
  map=b
local all md5 md5
local all ident ident map=c`, "\n")
	for number, want := range map[int]string{1: "map=a", 2: `include_realm=0 krb_realm="A B"`, 3: "clientname=DN map=b", 6: "", 7: "map=c"} {
		method := map[int]string{1: "peer", 2: "gss", 3: "cert", 6: "md5", 7: "peer"}[number]
		if got := strings.Join(hbaOptions(lines, number, method), " "); got != want {
			t.Errorf("line %d: %q, want %q", number, got, want)
		}
	}
}

func TestUnreadableRuleIsShownWithoutSecrets(t *testing.T) {
	lines := []string{"local all eve  rejct", "host all all all ldap ldapserver=x \\", "  ldapbindpaswd=" + secret}
	if text, reason := unreadableRule(lines, 1, "invalid method"); text != "local all eve rejct" || !strings.HasSuffix(reason, ": invalid method") {
		t.Errorf("%q: %q", text, reason)
	}
	if text, reason := unreadableRule(lines, 2, "unknown option "+secret); text != "host all all all ldap ..." || strings.Contains(reason, secret) {
		t.Errorf("%q: %q", text, reason)
	}
}

// "standby" is a keyword in backup blocks, so it cannot be a node name.
func TestNodesAreNumberedIfAHostHasAReservedName(t *testing.T) {
	if got := nodeNames([]*server{{hostname: "primary"}, {hostname: "db"}}); got[0] != "node1" || got[1] != "node2" {
		t.Errorf("%q", got)
	}
}
