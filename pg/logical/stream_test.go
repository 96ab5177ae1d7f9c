package logical_test

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/logical"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/migrationtest"
)

var streamCases = []testCase{
	{"replication continues after a restart and in a new term", testReplicationContinues},
	{"replication breaks before it harms the origin", testReplicationBreaks},
	{"a slot that is dropped during a round is named", testSlotIsLostDuringARound},
	{"a canceled statement does not log the reader's password", testCancellationLogsNoPassword},
	{"supervision reports the lag and the schema, and repairs the gate", testSupervision},
	{"publications of all tables, and their subscribers, are unaffected", testOtherPublishers},
	{"the origin releases WAL while the way back is blocked", testBlockedWayBack},
	{"the slots of the gated origin are created again", testSlotsOfTheGatedOrigin},
	{"the origin keeps its WAL until a standby has the changes", testGuardWaitsForStandbys},
	{"the origin's timeouts do not stop the way back", testOriginTimeouts},
}

func testReplicationContinues(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	f.start()
	f.onOrigin(addItem)
	f.follow()
	f.Cluster.MustStop(t)
	f.onOrigin(addItem)
	f.Cluster.MustStart(t)
	earlier := f.m
	f.m.Term++
	f.follow()
	f.wantEqual()
	if slots := f.asAdmin(f.Origin, "SELECT count(*) FROM pg_replication_slots"); slots != "2" {
		t.Errorf("the origin has %s slots", slots)
	}
	_, err := earlier.Link().Maintain(f.context())
	pgtest.WantError(t, err, logical.ErrSuperseded)
}

func testReplicationBreaks(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	f.start()
	wantBroken := func(reason string) {
		t.Helper()
		_, err := f.maintain()
		pgtest.WantError(t, err, logical.ErrBroken, reason)
	}
	f.onOrigin("ALTER TABLE items DROP CONSTRAINT items_pkey")
	wantBroken("public.items on the origin has no replica identity")
	f.onOrigin("ALTER TABLE items ADD PRIMARY KEY (id)")

	f.m.WALLimit = 4 * pg.MB
	migrationtest.WriteWAL(t, f.Origin, 5*pg.MB)
	wantBroken("exceeds max_retained_wal")
	f.m.WALLimit = pg.GB

	f.dropSlot("%guard")
	wantBroken("the origin has lost slot")
}

// onCommand makes the origin run a statement as a superuser before each command with a tag.
func (f *fixture) onCommand(tag, statement string) {
	f.t.Helper()
	f.asAdmin(f.Origin,
		"CREATE FUNCTION interfere() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN "+statement+"; END $$",
		"CREATE EVENT TRIGGER interfere ON ddl_command_start WHEN TAG IN ('"+tag+"') EXECUTE FUNCTION interfere()")
}

func testSlotIsLostDuringARound(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	f.start()
	// A new term claims the origin with a comment, after the check of the slots and before the use of the guard.
	f.onCommand("COMMENT", "PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name LIKE '%guard'")
	f.m.Term++
	_, err := f.maintain()
	pgtest.WantError(t, err, logical.ErrBroken, "the origin has lost slot")
}

func testCancellationLogsNoPassword(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	f.start()
	f.onCommand("ALTER SUBSCRIPTION", "RAISE query_canceled")
	if _, err := f.maintain(); err == nil {
		t.Fatal("the statement was not canceled")
	}
	log, err := os.ReadFile(f.Origin.LogFile())
	f.must(err)
	if !strings.Contains(string(log), "query_canceled") || strings.Contains(string(log), "password="+f.m.Cluster.Reader.Password) {
		t.Errorf("the origin's log lacks the error, or has the password:\n%s", log)
	}
}

func testSupervision(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	f.start()
	f.asAdmin(f.Cluster, "GRANT CONNECT ON DATABASE shop TO app")
	f.onOrigin("CREATE INDEX ON items (name)")
	blocker := migrationtest.Connect(t, f.Cluster, migrationtest.Database)
	migrationtest.Run(t, blocker, "BEGIN; LOCK public.items IN SHARE MODE")
	f.onOrigin(addItem)
	status, err := f.maintain()
	f.must(err)
	if status.Lag == 0 {
		t.Error("a blocked worker has no lag")
	}
	wantLines(t, status.SchemaChanges, []string{"table public.items"})
	f.CheckOpen(t, f.Origin)
}

func testOtherPublishers(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	const publishAll = "CREATE PUBLICATION everything FOR ALL TABLES"
	f.asAdmin(f.Origin, publishAll)
	migrationtest.Exec(t, f.Cluster, "", "CREATE DATABASE consumer")
	origin := pg.NodeConninfo(f.Origin.Config.Host, f.Origin.Config.Port, pg.Superuser)
	origin["dbname"] = migrationtest.Database
	origin["password"] = pgtest.Password
	migrationtest.Exec(t, f.Cluster, "consumer", "CREATE TABLE public.items (id int PRIMARY KEY, name text, amount int)",
		"CREATE SUBSCRIPTION consumer CONNECTION $$"+origin.String()+"$$ PUBLICATION everything")

	f.start()
	f.wantEqual()
	f.onOrigin(addItem)
	migrationtest.Exec(t, f.Cluster, "consumer", "ALTER SUBSCRIPTION consumer REFRESH PUBLICATION")
	pgtest.WaitFor(t, "the other subscriber to receive the row", func() bool {
		return migrationtest.Exec(t, f.Cluster, "consumer", "SELECT count(*) FROM public.items") == "101"
	})
	f.asAdmin(f.Cluster, publishAll)
	f.cutOver(logical.OnCluster)
	f.onCluster(addItem)
	f.wantEqual()
	f.cutOver(logical.OnOrigin)
	for _, n := range []*pgtest.Node{f.Origin, f.Cluster} {
		if tables := f.asAdmin(n, "SELECT tablename FROM pg_publication_tables WHERE pubname = 'everything'"); tables != "items" {
			t.Errorf("the publication has the tables %q", tables)
		}
	}
	f.detach()
}

// hasReleased reports whether all slots of the origin have passed a position.
func (f *fixture) hasReleased(position string) bool {
	return f.asAdmin(f.Origin, "SELECT bool_and(confirmed_flush_lsn >= '"+position+"') FROM pg_replication_slots") == "t"
}

func testBlockedWayBack(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	reachable := f.m.Cluster.Publisher
	f.m.Cluster.Publisher = pg.Conninfo{"host": "127.0.0.1", "port": strconv.Itoa(pgtest.FreePort(t))}
	f.must(f.m.Copy(f.context(), f.target(), 1))
	position := f.onOrigin(addItem, "SELECT pg_current_wal_lsn()")
	maintain := func() {
		_, err := f.maintain()
		if errors.Is(err, logical.ErrBroken) {
			t.Fatal(err)
		}
		pgtest.WantError(t, err, nil, "the way back cannot be set up")
	}
	for range 50 {
		if maintain(); f.hasReleased(position) {
			break
		}
		time.Sleep(200 * time.Millisecond)
	}
	if !f.hasReleased(position) {
		t.Error("the origin retains the WAL of a row that the cluster has")
	}

	// The slot of the way back has nothing to send yet, so it is no reason to give up.
	f.m.WALLimit = 16 * pg.MB
	migrationtest.WriteWAL(t, f.Cluster, 17*pg.MB)
	maintain()
	f.m.Cluster.Publisher = reachable
	f.follow()
	f.cutOver(logical.OnCluster)
}

func testSlotsOfTheGatedOrigin(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	f.start()
	f.cutOver(logical.OnCluster)
	f.dropSlot("%guard")
	f.onCluster(addItem)
	f.follow()
	f.cutOver(logical.OnOrigin)
	f.onOrigin(addItem)
	f.m.Term++
	f.follow()
	f.wantEqual()
}

func testGuardWaitsForStandbys(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	f.start()
	setStandbys := func(names string) {
		migrationtest.Exec(t, f.Cluster, "", "ALTER SYSTEM SET synchronous_standby_names = '"+names+"'", "SELECT pg_reload_conf()")
	}
	link := f.m.Link()
	defer link.Close()
	_, err := link.Maintain(f.context())
	f.must(err)

	setStandbys("absent")
	defer setStandbys("")
	position := f.onOrigin(addItem, "SELECT pg_current_wal_lsn()")
	ctx, cancel := context.WithCancel(f.context())
	var supervisor sync.WaitGroup
	defer supervisor.Wait()
	defer cancel()
	supervisor.Go(func() {
		for clock.Sleep(ctx, 200*time.Millisecond) {
			_, _ = link.Maintain(ctx)
		}
	})
	pgtest.WaitFor(t, "a commit to wait for the standby", func() bool {
		return f.asAdmin(f.Cluster, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'") != ""
	})
	if f.hasReleased(position) {
		t.Error("the origin has released a row that a failover could lose")
	}
	setStandbys("")
	pgtest.WaitFor(t, "the origin to release the row", func() bool { return f.hasReleased(position) })
}

func testOriginTimeouts(t *testing.T, f *fixture) {
	// The worker of the way back takes longer for each new row than the origin's transactions may last.
	f.onOrigin(createItems, "ALTER TABLE items ADD CHECK (name <> 'new' OR pg_sleep(1.2) IS NOT NULL)")
	f.start()
	f.onOrigin("ALTER DATABASE shop SET transaction_timeout = '1s'")
	f.acceptSchema()
	f.cutOver(logical.OnCluster)
	f.asAdmin(f.Origin, "SELECT pg_terminate_backend(pid) FROM pg_stat_subscription")
	f.onCluster(addItem)
	f.wantEqual()
}
