package specimport

import (
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/ramhq/ram/spec/hclspec"
)

var update = flag.Bool("update", false, "rewrite the golden files")

func file(t *testing.T, name string) File {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return File{Name: name, Text: text}
}

func TestPatroniFiles(t *testing.T) {
	dynamic := file(t, "dynamic.yml")
	for golden, p := range map[string]Patroni{
		"both.hcl":  {Members: []File{file(t, "a.yml"), file(t, "b.yml")}, Dynamic: &dynamic},
		"alone.hcl": {Members: []File{file(t, "a.yml")}},
	} {
		t.Run(golden, func(t *testing.T) {
			draft, err := FromPatroni(t.Context(), p, 15, "")
			if err != nil {
				t.Fatal(err)
			}
			got, path := draft.Text(), filepath.Join("testdata", golden)
			if *update {
				if err := os.WriteFile(path, got, 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(want), string(got)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			if strings.Contains(string(got), "hidden") {
				t.Error("a password is in the spec")
			}
			// The system identifier is available only from the servers.
			_, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "spec", Text: got}}, hclspec.Options{})
			if n := diagnostics.Errors(); n != 1 {
				t.Errorf("got %d errors, want 1: %v", n, diagnostics)
			}
		})
	}
}

func TestInvalidPatroniFilesAreRejected(t *testing.T) {
	a, b := file(t, "a.yml"), file(t, "b.yml")
	b.Text = []byte(strings.Replace(string(b.Text), "orders_db", "other", 1))
	for want, p := range map[string]Patroni{
		"specify the files of one cluster":     {Members: []File{a, b}},
		"specify Patroni's configuration file": {Members: []File{file(t, "dynamic.yml")}},
		"not.yml: ":                            {Members: []File{{Name: "not.yml", Text: []byte("a: b: c")}}},
		"set it with --postgres-version":       {Members: []File{{Name: "a.yml", Text: a.Text}}},
	} {
		version := 15
		if strings.Contains(want, "version") {
			version = 0
		}
		if _, err := FromPatroni(t.Context(), p, version, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v does not contain %q", err, want)
		}
	}
}

// An import must not turn archiving off just because archive_command contains a password.
func TestArchiveModeIsKeptIfTheCommandHasASecret(t *testing.T) {
	dynamic := file(t, "dynamic.yml")
	dynamic.Text = []byte(strings.Replace(string(dynamic.Text), "pgbackrest ", "env PGPASSWORD=hidden pgbackrest ", 1))
	draft, err := FromPatroni(t.Context(), Patroni{Members: []File{file(t, "a.yml")}, Dynamic: &dynamic}, 15, "")
	if err != nil {
		t.Fatal(err)
	}
	if got := draft.Spec.Postgres.Parameters["archive_mode"]; got != "on" {
		t.Errorf("archive_mode = %q, want on", got)
	}
	text := string(draft.Text())
	if !strings.Contains(text, "Left out: archive_command (dynamic.yml:5): a spec must not contain secrets") || strings.Contains(text, "hidden") {
		t.Error(text)
	}
}

// The REST API takes precedence over bootstrap.dcs.
func TestDynamicConfigComesFromPatroniAPI(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/config":
			fmt.Fprint(w, `{"slots": {"cdc": {"type": "logical", "database": "shop", "plugin": "pgoutput"}}, "postgresql": {"parameters": {"max_connections": 140}}}`)
		case "/cluster":
			fmt.Fprint(w, `{"members": [{"name": "db-a", "host": "127.0.0.1", "port": 1, "api_url": "http://127.0.0.1:8009/patroni", "tags": {"failover_priority": 7, "rack": "r1", "nosync": true}}]}`)
		}
	}))
	defer api.Close()
	member := file(t, "a.yml")
	member.Text = []byte(strings.NewReplacer("10.0.0.11:8008", strings.TrimPrefix(api.URL, "http://"), "10.0.0.11:5433", "127.0.0.1:1").Replace(string(member.Text)))
	draft, err := FromPatroni(t.Context(), Patroni{Members: []File{member}, Transport: new(http.Transport)}, 15, "")
	if err != nil {
		t.Fatal(err)
	}
	c := draft.Spec
	if c.Postgres.Parameters["max_connections"] != "140" || len(c.Slots) != 1 || c.Slots[0].Database != "shop" {
		t.Errorf("%+v", c)
	}
	if n := c.Nodes[0]; n.Name != "db-a" || n.Ports.Health != 8009 || n.Priority != 700 || n.Tags["rack"] != "r1" || len(n.Tags) != 1 {
		t.Errorf("%+v", n)
	}
	if text := string(draft.Text()); !strings.Contains(text, "Left out: tag nosync of db-a: ") ||
		!strings.Contains(text, "Not read: could not connect to 127.0.0.1:1 as ") {
		t.Error(text)
	}
}

// Debian's configuration has no password for the superuser: Patroni uses the Unix socket of its host.
func TestFromPatroniCopiesSettingsToUnreadMembers(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	if os.Geteuid() != 0 {
		t.Skip("needs root, so that PostgreSQL runs as a separate user")
	}
	t.Setenv("PGPASSFILE", "/dev/null")
	b := newUnmanagedCluster(t)
	b.run("initdb", "-D", b.path("a"), "-U", "postgres", "-N", "--locale=C", "--encoding=UTF8")
	b.write("a/pg_hba.conf", "local all all peer\nhost all all 127.0.0.0/8 md5\n")
	b.start("a", primaryHost, "-c cluster_name=15-main")
	member := File{Name: "config.yml", Text: fmt.Appendf(nil, `
scope: 15-main
name: db-a
postgresql:
  listen: "*:%[1]s"
  connect_address: %[2]s:%[1]s
  data_dir: %[3]s
  authentication: {superuser: {username: postgres, password: }}
  parameters: {unix_socket_directories: %[3]s.run/}
`, b.port, primaryHost, b.path("a"))}
	other := File{Name: "b.yml", Text: []byte(strings.NewReplacer("db-a", "db-b", primaryHost, standbyHost).Replace(string(member.Text)))}
	draft, err := FromPatroni(t.Context(), Patroni{Members: []File{member, other}, Transport: new(http.Transport), ReadFile: os.ReadFile}, 0, "")
	if err != nil {
		t.Fatal(err)
	}
	nodes, text := draft.Spec.Nodes, string(draft.Text())
	if len(nodes) != 2 || nodes[0].Name != "db-a" || nodes[0].Host != primaryHost || nodes[1].Name != "db-b" ||
		nodes[1].Host != standbyHost || nodes[1].DataDir != b.path("a") || len(nodes[1].Parameters) > 0 {
		t.Errorf("%+v", nodes)
	}
	if !strings.Contains(text, "This server was not read.") || len(draft.Missing) != 1 {
		t.Errorf("missing: %q\n%s", draft.Missing, text)
	}
	// Patroni's files may come from other hosts, so a local server with another cluster_name is ignored.
	member.Text = []byte(strings.Replace(string(member.Text), "15-main", "other", 1))
	draft, err = FromPatroni(t.Context(), Patroni{Members: []File{member}, Transport: new(http.Transport), ReadFile: os.ReadFile}, 15, "")
	if err != nil {
		t.Fatal(err)
	}
	if id := draft.Spec.Bootstrap.Existing.SystemIdentifier; id != "" && id != "0" || len(draft.Missing) != 1 {
		t.Errorf("the spec describes a server of another cluster: %s, missing: %q", id, draft.Missing)
	}
}

// Patroni prefers the member with the highest priority. The default is 1.
func TestPrioritiesKeepTheirOrder(t *testing.T) {
	for tags, want := range map[string]int{
		"{}": 100, "{failover_priority: 1}": 100, "{failover_priority: 2}": 200, "{failover_priority: 0}": 0, "{failover_priority: -1}": 0,
		"{nofailover: true, failover_priority: 2}": 0, "{nofailover: yes}": 0, "{nofailover: True}": 0, "{nofailover: no}": 100,
	} {
		var parsed map[string]yaml.Node
		if err := yaml.Unmarshal([]byte(tags), &parsed); err != nil {
			t.Fatal(err)
		}
		if got := priorityOf(parsed); got != want {
			t.Errorf("%s: %d, want %d", tags, got, want)
		}
	}
}

// On the host where ramctrl runs, the member's data_dir may hold the data of another cluster.
func TestFromPatroniIgnoresOtherClustersData(t *testing.T) {
	for name, want := range map[string]bool{"orders_db": true, "orders_db2": false, "": false} {
		p := Patroni{Members: []File{file(t, "a.yml")}, ReadFile: func(path string) ([]byte, error) {
			switch filepath.Base(path) {
			case "PG_VERSION":
				return []byte("15\n"), nil
			case "postmaster.opts":
				return fmt.Appendf(nil, `/usr/lib/postgresql/15/bin/postgres "-D" "/data" "--cluster_name=%s"`, name), nil
			}
			return nil, os.ErrNotExist
		}}
		if _, err := FromPatroni(t.Context(), p, 0, ""); (err == nil) != want {
			t.Errorf("%q: %v", name, err)
		}
	}
}
