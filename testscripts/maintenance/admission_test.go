package maintenance

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// eagerClients write whenever a server lets them. Like lib/pq, they override default_transaction_read_only.
type eagerClients struct {
	lastID atomic.Int64

	mu           sync.Mutex
	acknowledged []int
}

func writerAt(c *cluster.Cluster, node string, port int) string {
	return fmt.Sprintf("host=%s port=%d user=writer password=secret dbname=postgres sslmode=disable", c.Host(node), port)
}

// write commits one row.
func (e *eagerClients) write(ctx context.Context, conn *pgconn.PgConn) error {
	id := int(e.lastID.Add(1))
	err := conn.Exec(ctx, fmt.Sprintf("BEGIN READ WRITE; INSERT INTO public.acknowledged VALUES (%d); COMMIT", id)).Close()
	if err == nil {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.acknowledged = append(e.acknowledged, id)
	}
	return err
}

// start adds a client that writes until the test ends, and reconnects after each error.
func (e *eagerClients) start(t *testing.T, conninfo string) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	ctx := t.Context()
	running.Go(func() {
		for clock.Sleep(ctx, 10*time.Millisecond) {
			conn, err := pgconn.Connect(ctx, conninfo)
			if err != nil {
				continue
			}
			for e.write(ctx, conn) == nil && clock.Sleep(ctx, 10*time.Millisecond) {
			}
			conn.Close(ctx)
		}
	})
}

// awaitRow waits for another acknowledged row, and returns all of them.
func (e *eagerClients) awaitRow(c *cluster.Cluster) (rows []int) {
	c.T().Helper()
	before := int(e.lastID.Load())
	c.Until("the clients write", func() bool {
		e.mu.Lock()
		defer e.mu.Unlock()
		rows = slices.Clone(e.acknowledged)
		return len(rows) > 0 && slices.Max(rows) > before
	})
	return rows
}

// checkDelivered checks that a consumer gets all acknowledged rows.
func (e *eagerClients) checkDelivered(c *cluster.Cluster, to consumer) {
	c.T().Helper()
	rows := e.awaitRow(c)
	later := slices.Max(e.awaitRow(c))
	c.Until("the consumer has a later row", func() bool { return to.received()[later] })
	received := to.received()
	if missed := slices.DeleteFunc(rows, func(id int) bool { return received[id] }); len(missed) > 0 {
		c.T().Errorf("the consumer has missed the acknowledged rows %v", missed)
	}
}

// published is the spec for newPublisher.
func published(t *testing.T, major int) cluster.Spec {
	return cluster.Spec{
		Nodes: cluster.ABC, Postgres: `hba = ["host all app,writer 127.0.0.0/8 trust"]` + "\n",
		Parameters: "wal_level = \"logical\"\nauthentication_timeout = \"10min\"\n",
		Cluster:    "pooler {\n}\n",
	}.OnMajor(t, major)
}

// newPublisher returns a cluster with a subscriber, of whose slot both standbys have a copy.
func newPublisher(t *testing.T, s cluster.Spec) (*cluster.Cluster, *subscriber) {
	c := withNewestPgBouncer(t, s) // it passes a session's defaults on to later clients
	c.ExecIn("a", "postgres", "CREATE ROLE app LOGIN SUPERUSER", "CREATE ROLE writer LOGIN PASSWORD 'secret'",
		"CREATE TABLE public.acknowledged (id int PRIMARY KEY)", "GRANT ALL ON public.acknowledged TO writer",
		"CREATE PUBLICATION everything FOR TABLE public.acknowledged")
	sub := newSubscriber(t, c, "subscriber")
	c.AwaitSlotCopies(2, "subscriber")
	return c, sub
}

// gatedSwitch replaces pg_switch_wal with a function that does nothing while the data directory has the file "wait", and
// fails while it has the file "fail". That prolongs the moment between a promotion and the opening.
const gatedSwitch = `CREATE FUNCTION pg_catalog.pg_switch_wal() RETURNS pg_lsn LANGUAGE plpgsql AS $$ BEGIN
	ASSERT pg_stat_file('fail', true) IS NULL, 'the switch fails';
	IF pg_stat_file('wait', true) IS NULL THEN RETURN original_switch_wal(); END IF;
	PERFORM pg_sleep(0.1);
	RETURN NULL;
END $$`

func TestANewPrimaryIsClosedUntilItsConsumersAreSafe(t *testing.T) {
	t.Parallel()
	s := published(t, 15).WithFailover()
	c, sub := newPublisher(t, s)
	command := filepath.Join(c.Dir("a"), "move")
	if err := testenv.WriteProgram(command, []byte("#!/bin/sh\n")); err != nil {
		t.Fatal(err)
	}
	s.Cluster += fmt.Sprintf("endpoint {\nnames = [\"db.example.org\"]\ncommand = [%q]\n}\n", command)
	c.Apply(s.String())
	c.ExecIn("a", "postgres", "ALTER FUNCTION pg_switch_wal RENAME TO original_switch_wal", gatedSwitch)
	// The subscriber stores a position beyond the fork, as if the old primary had sent it unacknowledged commits.
	c.Exec("a", "INSERT INTO public.acknowledged VALUES (0)")
	c.Until("the subscriber has a position", func() bool { return sub.received()[0] })
	sub.stop()
	sub.skip(c, 1<<20)

	// Each standby gets a session, and a connection whose login has yet to begin.
	sessions, logins := map[string]*pgconn.PgConn{}, map[string]net.Conn{}
	for _, node := range []string{"b", "c"} {
		var err error
		if logins[node], err = net.Dial("tcp", c.Host(node)+":5432"); err != nil {
			t.Fatal(err)
		}
		defer logins[node].Close()
		if sessions[node], err = pgconn.Connect(t.Context(), writerAt(c, node, 5432)); err != nil {
			t.Fatal(err)
		}
		defer sessions[node].Close(t.Context())
		cluster.WriteFile(t, filepath.Join(c.DataDir(node), "wait"), "")
	}
	c.KillTree("a")
	primary := c.AwaitChosenPrimary("a")
	sub.start()
	var clients eagerClients
	clients.start(t, writerAt(c, "b", 6432))
	clients.start(t, writerAt(c, "c", 6432))
	c.AwaitLog(primary, "a logical consumer may be ahead of this node")

	if clients.write(t.Context(), sessions[primary]) == nil {
		t.Error("a session from before the promotion has committed")
	}
	config, err := pgconn.ParseConfig(writerAt(c, primary, 5432))
	if err != nil {
		t.Fatal(err)
	}
	const rejectedByHBA = "28000"
	if _, err := pgconn.ConnectConfig(t.Context(), config); !session.HasCode(err, rejectedByHBA) {
		t.Errorf("a new connection got the error %v, want a rejection", err)
	}
	config.DialFunc = func(context.Context, string, string) (net.Conn, error) { return logins[primary], nil }
	if _, err := pgconn.ConnectConfig(t.Context(), config); err == nil {
		t.Error("a connection from before the promotion has completed its login")
	}
	if passesPrimaryCheck(t, c, primary) {
		t.Error("/primary succeeds on a closed primary")
	}
	if !t.Failed() {
		c.AwaitHealthFailure("closed to applications")
	}
	if countInPoolerLogs(c, "routing clients to another server", "b", "c") > 0 {
		t.Error("a pooler routes its clients to a closed primary")
	}

	for node := range sessions {
		if err := os.Remove(filepath.Join(c.DataDir(node), "wait")); err != nil {
			t.Fatal(err)
		}
	}
	c.AwaitLog(primary, "skipped the WAL positions")
	c.Until("/primary succeeds", func() bool { return passesPrimaryCheck(t, c, primary) })
	clients.checkDelivered(c, sub)
	c.Start("a")
	c.AwaitSlotCopies(2, "subscriber")
	checkPoolersWritable(t, c)
	c.Until("health succeeds", func() bool { return c.Health().Code == 0 })

	c.Part("a primary that cannot protect the slot opens without it", func(t *testing.T) {
		for _, node := range cluster.ABC {
			cluster.WriteFile(t, filepath.Join(c.DataDir(node), "fail"), "")
		}
		c.KillTree(primary)
		next := c.AwaitChosenPrimary(primary)
		clients.awaitRow(c)
		c.AwaitHealthFailure("logical slot subscriber is lost, because writes had to resume")
		if slots := c.ReplicationSlots(next); slots != "" {
			t.Errorf("got the slots %q, want none", slots)
		}
		if c.Query(next, "SHOW synchronous_standby_names")[0] == "" {
			t.Error("commits no longer wait for a standby")
		}
	})
}

func TestMajorUpgradeWithASubscriberAndEagerClients(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c, sub := newPublisher(t, published(t, 15))
	var clients eagerClients
	clients.start(t, writerAt(c, "b", 6432))
	for range 3 {
		clients.start(t, writerAt(c, "a", 5432))
	}
	clients.awaitRow(c)

	// PostgreSQL 18 rejects updates of the first three tables, unless their generated columns are published.
	const columns = "(n int, twice int GENERATED ALWAYS AS (2 * n) STORED"
	c.Exec("a", "CREATE DATABASE shop")
	c.ExecIn("a", "shop",
		"CREATE TABLE public.whole "+columns+")", "ALTER TABLE public.whole REPLICA IDENTITY FULL",
		"CREATE TABLE public.keyed "+columns+" PRIMARY KEY)",
		"CREATE TABLE public.parent "+columns+") PARTITION BY LIST (n)",
		"CREATE TABLE public.part PARTITION OF public.parent DEFAULT", "ALTER TABLE public.part REPLICA IDENTITY FULL",
		"CREATE TABLE public.harmless "+columns+", PRIMARY KEY (n) INCLUDE (twice))",
		"CREATE PUBLICATION cdc FOR ALL TABLES WITH (publish_via_partition_root)")
	next := published(t, 18)
	cluster.CheckContains(t, c.Ctl("upgrade", "rehearse", "--to", "18", "--bin-dir", next.BinDir).String(),
		"exit code 1", "UPDATE and DELETE on public.keyed, public.part, public.whole in database shop")
	next.Cluster += "database \"shop\" {\npublication \"cdc\" {\nall_tables = true\ngenerated_columns = true\n}\n}\n"

	c.Apply(next.String())
	c.ExecIn("a", "shop", "DELETE FROM public.whole", "DELETE FROM public.keyed", "DELETE FROM public.part")
	clients.checkDelivered(c, sub)
	checkPoolersWritable(t, c)
}

// checkPoolersWritable checks that new clients of each pooler get a session that is writable by default.
func checkPoolersWritable(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for _, node := range cluster.ABC {
		var conn *pgconn.PgConn
		c.Until("the pooler of node "+node+" accepts a client", func() bool {
			conn, _ = pgconn.Connect(t.Context(), writerAt(c, node, 6432))
			return conn != nil
		})
		if err := conn.Exec(t.Context(), "DELETE FROM public.acknowledged WHERE false").Close(); err != nil {
			t.Errorf("a new client of the pooler of node %s: %v", node, err)
		}
		conn.Close(t.Context())
	}
}

func passesPrimaryCheck(t *testing.T, c *cluster.Cluster, node string) bool {
	t.Helper()
	response, err := http.Get("http://" + c.Addr(node) + "/primary")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}
