package faults

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/pgtest/soaksql"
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
	{"large-record", 1, "", func(s *soak, _ string, pick uint64) { s.tryOnPrimary(soaksql.LargeRecord(pick)) }},
	{"unlogged", 1, "", func(s *soak, _ string, _ uint64) { s.tryOnPrimary(soaksql.RefillCache) }},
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
		begin, overflows := soaksql.BeginLongTransaction(pick)
		s.round.overflowed = s.round.overflowed || overflows
		_, err = conn.Exec(ctx, begin)
	}
	if err != nil {
		s.T().Logf("no long transaction: %v", err)
	}
	s.tryOnPrimary("CHECKPOINT")
}

// prepareTransaction prepares a transaction that has written to a table of its own, or has altered it.
func (s *soak) prepareTransaction(_ string, pick uint64) {
	gid, statements := soaksql.PrepareTransaction(pick)
	if s.query("SELECT count(*) FROM pg_prepared_xacts WHERE gid = '"+gid+"'") != "0" {
		return
	}
	for _, statement := range statements {
		s.tryOnPrimary(statement)
	}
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

// addSubscriptions adds disabled subscriptions; see subscribe for one with a publisher.
func (s *soak) addSubscriptions(_ string, pick uint64) {
	s.tryOnPrimary(soaksql.AddSubscriptions(pick))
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
	tablespace := ""
	if s.layout.has("tablespace") {
		tablespace = "fast"
	}
	s.tryOnPrimary(soaksql.ChangeTables(pick, tablespace))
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
		_, err = queryValue(s.Superuser(), queryTimeout, "DROP TABLE work.cache; "+soaksql.CreateCache)
		s.logf("  recreating the unlogged table after %v: %v", failure, err)
	}
}
