package interfaces

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// tripwires stand in for the targets of a production spec, and record every use of them.
type tripwires struct {
	// address accepts connections. dir is empty and writable by all users, and program creates a file in it.
	address, dir, program string

	mu          sync.Mutex
	connections []string
}

// untouched is the modification time of the directory until a file is created in it, even a temporary one.
var untouched = time.Unix(1e9, 0)

func newTripwires(t *testing.T, d *devCluster) *tripwires {
	t.Helper()
	w := &tripwires{dir: d.Dir("real"), program: d.Dir("hook")}
	w.address = w.listen(t, d.Host("a")+":0")
	if err := os.Mkdir(w.dir, 0o777); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(w.dir, 0o777); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(w.dir, untouched, untouched); err != nil {
		t.Fatal(err)
	}
	if err := testenv.WriteProgram(w.program, []byte("#!/bin/sh\ntouch "+w.dir+"/ran\n")); err != nil {
		t.Fatal(err)
	}
	return w
}

// listen records the connections to an address until the test ends, and returns the address with its port.
func (w *tripwires) listen(t *testing.T, address string) string {
	t.Helper()
	listener, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			w.mu.Lock()
			w.connections = append(w.connections, conn.LocalAddr().String())
			w.mu.Unlock()
			conn.Close()
		}
	}()
	return listener.Addr().String()
}

func (w *tripwires) check(t *testing.T) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.connections) > 0 {
		t.Errorf("real targets have received connections: %q", w.connections)
	}
	if info, err := os.Stat(w.dir); err != nil || !info.ModTime().Equal(untouched) {
		entries, _ := os.ReadDir(w.dir)
		t.Errorf("the real directory was modified, and has %v (error %v)", entries, err)
	}
}

// productionSpec has tripwires, or files that do not exist, wherever a spec can name something outside.
const productionSpec = `cluster "orders" {
  source "git" {
    url        = "https://ADDRESS/specs.git"
    path       = "orders.hcl"
    interval   = "1s"
    token_file = "/no_such/git.token"
  }
  postgres {
    version     = VERSION
    user        = "no_such"
    bin_dir     = "/no_such/bin"
    wal_dir     = "REAL"
    tls_ca_file = "/no_such/ca.crt"
    resources { memory = "2TB" }
    parameters = {
      timezone                 = "Europe/Stockholm"
      shared_preload_libraries = "pg_stat_statements"
      wal_level                = "logical"
      wal_buffers              = "1GB"
      huge_pages               = "on"
      archive_command          = "PROGRAM %p"
      logging_collector        = true
      log_directory            = "REAL"
      unix_socket_directories  = "REAL"
      listen_addresses         = "*"
      ssl_cert_file            = "/no_such/server.crt"
      ssl_key_file             = "/no_such/server.key"
      ssl_passphrase_command   = var.hidden
    }
    hba = [
      "hostssl orders app 10.0.0.0/8 scram-sha-256",
      "hostssl all all all cert",
      "host all all all ldap ldapurl=ldap://ADDRESS/dc=example?uid",
    ]
  }
  node "a" {
    host     = "@a"
    data_dir = "REAL/a"
    ports { health = HEALTH }
  }
  node "b" { host = "db2.invalid" }
  node "w" {
    host    = "192.0.2.13"
    witness = true
  }
  api {
    tls_cert_file = "/no_such/api.crt"
    tls_key_file  = "/no_such/api.key"
  }
  pooler {
    hook {
      hold   = ["PROGRAM"]
      resume = ["PROGRAM"]
    }
  }
  endpoint {
    names   = ["orders.invalid"]
    address = "192.0.2.10"
    command = ["PROGRAM"]
  }
  notify "web" {
    url    = "http://ADDRESS/hook"
    events = ["all"]
  }
  notify "pager" {
    command = ["PROGRAM"]
    events  = ["all"]
  }
  repository "main" {
    url           = "s3://backups/orders?region=eu-north-1&endpoint=http://ADDRESS"
    storage_class = "STANDARD_IA"
    encryption { key_file = "/no_such/backup.key" }
  }
  repository "second" { url = "file://REAL" }
  archive {
    repository = "main"
    copy_to    = ["second"]
  }
  backup "nightly" {
    repository = "main"
    schedule   = "30 1 * * *"
  }
  bootstrap {
    restore { repository = "main" }
  }
  slot "changes" {
    plugin   = "pgoutput"
    database = "undeclared"
  }
  role "app" {
    login         = true
    password_file = "/no_such/app.password"
    parameters    = { timezone = "Asia/Tokyo", session_preload_libraries = "auto_explain" }
  }
  role "report" {
    login    = true
    password = "age:YWdlLWVuY3J5cHRpb24ub3JnL3Yx"
  }
  database "orders" {
    owner      = "app"
    tablespace = "fast"
    extension "pg_trgm" {}
  }
}
variable "hidden" {
  sensitive = true
  default   = "PROGRAM"
}
`

// installedVersion returns the major version of PostgreSQL that the tests use.
func installedVersion(t *testing.T) string {
	t.Helper()
	installed, err := pgtest.Installed()
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(installed.Major)
}

// newProduction returns a dev cluster that has not started, and the text of productionSpec for its tripwires. The
// spec's ports.health is in use on all addresses of this machine.
func newProduction(t *testing.T) (*devCluster, *tripwires, string) {
	t.Helper()
	d := newDev(t, cluster.ThreeNodes)
	w := newTripwires(t, d)
	for _, port := range []string{"5432", "8080", "7400"} {
		w.listen(t, d.Host("a")+":"+port)
	}
	taken, err := net.Listen("tcp", ":0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { taken.Close() })
	text := strings.NewReplacer(
		"ADDRESS", w.address, "REAL", w.dir, "PROGRAM", w.program, "VERSION", installedVersion(t),
		"HEALTH", fmt.Sprint(taken.Addr().(*net.TCPAddr).Port),
	).Replace(productionSpec)
	return d, w, text
}

func TestDevRunsACopyOfAProductionSpec(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	d, w, text := newProduction(t)
	d.WriteSpec("specs", text)

	var result struct {
		Replaced []struct{ Object, Attribute string }
	}
	if err := json.Unmarshal([]byte(d.dev("up", d.spec, "-o", "json")), &result); err != nil {
		t.Fatal(err)
	}
	var listed []string
	for _, r := range result.Replaced {
		listed = append(listed, strings.TrimSpace(r.Object+" "+r.Attribute))
	}
	for _, want := range []string{
		"source", "endpoint", "pooler", "notify web", "bootstrap", "repository main url", "node b host",
		"node a ports.health", "postgres parameters.archive_command", "postgres hba[2]", "role report password",
	} {
		if !slices.Contains(listed, want) {
			t.Errorf("%q is not among the replacements %q", want, listed)
		}
	}
	if got := d.sql("b", "show timezone"); got != "Europe/Stockholm" {
		t.Errorf("the standby has the time zone %q", got)
	}

	// An application connects with the generated password.
	password, err := os.ReadFile(filepath.Join(d.dir, "copy.d", "app.password"))
	if err != nil {
		t.Fatal(err)
	}
	installed, _ := pgtest.Installed()
	primary := d.converged().Nodes[0]
	psql := exec.Command(filepath.Join(installed.Dir, "psql"), "-XAtc", "select similarity('a', 'a')",
		fmt.Sprintf("host=%s port=%d user=app dbname=orders", primary.Host, primary.Port))
	psql.Env = cluster.Environment("PGPASSWORD=" + strings.TrimSpace(string(password)))
	if output, err := psql.CombinedOutput(); err != nil || string(output) != "1\n" {
		t.Errorf("psql as app: %v: %s", err, output)
	}

	// These operations would archive, run the hooks, move the endpoint and send notifications.
	d.ctl("backup", "create")
	d.ctl("switchover", "--to", "b", "--auto-approve")

	if r := d.tryCtl("apply", d.spec, "--auto-approve"); r.Code != 1 || !strings.Contains(r.Stdout, `this cluster is "orders-dev"`) {
		t.Errorf("the original was not rejected: %s", r)
	}

	d.WriteSpec("specs", strings.Replace(text, "Europe/Stockholm", "Europe/Oslo", 1))
	if output := d.dev("up", d.spec); !strings.Contains(output, "with these replacements") {
		t.Errorf("dev up does not list the replacements:\n%s", output)
	}
	if got := d.sql("", "show timezone"); got != "Europe/Oslo" {
		t.Errorf("after a second dev up, the time zone is %q", got)
	}

	// The cluster may have a developer's data by now, so a mistake does not delete it.
	d.WriteSpec("specs", strings.Replace(text, "pg_trgm", "no_such", 1))
	if r := d.tryDev("up", d.spec); r.Code != 1 || !strings.Contains(r.Stderr, "ramctrl dev down") {
		t.Errorf("dev up with a mistake: %s", r)
	}
	d.sql("", "select")

	d.dev("down")
	d.checkGone()
	w.check(t)
}

func TestDevFailsForWhatOnlyPostgreSQLDetects(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, right, wrong string
		// line is a part of the line that the error must name, if that is not the line with the mistake.
		line      string
		isNightly bool
	}{
		{name: "library", right: `"pg_stat_statements"`, wrong: `"no_such"`},
		{name: "library of a role", right: "auto_explain", wrong: "no_such", line: `role "app"`},
		{name: "extension", right: "pg_trgm", wrong: "no_such"},
		{name: "time zone", right: "Europe/Stockholm", wrong: "Europe/no_such"},
		{name: "time zone of a role", right: "Asia/Tokyo", wrong: "Asia/no_such", line: `role "app"`, isNightly: true},
		{name: "output plugin", right: "pgoutput", wrong: "no_such", line: `slot "changes"`, isNightly: true},
		{name: "locale", right: "resources {", wrong: "locale = \"no_such.UTF-8\"\nresources {", isNightly: true},
		{name: "locale of a database", right: `tablespace = "fast"`, wrong: `locale = "no_such"`, line: `database "orders"`, isNightly: true},
		{name: "library of an extension", right: `"pg_trgm" {}`, wrong: `"pg_trgm" { preload = "no_such" }`, isNightly: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.isNightly {
				testenv.Nightly(t)
			}
			t.Parallel()
			d, w, text := newProduction(t)
			line := 1 + strings.Count(text[:strings.Index(text, cmp.Or(test.line, test.right))], "\n")
			d.WriteSpec("specs", strings.Replace(text, test.right, test.wrong, 1))

			r := d.tryDev("up", d.spec)
			t.Log(r.Stderr)
			want := regexp.MustCompile(fmt.Sprintf(`cluster\.hcl:%d:\d+: .*no_such`, line))
			if r.Code != 1 || !want.MatchString(r.Stderr) {
				t.Errorf("want exit code 1 and %s, got: %s", want, r)
			}
			d.checkGone()
			w.check(t)
		})
	}
}

func TestDevRunsWhatInitWrites(t *testing.T) {
	t.Parallel()
	d := newDev(t, cluster.ThreeNodes)
	w := newTripwires(t, d)
	code, output := cluster.CtlIn(t, d.Dir("specs"), "init", "clone", "--name", "orders",
		"--hosts", "192.0.2.11,192.0.2.12,192.0.2.13", "--endpoint", "192.0.2.10,orders.invalid",
		"--postgres", installedVersion(t), "--timezone", "Europe/Stockholm", "--memory", "512GB", "--cpus", "64",
		"--disk", "500GB", "--clients", "10.0.0.0/16", "--backup-url", "file://"+w.dir)
	if code != 0 {
		t.Fatal(output)
	}
	// A clone has no secrets, because Git ignores them.
	clone := filepath.Join(d.Dir("specs"), "clone")
	if err := os.RemoveAll(filepath.Join(clone, "secrets")); err != nil {
		t.Fatal(err)
	}
	programs, err := cluster.Programs()
	if err != nil {
		t.Fatal(err)
	}
	temporary := d.Dir("tmp")
	if err := os.Mkdir(temporary, 0o755); err != nil {
		t.Fatal(err)
	}
	// This is the command of the workflow. Without CI, it installs nothing.
	try := func() cluster.Result {
		script := exec.Command("./try-specs.sh", "orders.hcl")
		script.Dir = clone
		script.Env = cluster.Environment("PATH="+programs+":"+os.Getenv("PATH"), "TMPDIR="+temporary, "CI=")
		return d.Run("a", script)
	}
	if r := try(); r.Code != 0 || !strings.Contains(r.Stdout, "(3 ramds, 3 PostgreSQL servers)") {
		t.Errorf("the spec does not run: %s", r)
	}

	path := filepath.Join(clone, "orders.hcl")
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	cluster.WriteFile(t, path, strings.Replace(string(text), "pg_stat_statements", "no_such", 1))
	if r := try(); r.Code != 1 || !strings.Contains(r.Stderr, "no_such") {
		t.Errorf("the job does not fail for a misspelled library: %s", r)
	}

	// dev up needs no copy of a spec that has only loopback addresses, and does not apply such a spec.
	text, err = os.ReadFile(d.spec)
	if err != nil {
		t.Fatal(err)
	}
	misspelled := "database \"app\" {\n extension \"no_such\" {}\n}\npostgres {"
	cluster.WriteFile(t, path, strings.Replace(string(text), "postgres {", misspelled, 1))
	if r := try(); r.Code != 1 || !strings.Contains(r.Stdout+r.Stderr, "no_such") {
		t.Errorf("the job does not fail for a misspelled extension in a local spec: %s", r)
	}
	d.CheckNoProcess("tmp")
	w.check(t)
}

func TestDevRunsEveryExample(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	const examples = "../../examples"
	paths := []string{"ansible/orders.hcl", "docker/cluster.hcl", "split", "gitops/clusters/staging", "gitops/clusters/production"}
	files, err := filepath.Glob(examples + "/*.hcl")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		// That spec runs as it is written, on addresses that a demo may be using. TestTutorial covers it.
		if filepath.Base(file) != "quickstart.hcl" {
			paths = append(paths, filepath.Base(file))
		}
	}
	for _, path := range paths {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			d := newDev(t, cluster.ThreeNodes)
			root := d.Dir("examples")
			copyForInstalledVersion(t, examples, root)
			args := []string{filepath.Join(root, path)}
			if path == "split" {
				args = append(args, "--var-file", filepath.Join(root, "split", "staging.vars"))
			}
			d.dev("up", args...)
			if got := d.sql("", "select pg_is_in_recovery()"); got != "f" {
				t.Errorf("the primary returns %q", got)
			}
			d.dev("down")
			d.checkGone()
		})
	}
}

// copyForInstalledVersion copies a directory to a new work tree, and sets the version of PostgreSQL in its specs.
func copyForInstalledVersion(t *testing.T, from, to string) {
	t.Helper()
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	cluster.WriteFile(t, filepath.Join(to, ".git"), "")
	version := regexp.MustCompile(`(?m)^( *(?:version|default) *= )1\d\b`)
	err := filepath.WalkDir(to, func(path string, _ os.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".hcl" {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(path, version.ReplaceAll(text, []byte("${1}"+installedVersion(t))), 0o644)
	})
	if err != nil {
		t.Fatal(err)
	}
}
