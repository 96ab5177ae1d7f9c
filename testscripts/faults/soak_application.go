package faults

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// applicationSteps precede the other steps of a round. Their open transactions last until the repair.
var applicationSteps = []soakStep{
	{"long-transaction", 3, "", (*soak).beginLongTransaction},
	{"prepared-transaction", 3, "", (*soak).prepareTransaction},
	{"subscriptions", 2, "", (*soak).addSubscriptions},
	{"ddl", 2, "", (*soak).changeTables},
	{"hot-table", 2, "", (*soak).readHotTable},
	{"large-record", 1, "", func(s *soak, _ string, pick uint64) {
		s.tryOnPrimary(fmt.Sprintf("SELECT pg_logical_emit_message(false, 'soak', repeat('x', %d))", (1+pick%12)<<20))
	}},
	{"unlogged", 1, "", func(s *soak, _ string, _ uint64) {
		s.tryOnPrimary("TRUNCATE work.cache; INSERT INTO work.cache (value) SELECT generate_series(1, 1000)")
	}},
	{"wal-burst", 1, "", func(s *soak, _ string, pick uint64) { s.switchWAL(int(8 + pick%80)) }},
	{"consumer-away", 2, "", func(s *soak, _ string, _ uint64) {
		s.stopConsumer()
		s.round.pending = append(s.round.pending, s.startConsumer)
	}},
	{"destination-away", 4, "", (*soak).removeDestination},
	{"healthy-load", 0, "", (*soak).runHealthyLoad}, // only on request, because its number is its duration
}

// tryOnPrimary runs statements once, and reports whether they have succeeded. They may fail in a disturbed round.
func (s *soak) tryOnPrimary(sql string) bool {
	if !s.round.disturbed {
		s.query(sql)
		return true
	}
	_, err := queryValue(s.Superuser(), queryTimeout, sql)
	if err != nil {
		s.T().Logf("%s: %v", sql, err)
	}
	return err == nil
}

// switchWAL completes WAL segments with a total size in MB, and runs a checkpoint after them.
func (s *soak) switchWAL(size int) {
	for range max(1, size/s.layout.segmentSize()) {
		if !s.tryOnPrimary("SELECT pg_logical_emit_message(true, 'soak', ''); SELECT pg_switch_wal()") {
			return
		}
	}
	s.tryOnPrimary("CHECKPOINT")
}

// beginLongTransaction leaves a transaction with up to 200 subtransactions open, and runs a checkpoint.
func (s *soak) beginLongTransaction(_ string, pick uint64) {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, s.Superuser())
	if err == nil {
		s.repairs = append(s.repairs, func() { closeNow(conn.PgConn()) })
		s.round.overflowed = s.round.overflowed || pick%200 >= 64
		_, err = conn.Exec(ctx, fmt.Sprintf(`BEGIN; DO $$ BEGIN FOR i IN 0..%d LOOP
			BEGIN INSERT INTO work.events VALUES (i); EXCEPTION WHEN unique_violation THEN END;
		END LOOP; END $$`, pick%200))
	}
	if err != nil {
		s.T().Logf("no long transaction: %v", err)
	}
	s.tryOnPrimary("CHECKPOINT")
}

// prepareTransaction prepares a transaction that has written to a table of its own, or has altered it.
func (s *soak) prepareTransaction(_ string, pick uint64) {
	table := fmt.Sprintf("work.prepared_%d", pick%4)
	if s.query("SELECT count(*) FROM pg_prepared_xacts WHERE gid = '"+table+"'") != "0" {
		return
	}
	s.tryOnPrimary("CREATE TABLE IF NOT EXISTS " + table + " (n serial PRIMARY KEY)")
	statement := oneOf(pick>>8, "INSERT INTO %s DEFAULT VALUES", "ALTER TABLE %s ALTER n SET NOT NULL")
	s.tryOnPrimary(fmt.Sprintf("BEGIN; "+statement+"; PREPARE TRANSACTION '%[1]s'", table))
}

// endPreparedTransactions commits all prepared transactions, including those that a restore has brought back.
func (s *soak) endPreparedTransactions() {
	s.await("the prepared transactions are committed", func() error {
		for {
			gid, err := queryValue(s.Superuser(), queryTimeout, "SELECT gid FROM pg_prepared_xacts")
			if err == nil && gid != "" {
				_, err = queryValue(s.Superuser(), queryTimeout, "COMMIT PREPARED '"+gid+"'")
			}
			if err != nil || gid == "" {
				return err
			}
		}
	})
}

// addSubscriptions raises the number of subscriptions to between 1 and 20. They have a position, but are disabled;
// see subscribe for one with a publisher.
func (s *soak) addSubscriptions(_ string, pick uint64) {
	s.tryOnPrimary(fmt.Sprintf(`DO $$ BEGIN FOR i IN (SELECT count(*) FROM pg_subscription
		WHERE subname <> 'feed')..%d LOOP
		EXECUTE format('CREATE SUBSCRIPTION feed_%%s CONNECTION ''host=publisher.invalid'' PUBLICATION feed
			WITH (connect = false, slot_name = NONE, synchronous_commit = on)', i);
	END LOOP; END $$;
	SELECT pg_replication_origin_advance('pg_' || oid, '0/1000') FROM pg_subscription WHERE subname <> 'feed'`, pick%20))
}

// dropSubscriptions drops the subscriptions whose names match a LIKE pattern. It leaves their slots on the publisher.
func (s *soak) dropSubscriptions(pattern string) {
	s.query(`DO $$ DECLARE name text; BEGIN
	FOR name IN SELECT subname FROM pg_subscription WHERE subname LIKE '` + pattern + `' LOOP
		EXECUTE format('ALTER SUBSCRIPTION %1$s DISABLE; ALTER SUBSCRIPTION %1$s SET (slot_name = NONE);
			DROP SUBSCRIPTION %1$s', name);
	END LOOP; END $$`)
}

// createTablespace creates the tablespace fast, and moves the ledger and the unlogged table into it.
func (s *soak) createTablespace() {
	for _, node := range s.dataNodes() {
		s.makeServerDir(filepath.Join(s.Dir(node), string(DataDisk), "tablespaces", "fast"))
	}
	s.ExecPrimary("CREATE TABLESPACE fast LOCATION '" + s.tablespaces() + "/fast'")
	s.query("ALTER TABLE ledger SET TABLESPACE fast; ALTER TABLE work.cache SET TABLESPACE fast")
}

// changeTables creates, fills, rewrites, truncates or drops up to 20 tables, and may move them between tablespaces.
func (s *soak) changeTables(_ string, pick uint64) {
	change := oneOf(pick,
		"INSERT INTO %1$s SELECT generate_series(1, 200) ON CONFLICT DO NOTHING",
		"ALTER TABLE %1$s ALTER n TYPE numeric; ALTER TABLE %1$s ALTER n TYPE int",
		"TRUNCATE %1$s",
		"DROP TABLE %1$s")
	if s.layout.has("tablespace") {
		change = "ALTER TABLE %1$s SET TABLESPACE " + oneOf(pick>>16, "fast", "pg_default") + "; " + change
	}
	s.tryOnPrimary(fmt.Sprintf(`DO $$ BEGIN FOR i IN 0..%d LOOP
		EXECUTE format('CREATE TABLE IF NOT EXISTS %%1$s (n int PRIMARY KEY); %s', 'work.table_' || i);
	END LOOP; END $$`, pick>>8%20, change))
}

// repairCache follows the advice in the status, if a defect of PostgreSQL has broken the unlogged sequence in a promotion.
// See "has left unlogged sequences unusable" in examples/guides/reference/messages.md.
func (s *soak) repairCache(now status.Status) {
	if !strings.Contains(fmt.Sprint(cluster.NodeStatus(now, now.Primary)), "left unlogged sequences unusable") {
		return
	}
	const broken = "XX" // the class of internal errors
	_, err := queryValue(s.Superuser(), queryTimeout, "SELECT nextval('work.cache_n_seq')")
	if failure, ok := errors.AsType[*pgconn.PgError](err); ok && strings.HasPrefix(failure.Code, broken) {
		_, err = queryValue(s.Superuser(), queryTimeout, "DROP TABLE work.cache; "+createCache)
		s.logf("  recreating the unlogged table after %v: %v", failure, err)
	}
}
