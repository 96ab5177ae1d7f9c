package pgconf_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// The nodes connect to each other's hosts, so a server must listen on its host in addition to any other addresses.
func TestServerListensOnItsHostAndTheSpecsAddresses(t *testing.T) {
	for _, c := range []struct{ rule, host, named, want, moved string }{
		{"no other addresses", "10.0.0.11", "", "10.0.0.11", "10.0.0.11"},
		{"another address", "10.0.0.11", "localhost, 192.168.0.5", "localhost,192.168.0.5,10.0.0.11", "10.0.0.11"},
		{"the host is listed only once", "10.0.0.11", "10.0.0.11,localhost", "localhost,10.0.0.11", "10.0.0.11"},
		{"all addresses", "10.0.0.11", "*", "*", "10.0.0.99"},
		{"all addresses of the host's family", "10.0.0.11", "0.0.0.0", "0.0.0.0", "10.0.0.99"},
		{"all addresses of another family", "10.0.0.11", "::", "::,10.0.0.11", "10.0.0.99"},
		{"all IPv6 addresses", "fd00::11", "::", "::", "10.0.0.99"},
		{"a host name may resolve to either family", "db-1", "0.0.0.0", "0.0.0.0,db-1", "10.0.0.99"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			cluster := spec.NewCluster("demo")
			cluster.Postgres.Version = 15
			n := spec.NewNode("a", 1)
			n.Host = c.host
			if c.named != "" {
				n.Parameters = map[string]string{"Listen_Addresses": c.named}
			}
			listens := pgconf.SettingsFor(cluster, n)["listen_addresses"]
			if listens != c.want {
				t.Errorf("listens at %q, want %q", listens, c.want)
			}
			if got := pgconf.ReachableAt(listens, c.host); got != c.host {
				t.Errorf("reachable at %q", got)
			}
			if got := pgconf.ReachableAt(listens, "10.0.0.99"); got != c.moved {
				t.Errorf("until the restart with another host, the server is reachable at %q, want %q", got, c.moved)
			}
		})
	}
}

// Archiving by another tool continues, even if it includes the WAL of standbys.
func TestAnExternalArchiverIsKept(t *testing.T) {
	host := pgconf.HostValues{ArchiveCommand: "ramd wal push", RestoreCommand: "ramd wal fetch"}
	files := func(c *spec.Cluster) string {
		return pgconf.FilesFor(state.Assignment{
			Config: state.Config{Settings: pgconf.SettingsFor(c, spec.NewNode("a", 1))},
		}, host).Managed
	}
	cluster := spec.NewCluster("demo")
	cluster.Postgres.Version = 15
	cluster.Postgres.Parameters = map[string]string{"archive_mode": "always", "archive_command": "pgbackrest archive-push %p"}
	if text := files(cluster); !strings.Contains(text, "archive_command = 'pgbackrest archive-push %p'") || strings.Contains(text, "ramd wal") {
		t.Errorf("the command of the spec is replaced:\n%s", text)
	}
	cluster.Nodes, cluster.Archive = []spec.Node{spec.NewNode("a", 1)}, &spec.Archive{Repository: "main"}
	if text := files(cluster); !strings.Contains(text, "archive_command = 'ramd wal push # ramd forwards to a tool such as pgbackrest'") {
		t.Errorf("with an archive block, PostgreSQL must run ramd, and pgBackRest must find its name:\n%s", text)
	}
	cluster.Archive = nil
	delete(cluster.Postgres.Parameters, "archive_command")
	if text := files(cluster); strings.Contains(text, "ramd wal") {
		t.Errorf("ramd archives without an archive block:\n%s", text)
	}
	cluster.Postgres.Parameters, cluster.Archive = nil, &spec.Archive{Repository: "main"}
	if text := files(cluster); !strings.Contains(text, "archive_command = 'ramd wal push'") || !strings.Contains(text, "restore_command = 'ramd wal fetch'") {
		t.Errorf("ramd does not archive for the archive block:\n%s", text)
	}
}
