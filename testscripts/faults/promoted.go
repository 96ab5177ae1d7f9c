package faults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// The settings that make the planner choose one kind of scan.
const (
	sequentialScan = "SET enable_seqscan = on; SET enable_indexscan = off; SET enable_bitmapscan = off; "
	indexScan      = "SET enable_seqscan = off; SET enable_indexscan = on; SET enable_bitmapscan = off; " +
		"SET enable_indexonlyscan = off; "
	indexOnlyScan = "SET enable_seqscan = off; SET enable_indexscan = on; SET enable_bitmapscan = off; " +
		"SET enable_indexonlyscan = on; "
)

// comparedTables lists the logged tables with the first column of their primary key, or an empty string. It omits the
// table that a subscription keeps changing.
const comparedTables = `SELECT c.oid::regclass, coalesce(quote_ident(a.attname), '') FROM pg_class c
	LEFT JOIN pg_index i ON i.indrelid = c.oid AND i.indisprimary
	LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = i.indkey[0]
	WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384 AND c.relname <> 'feed'
		AND c.relnamespace::regnamespace::text IN ('public', 'work') ORDER BY c.oid`

// checkIndexes runs amcheck on every logged B-tree index, including those of the catalogs.
const checkIndexes = `BEGIN; CREATE EXTENSION IF NOT EXISTS amcheck;
	SELECT bt_index_check(c.oid, true) FROM pg_class c JOIN pg_am a ON a.oid = c.relam JOIN pg_index i ON i.indexrelid = c.oid
	WHERE a.amname = 'btree' AND c.relkind = 'i' AND c.relpersistence = 'p' AND i.indisvalid; ROLLBACK`

// scan is a query with the settings that choose its kind of scan.
type scan struct{ name, settings, query string }

// scanResults are the results of a list of scans on one server, in the same order.
type scanResults struct {
	server string
	values []string
}

// compareWithPrimary returns an error unless the primary and each of the standbys, once promoted, have the rows that a
// sequential scan finds on the primary, by every kind of scan, and pass amcheck. No client may change the tables
// meanwhile.
//
// A query on the standby itself would not suffice, because a server in recovery ignores the marks of dead index entries.
func (c *Cluster) compareWithPrimary(primary string, standbys ...string) error {
	conn, err := c.connectLocally(primary)
	if err != nil {
		return fmt.Errorf("node %s: %w", primary, err)
	}
	defer closeNow(conn)
	scans, err := listScans(conn)
	if err != nil {
		return fmt.Errorf("node %s: %w", primary, err)
	}
	// With a new checkpoint record, the restartpoint of each copy writes the marks that are only in shared buffers.
	if _, err := execute(conn, "CHECKPOINT"); err != nil {
		return fmt.Errorf("node %s: %w", primary, err)
	}
	var results []scanResults
	var errs []error
	examine := func(server string, session *pgconn.PgConn) {
		results = append(results, scanResults{server, runScans(session, scans, "")})
		if _, err := execute(session, sequentialScan+checkIndexes); err != nil {
			errs = append(errs, fmt.Errorf("%s: amcheck: %w", server, err))
			_, _ = execute(session, "ROLLBACK") // a failure shows in the next statement
		}
	}
	for _, node := range standbys {
		if err := retry(checkRetryTimeout, func() error { return c.awaitReplay(primary, node) }); err != nil {
			return err
		}
		server := "node " + node + ", after a promotion"
		if err := c.withPromotedCopy(node, func(copied *pgconn.PgConn) { examine(server, copied) }); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", server, err))
		}
	}
	// The primary is read last. Its hint bits log images of pages, which would replace the wrong pages of a standby.
	examine("the primary "+primary, conn)
	want := runScans(conn, scans, sequentialScan)
	for _, got := range results {
		for i, s := range scans {
			if got.values[i] != want[i] || strings.HasPrefix(want[i], scanFailed) {
				errs = append(errs, fmt.Errorf("%s: %s finds %s, but the primary has %s", got.server, s.name, got.values[i], want[i]))
			}
		}
	}
	return errors.Join(errs...)
}

// execute runs statements, and returns the rows of the last one.
func execute(conn *pgconn.PgConn, sql string) ([][][]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Timeout)
	defer cancel()
	results, err := conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		return nil, err
	}
	return results[len(results)-1].Rows, nil
}

// listScans returns the scans of all tables. Only a table with a primary key has more than a sequential scan.
func listScans(conn *pgconn.PgConn) (scans []scan, err error) {
	tables, err := execute(conn, comparedTables)
	if err != nil {
		return nil, err
	}
	const summary = "SELECT count(*) || ' rows with the checksum ' || coalesce(sum(hashtext(v::text)), 0) FROM (%s) AS v"
	for _, row := range tables {
		table, key := string(row[0]), string(row[1])
		query := func(columns, order string) string {
			return fmt.Sprintf(summary, "SELECT "+columns+" FROM "+table+order)
		}
		scans = append(scans, scan{"a sequential scan of " + table, sequentialScan, query("*", "")})
		if key == "" {
			continue
		}
		order := " ORDER BY " + key
		scans = append(scans,
			scan{"an index scan of " + table, indexScan, query("*", order)},
			scan{"an index-only scan of " + table, indexOnlyScan, query(key, order)})
	}
	return scans, nil
}

// scanFailed begins the result of a scan that has returned an error.
const scanFailed = "an error: "

// runScans returns the result of each scan. If settings is not empty, it replaces those of the scans.
func runScans(conn *pgconn.PgConn, scans []scan, settings string) (values []string) {
	for _, s := range scans {
		// The cost of a disabled kind of scan would otherwise start the JIT compiler.
		rows, err := execute(conn, "SET jit = off; "+cmp.Or(settings, s.settings)+s.query)
		if err != nil {
			values = append(values, scanFailed+err.Error())
			continue
		}
		values = append(values, string(rows[0][0]))
	}
	return values
}

// copySettings isolate a copy from the cluster, its archive and its publishers. The copy's tablespaces are directories.
var copySettings = []string{
	"listen_addresses=", "port=5432", "ssl=off", "logging_collector=off", "archive_mode=off", "restore_command=false",
	"recovery_target_timeline=current", "hot_standby=off", "synchronous_standby_names=", "autovacuum=off",
	"max_logical_replication_workers=0", "shared_buffers=16MB", "fsync=off", "allow_in_place_tablespaces=on",
	"recovery_min_apply_delay=0",
}

// withPromotedCopy copies the files of a standby, promotes the copy on the client host, and calls use with a session of it.
func (c *Cluster) withPromotedCopy(node string, use func(*pgconn.PgConn)) error {
	dir := c.clientFile("copy")
	defer os.RemoveAll(dir)
	data, hba, log := filepath.Join(dir, "data"), filepath.Join(dir, "hba.conf"), filepath.Join(dir, "server.log")
	// A file can vanish during the copy.
	if err := retry(queryTimeout, func() error { return c.copyStandby(node, dir) }); err != nil {
		return err
	}
	c.must(os.WriteFile(hba, []byte("local all all trust\n"), 0o644))
	output, err := os.Create(log)
	c.must(err)
	defer output.Close()
	args := []string{c.program(node, "postgres"), "-D", data, "-k", dir, "--hba_file=" + hba}
	for _, setting := range copySettings {
		args = append(args, "--"+setting)
	}
	server := postgresCommand(args...)
	server.Stdout, server.Stderr = output, output
	c.must(c.Client.Start(server))
	exited := make(chan struct{})
	go func() {
		_ = server.Wait() // the log has the reason
		close(exited)
	}()
	defer func() {
		_ = server.Process.Signal(syscall.SIGQUIT)
		<-exited
	}()

	config, err := pgconn.ParseConfig(pg.Conninfo{
		"host": dir, "port": "5432", "user": c.Superuser().User, "dbname": pg.Database,
	}.String())
	c.must(err)
	var conn *pgconn.PgConn
	_ = retry(cluster.Timeout, func() error {
		select {
		case <-exited:
			err = errors.New("the server has exited")
			return nil
		default:
			conn, err = pgconn.ConnectConfig(context.Background(), config)
			return err
		}
	})
	if err != nil {
		return fmt.Errorf("start a copy: %w\n%s", err, cluster.Tail(log, 20))
	}
	defer closeNow(conn)
	use(conn)
	return nil
}

// copyStandby replaces dir with one whose subdirectory data is a base backup of a standby, with its WAL.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html#BACKUP-LOWLEVEL-BASE-BACKUP.
func (c *Cluster) copyStandby(node, dir string) error {
	c.must(os.RemoveAll(dir))
	c.makeServerDir(dir)
	conn, err := c.connectLocally(node)
	if err != nil {
		return err
	}
	defer closeNow(conn)
	start, stop := "pg_backup_start('copy', true)", "pg_backup_stop(false)"
	if pg.ParseRelease(conn.ParameterStatus("server_version")).Major() < 15 {
		start, stop = "pg_start_backup('copy', true, false)", "pg_stop_backup(false, false)"
	}
	shell := func(script string, args ...string) error {
		command := []string{"sh", "-ec", `cd "$0"; to=$1; ` + script, c.DataDir(node), filepath.Join(dir, "data")}
		if r := c.Run(node, postgresCommand(append(command, args...)...)); r.Code != 0 {
			return fmt.Errorf("copy the data directory: %s", r)
		}
		return nil
	}
	if _, err := execute(conn, "SELECT "+start); err != nil {
		return err
	}
	err = shell(`mkdir -m 700 "$to" "$to/pg_replslot"
		find . -mindepth 1 -maxdepth 1 ! -name pg_wal ! -name pg_replslot ! -name postmaster.pid ! -name standby.signal \
			-exec cp -RLt "$to" {} +
		cp global/pg_control "$to/global"`)
	if err != nil {
		return err
	}
	label, err := execute(conn, "SELECT labelfile FROM "+stop)
	if err != nil {
		return err
	}
	return shell(`cp -RL pg_wal "$to"; printf %s "$2" > "$to/backup_label"; touch "$to/recovery.signal"`, string(label[0][0]))
}
