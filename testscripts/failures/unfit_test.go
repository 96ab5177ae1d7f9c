package failures

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// newerLibc stands in for a C library of another version that sorts differently.
const newerLibc = `#include <locale.h>
#include <string.h>
const char *gnu_get_libc_version(void) { return "9.99"; }
int strcoll_l(const char *a, const char *b, locale_t l) { return strcmp(b, a); }
`

// upgradableHosts returns a directory with PostgreSQL's programs. Its servers have the locale xx_XX.utf8, and load
// newerLibc if the file DATA_DIR.newer exists.
func upgradableHosts(t *testing.T) string {
	t.Helper()
	installed, err := pgtest.Installed()
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "ram-hosts-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	build := exec.Command("sh", "-ec", `chmod 755 .; ln -s "$0"/* .; rm postgres; cp -rL /usr/lib/locale/C.utf8 xx_XX.utf8
		gcc -shared -fPIC -o newer.so -x c -; chmod -R a+rX xx_XX.utf8 newer.so`, installed.Dir)
	build.Dir, build.Stdin = dir, strings.NewReader(newerLibc)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	const script = `#!/bin/sh
export LOCPATH=%[1]q
if [ -e "$PGDATA.newer" ]; then export LD_PRELOAD=%[1]q/newer.so; fi
exec %[2]q "$@"
`
	if err := testenv.WriteProgram(filepath.Join(dir, "postgres"), fmt.Appendf(nil, script, dir, installed.Path("postgres"))); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestUnfitHost(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.WithPoolers
	s.BinDir = upgradableHosts(t)
	c := cluster.New(t, s.String())
	hostFile := cluster.HostFile(filepath.Dir(c.Dir("a")))
	policy, err := os.ReadFile(hostFile)
	if err == nil {
		err = os.WriteFile(hostFile, []byte(strings.Replace(string(policy), "[", fmt.Sprintf("[%q, ", s.BinDir), 1)), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	c.Start(cluster.ABC...)
	c.Apply("")
	c.CheckHealthy()
	c.Exec("a", "CREATE ROLE app LOGIN PASSWORD 'secret'")
	c.Exec("a", "CREATE DATABASE shop")
	c.Psql("a", `CREATE COLLATION words (locale = 'xx_XX.utf8'); CREATE TABLE names (name text COLLATE words PRIMARY KEY);
		INSERT INTO names SELECT 'name ' || n FROM generate_series(1, 1000) n`)
	found := func(node string) string {
		return c.Psql(node, `SELECT count(*) FROM generate_series(1, 1000) n,
			LATERAL (SELECT FROM names WHERE name = 'name ' || n ORDER BY name LIMIT 1) x`)
	}

	// Node b is otherwise the first choice as the next primary, and for its own readers.
	c.StopPostgres("b")
	if err := os.WriteFile(c.DataDir("b")+".newer", nil, 0o644); err != nil {
		t.Fatal(err)
	}
	c.Start("b")
	c.Until("node b has the table", func() bool {
		_, err := cluster.Column[int32](c, "b", "SELECT 1 FROM public.names LIMIT 1")
		return err == nil
	})

	c.Part("status, health and the plan report the node and its indexes", func(*testing.T) {
		c.Until("lookups on node b miss rows", func() bool { return found("b") != "1000" })
		c.AwaitHealthFailure("node b: it is unfit to be the primary or to serve reads")
		c.AwaitHealthFailure("node b: collation public.words of database postgres has version 9.99 on this host")
		for _, args := range [][]string{{"status"}, {"plan", c.SpecFile("a")}} {
			c.Until(args[0]+" lists the index", func() bool {
				return strings.Contains(strings.Join(strings.Fields(c.Ctl(args...).Stdout), " "), "affected indexes: public.names_pkey")
			})
		}
	})
	c.Part("readers avoid the node", func(t *testing.T) {
		workload.AwaitReadersAt(t, c, "b", "c")
		c.Until("load balancers exclude node b", func() bool {
			return healthCheckStatus(t, c, "b", "/replica") == http.StatusServiceUnavailable
		})
	})
	c.Part("a switchover avoids the node", func(t *testing.T) {
		c.Until("a switchover to node b is rejected because it is unfit", func() bool {
			r := c.Ctl("switchover", "--to", "b", "--auto-approve")
			if r.Code == 0 {
				t.Fatalf("node b was promoted: %s", r)
			}
			return strings.Contains(r.Stdout, "--force")
		})
		c.Until("a switchover succeeds", func() bool { return c.Ctl("switchover", "--auto-approve").Code == 0 })
		c.Await("node c is the primary, and node a follows it", func(s status.Status) error {
			if s.Primary != "c" || !s.Nodes[0].Healthy || len(s.Operations) > 0 {
				return fmt.Errorf("the primary is %q, and node a is %+v", s.Primary, s.Nodes[0])
			}
			return nil
		})
	})
	c.Part("a forced switchover and the steps of the guide upgrade the cluster", func(t *testing.T) {
		c.Until("the forced switchover succeeds", func() bool {
			return c.Ctl("switchover", "--to", "b", "--force", "--auto-approve").Code == 0
		})
		c.AwaitPrimary("b")
		c.AwaitHealthFailure("node b: collation public.words")
		c.Psql("b", "REINDEX INDEX public.names_pkey; ALTER COLLATION public.words REFRESH VERSION")
		if got := found("b"); got != "1000" {
			t.Errorf("lookups find %s of 1000 rows", got)
		}
		for _, node := range []string{"a", "c"} { // the next periodic check is up to a minute away
			c.Stop(node)
			c.Start(node)
			c.AwaitFormed()
		}
		c.Await("only the hosts with the old library are unhealthy", func(s status.Status) error {
			isWrong := func(n status.NodeStatus) bool {
				return n.Healthy != (n.Name == "b") || !n.Healthy && !strings.Contains(n.Reason, "unfit")
			}
			if slices.ContainsFunc(s.Nodes, isWrong) {
				return fmt.Errorf("%q", s.Problems())
			}
			return nil
		})
	})
}
