package differences

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// server is a running primary.
type server struct {
	shell
	dataDir string
}

// startCluster runs the spec that ramctrl init writes, and returns it with its primary.
func startCluster(t *testing.T, c *cluster.Cluster, major int) (*spec.Cluster, server) {
	_, url := cluster.EmptyRepository(t)
	dir := filepath.Join(t.TempDir(), "init")
	c.CtlOK("init", dir, "--name", cluster.Name, "--hosts", c.Host("a")+","+c.Host("b")+","+c.Host("c"),
		"--postgres", fmt.Sprint(major), "--memory", "1GB", "--cpus", "2", "--disk", "100GB",
		"--clients", "192.0.2.0/24", "--backup-url", url)
	written, err := os.ReadFile(filepath.Join(dir, cluster.Name+".hcl"))
	must(t, err)

	// This replaces the playbook. A busy machine must cause no failover.
	c.CtlOK("backup", "keygen", "--out", filepath.Join(dir, "backup.key"))
	must(t, os.WriteFile(filepath.Join(dir, "app.password"), []byte("secret\n"), 0o600))
	text := strings.NewReplacer("/etc/ram", dir, "  postgres {\n", fmt.Sprintf(
		"failover {\nautomatic = false\nlease = \"1m\"\n}\npostgres {\nbin_dir = %q\n", pgtest.BinDirOf(t, major),
	)).Replace(string(written))
	declared, problems := hclspec.Parse([]hclspec.Source{{Name: "init.hcl", Text: []byte(text)}}, hclspec.Options{})
	if declared == nil {
		t.Fatal(problems)
	}
	c.SetSpec(text)
	c.Start(cluster.ABC...)
	c.Apply("")
	c.AwaitConverged()
	return declared, server{newShell(t, major, "PGHOST="+filepath.Join(c.StateDir("a"), "run")), c.DataDir("a")}
}

// startPlain runs initdb in dir, and gives the server what a spec declares. A fixed locale and time zone stand for those
// of a host.
func startPlain(t *testing.T, dir string, declared *spec.Cluster) server {
	s := server{newShell(t, declared.Postgres.Version, "PGHOST="+dir, "LC_ALL=C.UTF-8", "TZ=CET-1"), filepath.Join(dir, "data")}
	must(t, s.User.WithRoot().MakeDir(dir))
	s.run(t, "initdb", "--no-sync", "-U", "postgres", "-D", s.dataDir)

	// The machine's own server may have the default address and socket.
	parameters := map[string]string{"listen_addresses": "", "unix_socket_directories": dir}
	maps.Copy(parameters, declared.Postgres.Parameters)
	maps.Copy(parameters, declared.DerivedParameters(declared.Nodes[0]))
	for name, value := range parameters {
		s.appendLine(t, "postgresql.conf", fmt.Sprintf("%s = '%s'", name, value))
	}
	for _, line := range declared.Postgres.HBA {
		s.appendLine(t, "pg_hba.conf", line)
	}
	t.Cleanup(func() {
		stop := program.Command{Program: "pg_ctl", Args: []string{"stop", "-m", "immediate", "-D", s.dataDir}}
		must(t, s.Run(context.Background(), stop))
	})
	s.run(t, "pg_ctl", "start", "-t", fmt.Sprint(cluster.Timeout.Seconds()), "-D", s.dataDir, "-l", filepath.Join(dir, "log"))
	for _, role := range declared.Roles {
		s.sql(t, "postgres", "CREATE USER "+role.Name)
	}
	for _, db := range declared.Databases {
		if db.Name != "postgres" {
			s.sql(t, "postgres", "CREATE DATABASE "+db.Name+" OWNER "+db.Owner)
		}
		for _, extension := range db.Extensions {
			s.sql(t, db.Name, "CREATE EXTENSION "+extension.Name)
		}
	}
	return s
}

func (s server) appendLine(t *testing.T, file, line string) {
	path := filepath.Join(s.dataDir, file)
	text, err := os.ReadFile(path)
	must(t, err)
	must(t, s.User.WriteFile(path, fmt.Appendln(text, line)))
}

// facts are the properties of a server, by name. For a rule or an object, the name is its definition.
type facts map[string]string

// present is the value of a fact that only exists or not.
const present = "present"

// observe returns the settings, the control data, the access rules and the catalogs of a server.
func (s server) observe(t *testing.T) facts {
	found := facts{}
	// On a Unix socket, the current value of a TCP setting is always zero. The omitted settings are computed from others.
	const settings = `SELECT name, CASE WHEN name ~ '^tcp_' THEN concat(reset_val, unit) ELSE current_setting(name) END
		FROM pg_settings WHERE name !~ '^shared_memory_size|^num_os_semaphores$'`
	for line := range strings.SplitSeq(s.sql(t, "postgres", settings), "\n") {
		name, value, _ := strings.Cut(line, "|")
		found[name] = value
	}
	for line := range strings.Lines(s.run(t, "pg_controldata", s.dataDir)) {
		if name, value, _ := strings.Cut(line, ":"); !variableControlData.MatchString(name) {
			found[name] = strings.TrimSpace(value)
		}
	}
	for _, file := range []string{"pg_hba.conf", "pg_ident.conf"} {
		text, err := os.ReadFile(filepath.Join(s.dataDir, file))
		must(t, err)
		// Both are the test's user, unless that is root.
		users := strings.NewReplacer(`"root"`, "USER", `"`+s.User.Name+`"`, "USER", "127.0.0.0/8", "NODE")
		found.addLines(users.Replace(string(text)))
	}
	found.addLines(s.run(t, "pg_dumpall", "--no-role-passwords"))
	found.addLines(s.sql(t, "postgres", "SELECT 'slot ' || slot_name FROM pg_replication_slots"))
	for database := range strings.FieldsSeq(s.sql(t, "postgres", "SELECT datname FROM pg_database WHERE datallowconn")) {
		found.addLines(s.sql(t, database, s.sql(t, database, listObjects)))
	}
	return found
}

// variableControlData matches the lines of pg_controldata that differ between any two servers, or repeat a setting.
var variableControlData = regexp.MustCompile(`(?i)latest checkpoint|system identifier|last modified|nonce| setting$`)

// listObjects returns a query for all objects of a database. A dump omits those in the system's schemas.
const listObjects = `SELECT string_agg(format(
		$$SELECT concat(type, ' ', identity, ' in ', current_database()) FROM %I, pg_identify_object(tableoid, oid, 0)$$,
		relname), ' UNION ALL ')
	FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attname = 'oid'
	WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r' AND NOT relisshared AND relname <> 'pg_enum'`

// addLines adds each line of a text as a fact, except comments and the commands of psql.
func (f facts) addLines(text string) {
	for line := range strings.Lines(text) {
		line = strings.Join(strings.Fields(line), " ")
		if line != "" && !strings.ContainsAny(line[:1], `#-\`) {
			f[line] = present
		}
	}
}
