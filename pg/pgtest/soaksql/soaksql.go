// Package soaksql has the SQL of the soak's application (testscripts/faults), so that tests of a single server can run
// the same workload. A pick is any number, and selects the variant and the size of a statement.
package soaksql

import "fmt"

// Create creates the schema work and the application's tables.
const Create = "CREATE SCHEMA work; CREATE TABLE work.events (n int); " + CreateCache + createStock

// CreateCache creates the unlogged table work.cache.
const CreateCache = "CREATE UNLOGGED TABLE work.cache (n serial, value text); "

// RefillCache replaces the rows of the unlogged table.
const RefillCache = "TRUNCATE work.cache; INSERT INTO work.cache (value) SELECT generate_series(1, 1000)"

// createStock creates a table whose heap has many pages, which a checkpoint writes before the index.
const createStock = "CREATE TABLE stock (id int PRIMARY KEY) WITH (fillfactor = 10); "

// stockRows is the number of rows after RefillStock.
const stockRows = 10000

// RefillStock replaces the rows of the table stock. Its pages are then dirty on every node, and a query can set their
// hint bits and mark their dead index entries without a WAL record.
func RefillStock() string {
	return fmt.Sprintf("TRUNCATE stock; INSERT INTO stock SELECT generate_series(1, %d)", stockRows)
}

// ReadStock reads all rows of the table stock, and can use its index.
const ReadStock = "SELECT count(*) FROM stock WHERE id > 0"

// DeleteStock deletes up to ten rows of the table stock.
func DeleteStock(pick uint64) string {
	first := pick % stockRows
	return fmt.Sprintf("DELETE FROM stock WHERE id BETWEEN %d AND %d", first, first+9)
}

// ChangeTables creates, fills, rewrites, truncates or drops up to 20 tables. Unless tablespace is empty, it first moves them
// to that tablespace or to the default one.
func ChangeTables(pick uint64, tablespace string) string {
	change := oneOf(pick,
		"INSERT INTO %1$s SELECT generate_series(1, 200) ON CONFLICT DO NOTHING",
		"ALTER TABLE %1$s ALTER n TYPE numeric; ALTER TABLE %1$s ALTER n TYPE int",
		"TRUNCATE %1$s",
		"DROP TABLE %1$s")
	if tablespace != "" {
		change = "ALTER TABLE %1$s SET TABLESPACE " + oneOf(pick>>16, tablespace, "pg_default") + "; " + change
	}
	return fmt.Sprintf(`DO $$ BEGIN FOR i IN 0..%d LOOP
		EXECUTE format('CREATE TABLE IF NOT EXISTS %%1$s (n int PRIMARY KEY); %s', 'work.table_' || i);
	END LOOP; END $$`, pick>>8%20, change)
}

// LargeRecord writes one WAL record of 1 to 12 MB.
func LargeRecord(pick uint64) string {
	return fmt.Sprintf("SELECT pg_logical_emit_message(false, 'soak', repeat('x', %d))", (1+pick%12)<<20)
}

// BeginLongTransaction leaves a transaction with up to 200 subtransactions open. overflows is true if they are too many for
// PostgreSQL's cache, so that a standby which starts meanwhile accepts no connections.
func BeginLongTransaction(pick uint64) (sql string, overflows bool) {
	last := pick % 200
	return fmt.Sprintf(`BEGIN; DO $$ BEGIN FOR i IN 0..%d LOOP
		BEGIN INSERT INTO work.events VALUES (i); EXCEPTION WHEN unique_violation THEN END;
	END LOOP; END $$`, last), last >= 64
}

// PrepareTransaction returns the statements that prepare a transaction which has written to a table of its own, or has
// altered it. They must be sent separately, and only if no transaction with that gid is prepared.
func PrepareTransaction(pick uint64) (gid string, statements []string) {
	table := fmt.Sprintf("work.prepared_%d", pick%4)
	change := oneOf(pick>>8, "INSERT INTO %s DEFAULT VALUES", "ALTER TABLE %s ALTER n SET NOT NULL")
	return table, []string{
		"CREATE TABLE IF NOT EXISTS " + table + " (n serial PRIMARY KEY)",
		fmt.Sprintf("BEGIN; "+change+"; PREPARE TRANSACTION '%[1]s'", table),
	}
}

// AddSubscriptions raises the number of subscriptions to between 1 and 20, apart from one with the name feed. They have a
// position, but are disabled.
func AddSubscriptions(pick uint64) string {
	return fmt.Sprintf(`DO $$ BEGIN FOR i IN (SELECT count(*) FROM pg_subscription
		WHERE subname <> 'feed')..%d LOOP
		EXECUTE format('CREATE SUBSCRIPTION feed_%%s CONNECTION ''host=publisher.invalid'' PUBLICATION feed
			WITH (connect = false, slot_name = NONE, synchronous_commit = on)', i);
	END LOOP; END $$;
	SELECT pg_replication_origin_advance('pg_' || oid, '0/1000') FROM pg_subscription WHERE subname <> 'feed'`, pick%20)
}

func oneOf(pick uint64, from ...string) string { return from[pick%uint64(len(from))] }
