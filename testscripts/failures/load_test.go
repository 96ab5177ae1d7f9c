package failures

import (
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

const (
	testLease = 9 * time.Second
	// longerThanAFailover exceeds the three leases within which a primary that fails the client check is replaced.
	longerThanAFailover = 4 * testLease
)

// In each case no new client can commit, but the primary has no fault.
func TestAPrimaryWithoutAFaultIsNotReplaced(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.ThreeNodes.WithFailover()
	s.Lease = testLease
	s.FullSize = true
	s.Parameters = "max_connections = 30\nshared_buffers = \"512MB\"\nbgwriter_lru_maxpages = 0\n"
	c := cluster.NewHealthy(t, s)
	before := c.AwaitConverged()
	primary := before.Primary
	checkStays := func(t *testing.T) {
		t.Helper()
		c.CheckHealthy()
		if now := c.AwaitConverged(); now.Primary != primary || now.Term != before.Term {
			t.Fatalf("node %s is the primary in term %d, want %s in term %d", now.Primary, now.Term, primary, before.Term)
		}
	}

	c.Part("all connections are in use", func(t *testing.T) {
		const startTime = "SELECT pg_postmaster_start_time()::text"
		started := map[string]string{}
		for _, node := range cluster.ABC {
			started[node] = c.Query(node, startTime)[0]
		}
		occupyConnections(t, c, primary)
		checkStays(t)
		for node, want := range started {
			if c.Query(node, startTime)[0] != want {
				t.Errorf("node %s was restarted", node)
			}
		}
	})
	c.Part("transactions are read-only by default", func(t *testing.T) {
		c.Exec(primary, "ALTER ROLE ALL SET default_transaction_read_only = on")
		c.AwaitHealthFailure("default_transaction_read_only")
		// The checks commit only while applications do. The test's session overrides the setting.
		conn := c.Connect(primary)
		for began := time.Now(); time.Since(began) < longerThanAFailover; time.Sleep(100 * time.Millisecond) {
			if _, err := conn.Exec(t.Context(), "SELECT pg_logical_emit_message(true, 'test', '')"); err != nil {
				t.Fatal(err)
			}
		}
		c.Exec(primary, "ALTER ROLE ALL RESET default_transaction_read_only")
		checkStays(t)
	})
	c.Part("a shutdown checkpoint progresses slowly", func(t *testing.T) { slowShutdown(t, c, primary) })
}

// occupyConnections takes every connection of a server that becomes free, including the reserved ones and those of ramd.
func occupyConnections(t *testing.T, c *cluster.Cluster, node string) {
	own := c.Connect(node)
	rejections := 0
	for began := time.Now(); time.Since(began) < longerThanAFailover; {
		conn, err := pgx.ConnectConfig(t.Context(), own.Config())
		if err == nil {
			defer session.Close(conn)
			continue
		}
		if !session.HasCode(err, "53300") {
			t.Fatal(err)
		}
		rejections++
		const evict = `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
			WHERE application_name = 'ramd' AND backend_type = 'client backend'`
		if _, err := own.Exec(t.Context(), evict); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
	}
	if rejections == 0 {
		t.Error("the connections were never used up")
	}
}

// writtenBytes returns how much a process has written, or zero if it cannot be inspected.
func writtenBytes(pid int) uint64 {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return 0
	}
	io, _ := process.IO() // it may have exited
	return io.WChar
}

// slowShutdown stops the primary with a checkpointer that runs once a second, and only until it has written something.
func slowShutdown(t *testing.T, c *cluster.Cluster, primary string) {
	c.Exec(primary, "CREATE UNLOGGED TABLE wide (filler char(900)) WITH (fillfactor = 10, autovacuum_enabled = off)")
	c.Exec(primary, "INSERT INTO wide SELECT '' FROM generate_series(1, 55000)")
	checkpointer := c.FindProcess(primary, "checkpointer").PID
	signal := func(s syscall.Signal) bool { return guard.Signal(c.DataDir(primary), checkpointer, s) }
	signal(syscall.SIGSTOP)
	var stop sync.WaitGroup
	defer stop.Wait()
	defer signal(syscall.SIGCONT)
	stop.Go(func() { c.StopPostgres(primary) })

	for began := time.Now(); time.Since(began) < longerThanAFailover; time.Sleep(time.Second) {
		// It first sorts the buffers, which can take more of these milliseconds than a lease has seconds.
		for before := writtenBytes(checkpointer); writtenBytes(checkpointer) == before; {
			signal(syscall.SIGCONT)
			time.Sleep(time.Millisecond)
			if !signal(syscall.SIGSTOP) {
				t.Fatalf("the checkpointer has exited after %s\n%s", time.Since(began), c.Log(primary))
			}
		}
		for _, standby := range cluster.Except(cluster.ABC, primary) {
			if c.Query(standby, "SELECT pg_is_in_recovery()::text")[0] != "true" {
				t.Fatalf("node %s was promoted after %s\n%s", standby, time.Since(began), c.Dump())
			}
		}
	}
	signal(syscall.SIGCONT)
	stop.Wait()
	checkShutDown(t, c, primary)
	if strings.Contains(c.Log(primary), "makes no progress") {
		t.Errorf("the shutdown counted as stuck:\n%s", c.Log(primary))
	}
	c.AwaitNewPrimary(primary)
	c.Start(primary)
	c.CheckHealthy()
}
