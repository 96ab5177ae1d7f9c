package testscripts

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/testscripts/cluster"
)

// client continuously writes numbered rows, reconnecting as necessary.
type client struct {
	cluster  *cluster.Cluster
	nodes    []string
	conninfo string
	stop     context.CancelFunc
	ending   atomic.Bool // the next write is the last one
	ended    sync.WaitGroup
	// The following fields must not be read until the client has stopped.
	acknowledged  int
	interruptions int // the number of lost connections
	longestPause  time.Duration
	failures      []error  // errors of writes whose connection stayed open
	lineages      []string // the distinct results of lineageQuery, in order
	rejections    int      // the result of rejectedStandbys at the start
}

// lineageQuery returns a value that survives a clean restart of the same server, but no promotion or crash. A promotion
// changes the timeline, and crash recovery resets the statistics. A server needs crash recovery if it was killed
// because its lease expired, or because its shutdown or startup timed out.
const lineageQuery = `SELECT format('%s on timeline %s with statistics since %s', inet_server_addr(),
	substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), extract(epoch FROM stats_reset)) FROM pg_stat_bgwriter`

func (w *client) recordLineage(ctx context.Context, conn *pgx.Conn) error {
	var lineage string
	err := conn.QueryRow(ctx, lineageQuery).Scan(&lineage)
	if err == nil {
		w.lineages = slices.Compact(append(w.lineages, lineage))
	}
	return err
}

// standbyRejected matches the message that a standby logs if its primary is running but rejects the replication
// connection.
var standbyRejected = regexp.MustCompile(
	`could not connect to the primary server: .*(authentication failed|pg_hba\.conf)|could not start WAL streaming: .*does not exist`)

// rejectedStandbys counts the matches of standbyRejected in the logs of the nodes' servers.
func rejectedStandbys(c *cluster.Cluster, nodes ...string) (count int) {
	for _, name := range nodes {
		_ = filepath.WalkDir(c.Dir(name), func(path string, _ fs.DirEntry, _ error) error {
			if filepath.Ext(path) == ".log" && path != c.LogFile(name) {
				text, _ := os.ReadFile(path)
				count += len(standbyRejected.FindAll(text, -1))
			}
			return nil
		})
	}
	return count
}

// writeTo starts a client that writes to whichever of the named nodes accepts writes.
func writeTo(t testing.TB, c *cluster.Cluster, names ...string) *client {
	t.Helper()
	hosts := make([]string, len(names))
	for i, name := range names {
		hosts[i] = c.Host(name)
	}
	w := &client{cluster: c, nodes: names, conninfo: conninfoOf(strings.Join(hosts, ","), "5432")}
	w.start(t, "CREATE TABLE acknowledged (id int PRIMARY KEY)")
	return w
}

func conninfoOf(hosts, port string) string {
	return fmt.Sprintf("host=%s port=%s user=app dbname=postgres target_session_attrs=read-write connect_timeout=2",
		hosts, port)
}

// start executes the SQL statement in the argument first, and then starts writing. Row numbers continue from any
// earlier run.
func (w *client) start(t testing.TB, first string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	conn, err := pgx.Connect(ctx, w.conninfo+" connect_timeout=180") // unlike later attempts, this one is not retried
	if err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Exec(ctx, first); err != nil {
		t.Fatal(err)
	}
	w.stop, w.interruptions, w.longestPause = stop, 0, 0
	w.failures, w.lineages, w.rejections = nil, nil, rejectedStandbys(w.cluster, w.nodes...)
	if err := w.recordLineage(ctx, conn); err != nil {
		t.Fatal(err)
	}
	w.ending.Store(false)
	w.ended.Go(func() { w.write(ctx, conn) })
	t.Cleanup(w.end)
}

func (w *client) write(ctx context.Context, conn *pgx.Conn) {
	last := time.Now()
	for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
		isLast := w.ending.Load()
		if conn.IsClosed() {
			next, err := pgx.Connect(ctx, w.conninfo)
			if err != nil {
				continue
			}
			if w.recordLineage(ctx, next) != nil {
				next.Close(ctx)
				continue
			}
			conn = next
			w.interruptions++
		}
		// A row whose acknowledgement was lost may already exist.
		if _, err := conn.Exec(ctx, "INSERT INTO acknowledged VALUES ($1) ON CONFLICT DO NOTHING", w.acknowledged+1); err != nil {
			if !conn.IsClosed() {
				w.failures = append(w.failures, err)
			}
			continue
		}
		w.longestPause = max(w.longestPause, time.Since(last))
		last = time.Now()
		w.acknowledged++
		if isLast {
			break
		}
	}
	w.longestPause = max(w.longestPause, time.Since(last)) // an unfinished pause counts too
	conn.Close(context.Background())
}

// end stops the client after one more acknowledged write, so that it has noticed every earlier restart.
func (w *client) end() {
	w.ending.Store(true)
	defer time.AfterFunc(cluster.Timeout, w.stop).Stop()
	w.ended.Wait()
	w.stop()
}

// checkPause checks that writes paused only for one clean restart of the primary. There must have been no second
// restart, failover, kill or failed write. The primary must not have rejected a standby, because commits would wait for
// that standby. BenchmarkAdoption measures the length of the pause.
func (w *client) checkPause(t *testing.T) {
	t.Helper()
	t.Logf("%d rows, the longest pause was %s", w.acknowledged, w.longestPause.Round(time.Millisecond))
	if w.interruptions != 1 {
		t.Errorf("the client was interrupted %d times, want once", w.interruptions)
	}
	if len(w.lineages) != 1 {
		t.Errorf("the primary was replaced, or not shut down cleanly: %q", w.lineages)
	}
	if len(w.failures) > 0 {
		t.Errorf("%d writes failed, the first with: %v", len(w.failures), w.failures[0])
	}
	if n := rejectedStandbys(w.cluster, w.nodes...) - w.rejections; n > 0 {
		t.Errorf("the primary rejected a standby %d times\n%s", n, w.cluster.Dump())
	}
}

// checkLedger waits until the nodes have every acknowledged row. A standby may not have replayed the last ones yet.
func (w *client) checkLedger(t *testing.T, c *cluster.Cluster, names ...string) {
	t.Helper()
	const count = "SELECT count(*)::text FROM acknowledged WHERE id <= $1::int"
	for _, name := range names {
		c.Until(fmt.Sprintf("node %s has all %d acknowledged rows", name, w.acknowledged), func() bool {
			return c.Query(name, count, w.acknowledged)[0] == fmt.Sprint(w.acknowledged)
		})
	}
}

// awaitSlotsDropped waits until a node has no replication slot whose name begins with prefix.
func awaitSlotsDropped(c *cluster.Cluster, node, prefix string) {
	c.T().Helper()
	c.Until("node "+node+" has dropped the previous slots "+prefix+"*", func() bool {
		return len(c.Query(node, "SELECT slot_name::text FROM pg_replication_slots WHERE slot_name LIKE '"+prefix+"%'")) == 0
	})
}

// existing returns a spec that adopts existing servers, with the pg_hba.conf lines that their clients need.
func existing(c *cluster.Cluster, s cluster.Spec, from string) string {
	s.Postgres += "    hba = [\"host all all 127.0.0.0/8 trust\", \"host replication all 127.0.0.0/8 trust\"]\n"
	s.Cluster += fmt.Sprintf("  bootstrap {\n    existing {\n      system_identifier = %q\n    }\n  }\n", c.SystemID(from))
	return s.String()
}

func TestRunningServerIsAdopted(t *testing.T) {
	t.Parallel()
	one := cluster.Spec{Nodes: []string{"a"}}
	c := cluster.New(t, withDefaults(one).String())
	c.InitUnmanaged("a")
	spec := existing(c, one, "a")
	c.SetSpec(spec)
	c.Start("a")
	c.AwaitFormed()

	checkRunsWithoutRamd(t, c, "a")
	before := c.Postmaster("a")
	plan := c.CtlOK("plan", c.SpecFile("a"))
	for _, part := range []string{
		"adopt PostgreSQL on node a", "work_mem", `"7MB" -> "4MB"`, "postgresql.auto.conf",
		"before-ram", "interrupts: writes",
	} {
		if !strings.Contains(plan, part) {
			t.Errorf("%q is not in the plan:\n%s", part, plan)
		}
	}
	writer := writeTo(t, c, "a")
	c.Apply(spec)
	c.CheckHealthy()
	writer.end()
	writer.checkLedger(t, c, "a")
	writer.checkPause(t)
	if c.Postmaster("a") == before {
		t.Error("the server was not restarted")
	}
	kept, err := os.ReadFile(filepath.Join(c.StateDir("a"), "before-ram", "postgresql.auto.conf"))
	if err != nil || !strings.Contains(string(kept), "7MB") {
		t.Errorf("the original configuration was not saved: %q, %v", kept, err)
	}
	c.Part("the plan no longer advises starting the server without ram", func(t *testing.T) {
		c.CtlOK("pause")
		c.PgCtl("a", "stop", "-w", "-m", "fast")
		if plan := c.CtlOK("plan", c.SpecFile("a")); strings.Contains(plan, "as you did before") {
			t.Errorf("the plan advises starting the server as before the adoption:\n%s", plan)
		}
		c.CtlOK("resume")
		c.CheckHealthy()
	})
}

func TestExistingClusterIsAdopted(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, withDefaults(threeNodes).String())
	c.InitUnmanaged("a")
	for _, name := range []string{"b", "c"} {
		c.CloneUnmanaged("a", name)
	}
	c.SQLUnmanaged("a", "postgres", "ALTER SYSTEM SET synchronous_standby_names = 'walreceiver'")
	c.SQLUnmanaged("a", "postgres", "SELECT pg_reload_conf()")
	spec := existing(c, threeNodes, "a")
	c.SetSpec(spec)
	c.Start("a", "b", "c")
	c.AwaitFormed()
	before := map[string]int{}
	for _, name := range threeNodes.Nodes {
		before[name] = c.Postmaster(name)
		mark := filepath.Join(c.DataDir(name), "of-"+name)
		if err := os.WriteFile(mark, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		c.ChownToOwner(name, mark)
	}
	t.Log(c.CtlOK("plan", c.SpecFile("a")))

	writer := writeTo(t, c, "a", "b", "c")
	c.Apply(spec)
	c.CheckHealthy()
	writer.end()
	writer.checkLedger(t, c, "a", "b", "c")
	writer.checkPause(t)
	for _, name := range threeNodes.Nodes {
		if now := c.Postmaster(name); now == before[name] {
			t.Errorf("the server of node %s was not restarted", name)
		}
		if _, err := os.Stat(filepath.Join(c.DataDir(name), "of-"+name)); err != nil {
			t.Errorf("node %s was re-cloned: %v", name, err)
		}
	}
	awaitSlotsDropped(c, "a", "manual")
	c.Part("a failover works", func(t *testing.T) {
		c.KillTree("a")
		c.AwaitNewPrimary("a")
		c.Start("a")
		c.CheckHealthy()
		writer.checkLedger(t, c, "a", "b", "c")
	})
}

func TestStandbyIsAdoptedAfterItsPrimary(t *testing.T) {
	t.Parallel()
	one := cluster.Spec{Nodes: []string{"a"}}
	c := cluster.New(t, withDefaults(one).String())
	c.InitUnmanaged("a")
	c.CloneUnmanaged("a", "b")
	first, both, all := existing(c, one, "a"), existing(c, one.With("b"), "a"), existing(c, threeNodes, "a")
	c.SetSpec(first)
	c.Start("a")
	c.AwaitUnmanaged()
	if plan := c.CtlOK("plan", c.SpecFile("a")); !strings.Contains(plan, "walreceiver (from a)") {
		t.Errorf("no warning about the standby that is not in the spec:\n%s", plan)
	}
	c.Apply(first)
	c.CheckHealthy()

	c.Snapshot("a", "c") // the copy has no standby.signal, and has the postmaster.pid of a running server
	c.Write()
	for _, name := range []string{"b", "c"} {
		c.Mark(name)
	}
	c.SetSpec(both)
	c.WriteSpec("a", both)
	c.Part("the server is untouched when its node is removed again", func(t *testing.T) {
		setUpstream := func(conninfo string) {
			c.SQLUnmanaged("b", "postgres",
				"ALTER SYSTEM SET primary_conninfo = '"+strings.ReplaceAll(conninfo, "'", "''")+"'")
		}
		conninfo := c.SQLUnmanaged("b", "postgres", "SHOW primary_conninfo")
		setUpstream("host=127.0.0.1 port=1")
		// The standby is reconnecting to its restarted primary, and a reload at that moment may leave it connected.
		c.PgCtl("b", "stop", "-w", "-m", "fast")
		c.StartUnmanaged("b")
		before := c.Postmaster("b")
		c.Start("b") // not earlier, or its first report could show a standby that replicates
		c.Apply(both, "--detach")
		c.Await("the reason is reported", cluster.Blocked("node b", "is not replicating from this cluster"))
		c.Apply(first)
		c.AwaitLog("b", "this node waits to be added to the cluster again")
		c.CheckMark("b")
		if c.Postmaster("b") != before {
			t.Error("the server was stopped")
		}
		setUpstream(strings.Join(conninfo, " "))
		c.SQLUnmanaged("b", "postgres", "SELECT pg_reload_conf()")
	})
	c.SetSpec(all)
	c.Start("c")
	c.WriteSpec("a", all)
	t.Log(c.CtlOK("plan", c.SpecFile("a")))
	c.Apply(all)
	c.CheckHealthy()
	if s := c.AwaitConverged(); len(s.Nodes) != 3 || s.Primary != "a" {
		t.Errorf("%d nodes with the primary %s, want 3 nodes with the primary a", len(s.Nodes), s.Primary)
	}
	c.CheckMark("b")
	c.CheckMark("c")
	awaitSlotsDropped(c, "a", "manual")
}
