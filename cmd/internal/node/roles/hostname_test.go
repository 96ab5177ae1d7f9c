package roles_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// In a container network, a reverse DNS lookup of a container's address does not return the name that its peers use.
func TestStandbyConnectsDespiteReverseDNSMismatch(t *testing.T) {
	cluster := spec.NewCluster("demo")
	cluster.Postgres.Version = pgtest.Major(t)
	standby := spec.NewNode("b", 1)
	standby.Host = "b.example"
	cluster.Nodes = []spec.Node{standby}
	files := pgtest.Files()
	files.HBA = strings.Join(pgconf.HBAFor(cluster, state.TLSOff, state.AdmitByHBA), "\n") + "\n"
	n := pgtest.NewPrimary(t)
	n.Write(t, files)
	n.MustStart(t)
	if err := n.Roles.EnsureReplicationRole(t.Context(), state.ReplicationRole, "secret"); err != nil {
		t.Fatal(err)
	}
	for password, want := range map[string]bool{"secret": true, "wrong": false} {
		conn, err := pgconn.Connect(t.Context(),
			fmt.Sprintf("host=127.0.0.1 port=%d user=%s password=%s replication=true sslmode=disable", n.Config.Port,
				state.ReplicationRole, password))
		if err == nil {
			conn.Close(t.Context())
		}
		if (err == nil) != want {
			t.Errorf("login with password %q returned %v, want success only for the right password", password, err)
		}
	}
}
