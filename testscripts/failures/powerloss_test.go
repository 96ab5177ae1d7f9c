package failures

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// A power loss can leave a file that was not flushed empty, cut off, or with zeros instead of its content.
func TestNodeStartsWithFilesDamagedByPowerLoss(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.OneNode
	s.Cluster += "pooler {\n}\n"
	s.Parameters = `autovacuum = "off"` // it removes pg_internal.init when it updates the statistics of a catalog
	c := cluster.NewHealthy(t, s)
	workload.CreateShop(t, c)
	socketLock := "run/.s.PGSQL.5432.lock"
	unflushed := []string{
		"postgres/postmaster.pid", "postgres/postmaster.opts", "postgres/global/pg_internal.init", socketLock,
		"run/pgbouncer.ini", "run/pgbouncer.users", "ramd.json", "raft/applied",
	}
	for i, test := range []struct {
		name   string
		damage func(file string, content []byte) []byte
	}{
		{"empty", func(string, []byte) []byte { return nil }},
		{"zeros", func(_ string, content []byte) []byte { return make([]byte, len(content)+1) }},
		{"cut off", func(file string, content []byte) []byte {
			if file == socketLock {
				return []byte("1") // the first digit of a process ID is the ID of a running process
			}
			return content[:min(len(content), 20)]
		}},
	} {
		c.Part(test.name, func(t *testing.T) {
			c.KillTree("a")
			for _, file := range unflushed {
				path := filepath.Join(c.StateDir("a"), file)
				content, err := os.ReadFile(path)
				if err == nil {
					err = os.WriteFile(path, test.damage(file, content), 0)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if r := c.Ramd("a", "stop"); !strings.Contains(r.Stderr, "no ramd runs") {
				t.Errorf("ramd stop should report that no ramd runs: %s", r)
			}
			c.Start("a")
			c.CheckHealthy()
			conn := workload.ConnectPooled(t, c, "a")
			defer conn.Close(t.Context())
			if err := workload.InsertSale(conn, int64(i)); err != nil {
				t.Error(err)
			}
		})
	}
}
