package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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

// scan is a query with a kind of scan, and the result that it must have on every node.
type scan struct{ name, settings, query, want string }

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
	scans, err := planScans(conn)
	if err != nil {
		return fmt.Errorf("node %s: %w", primary, err)
	}
	var errs []error
	if err := checkScans(conn, scans); err != nil {
		errs = append(errs, fmt.Errorf("the primary %s: %w", primary, err))
	}
	// With a new checkpoint record, the restartpoint of each copy writes the marks that are only in shared buffers.
	if _, err := execute(conn, "CHECKPOINT"); err != nil {
		return errors.Join(append(errs, err)...)
	}
	for _, node := range standbys {
		err := retry(checkRetryTimeout, func() error { return c.awaitReplay(primary, node) })
		if err == nil {
			err = c.withPromotedCopy(node, func(copied *pgconn.PgConn) error { return checkScans(copied, scans) })
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("node %s, after a promotion: %w", node, err))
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

// planScans returns the scans of all tables, with the results of a sequential scan in the given session.
func planScans(conn *pgconn.PgConn) (scans []scan, err error) {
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
		scans = append(scans, scan{name: "a sequential scan of " + table, settings: sequentialScan, query: query("*", "")})
		if key == "" {
			continue
		}
		order := " ORDER BY " + key
		scans = append(scans,
			scan{name: "an index scan of " + table, settings: indexScan, query: query("*", order)},
			scan{name: "an index-only scan of " + table, settings: indexOnlyScan, query: query(key, order)})
	}
	for i, s := range scans {
		rows, err := execute(conn, sequentialScan+s.query)
		if err != nil {
			return nil, err
		}
		scans[i].want = string(rows[0][0])
	}
	return scans, nil
}

// checkScans returns an error for each scan that has another result in the given session, and one if amcheck fails.
func checkScans(conn *pgconn.PgConn, scans []scan) error {
	var errs []error
	for _, s := range scans {
		// The cost of a disabled kind of scan would otherwise start the JIT compiler.
		rows, err := execute(conn, "SET jit = off; "+s.settings+s.query)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.name, err))
		} else if got := string(rows[0][0]); got != s.want {
			errs = append(errs, fmt.Errorf("%s finds %s, but the primary has %s", s.name, got, s.want))
		}
	}
	if _, err := execute(conn, sequentialScan+checkIndexes); err != nil {
		errs = append(errs, fmt.Errorf("amcheck: %w", err))
	}
	return errors.Join(errs...)
}

// copySettings isolate a copy from the cluster, its archive and its publishers. The copy's tablespaces are directories.
var copySettings = []string{
	"listen_addresses=", "port=5432", "ssl=off", "logging_collector=off", "archive_mode=off", "restore_command=false",
	"recovery_target_timeline=current", "hot_standby=off", "synchronous_standby_names=", "autovacuum=off",
	"max_logical_replication_workers=0", "shared_buffers=16MB", "fsync=off", "allow_in_place_tablespaces=on",
	"recovery_min_apply_delay=0",
}

// withPromotedCopy copies the files of a standby, promotes the copy on the client host, and calls use with a session of it.
func (c *Cluster) withPromotedCopy(node string, use func(*pgconn.PgConn) error) error {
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
	return use(conn)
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
