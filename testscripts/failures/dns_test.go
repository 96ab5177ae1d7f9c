package failures

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// The nodes resolve each other's names from a hosts file, until the test empties it. Lookups then go to a name server
// that never responds.
func TestDNSOutage(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const localhost = "127.0.0.1 localhost\n"
	s := cluster.ThreeNodes.WithFailover()
	s.Cluster, s.Postgres = "pooler {\n}\n", "    hba = [\"host all all 127.0.0.0/8 scram-sha-256\"]\n"
	dir, text, hosts := t.TempDir(), s.String(), localhost // the directory must outlive the cluster
	c := cluster.New(t, text)
	for _, node := range s.Nodes {
		text = strings.Replace(text, `"@`+node+`"`, `"`+node+`.ram.test"`, 1)
		hosts += fmt.Sprintf("%s %s.ram.test\n", c.Host(node), node)
	}
	c.SetSpec(text)
	silent, err := net.ListenPacket("udp", c.Host("a")+":53")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	write := func(name, content string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("hosts", hosts)
	write("nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n")
	write("resolv.conf", "nameserver "+c.Host("a")+"\n")
	c.OverlayEtc(dir)
	key := filepath.Join(t.TempDir(), "cluster.key")
	c.CtlOK("keygen", key)
	c.Setenv("RAMD_KEY_FILE", key)
	c.Start(s.Nodes...)
	c.Apply("")
	c.CheckHealthy()
	workload.CreateShop(t, c)
	warns := func(s status.Status) bool { return strings.Contains(strings.Join(s.Warnings, "\n"), "DNS lookups of") }
	writePooled := func(t *testing.T, node string) {
		conn := workload.ConnectPooled(t, c, node)
		defer conn.Close(t.Context())
		if err := workload.InsertSale(conn, 1); err != nil {
			t.Error(err)
		}
	}

	write("hosts", localhost)
	old := c.Primary()
	c.Part("commits resume after a failover", func(t *testing.T) {
		c.KillTree(old)
		primary := c.AwaitNewPrimary(old)
		c.Until("the other standby streams from the new primary", func() bool {
			senders, _ := cluster.Column[string](c, primary, "SELECT state FROM pg_stat_replication WHERE state = 'streaming'")
			return len(senders) == 1
		})
		c.Write()
	})
	write("hosts", "") // from now on, a reverse lookup of a client hangs too
	c.Part("status reports the outage", func(t *testing.T) {
		c.Until("status warns", func() bool { s, _ := c.Status(); return warns(s) })
	})
	c.Part("the old primary starts and is rewound, and its pooler reaches the new primary", func(t *testing.T) {
		c.Start(old)
		c.CheckHealthy()
		writePooled(t, old)
	})
	c.Part("a standby is cloned", func(t *testing.T) {
		c.CtlOK("reinit", old, "--auto-approve")
		c.CheckHealthy()
	})
	c.Part("nothing restarts when DNS returns", func(t *testing.T) {
		before := c.Postmaster(old)
		write("hosts", hosts)
		c.Until("status no longer warns", func() bool { s, ok := c.Status(); return ok && !warns(s) })
		c.CheckHealthy()
		writePooled(t, old)
		if c.Postmaster(old) != before {
			t.Error("PostgreSQL was restarted")
		}
	})
}
