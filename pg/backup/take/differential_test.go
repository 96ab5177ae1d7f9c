package take

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/pgtest/soaksql"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// TestBackupEqualsBaseBackup compares backups with those of pg_basebackup. It runs on the default version, and on those
// in RAM_TEST_BINDIRS. The area versions of make test-integration runs it on the others.
func TestBackupEqualsBaseBackup(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	tested := map[int]bool{}
	for _, bin := range append([]string{testenv.BinDir(t)}, filepath.SplitList(os.Getenv("RAM_TEST_BINDIRS"))...) {
		output, err := exec.Command(filepath.Join(bin, "postgres"), "--version").Output()
		must(t, err)
		version, err := pg.ParseVersion(strings.TrimSpace(string(output)))
		must(t, err)
		if tested[version.Major] {
			continue
		}
		tested[version.Major] = true
		t.Run(version.Text, func(t *testing.T) { newTrial(t, bin, version.Major).run(t) })
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// trial holds the servers of one version.
type trial struct {
	major            int
	settings         []string
	primary, standby *server
	repository       *backup.Repository
	backups          int
}

// preparedTransactions is a setting of the primary that every recovery needs too.
const preparedTransactions = "max_prepared_transactions=1"

func newTrial(t *testing.T, bin string, major int) *trial {
	// Few buffers make the servers write pages while they are read. With few connections, a session may still extend a table
	// by several pages at once.
	tr := &trial{major: major, settings: []string{
		"wal_keep_size=4GB", "autovacuum=off", "shared_buffers=12MB", "max_connections=20", preparedTransactions,
	}}
	if major >= pg.WALSummaryMajor {
		tr.settings = append(tr.settings, "summarize_wal=on")
	}
	tr.primary = startPrimaryOf(t, bin, tr.settings...)
	mkdir(t, filepath.Join(tr.primary.dir, "space"), 0o700)
	tr.primary.sql(t,
		"CREATE TABLESPACE elsewhere LOCATION '"+filepath.Join(tr.primary.dir, "space")+"'",
		"CREATE TABLE accounts TABLESPACE elsewhere AS SELECT g AS id, 0 AS balance FROM generate_series(1, 20000) g",
		"ALTER TABLE accounts ADD PRIMARY KEY (id)",
		"CREATE TABLE ledger (id bigserial PRIMARY KEY, note text)",
		// This table has several parts.
		"CREATE TABLE large (id int, filler text) WITH (fillfactor = 10)",
		"INSERT INTO large SELECT g, repeat('x', 700) FROM generate_series(1, 4500) g",
		"CREATE UNLOGGED TABLE unlogged (id int PRIMARY KEY)",
		"CREATE UNLOGGED TABLE unlogged_elsewhere TABLESPACE elsewhere AS SELECT 1 AS id",
		"SELECT pg_create_physical_replication_slot('unused')",
		soaksql.Create, soaksql.RefillStock(), soaksql.AddSubscriptions(2),
		// The launcher of logical replication would otherwise set these hint bits at any time.
		"SELECT count(*) FROM pg_subscription",
	)
	tr.standby = startStandby(t, tr.primary, append(tr.settings, "hot_standby_feedback=off")...)
	tr.repository, _ = newRepository(t, "lz4", false)
	return tr
}

func (tr *trial) run(t *testing.T) {
	servers := map[string]*server{"primary": tr.primary, "standby": tr.standby}
	for _, role := range []string{"primary", "standby"} {
		s := servers[role]
		t.Run("the files of an idle "+role, func(t *testing.T) { wantSame(t, tr.compareFiles(t, s, 0)) })
		t.Run("a busy "+role, func(t *testing.T) { tr.compareBusy(t, s) })
	}
	t.Run("an exclusion that is ignored is detected", func(t *testing.T) {
		wantDifference(t, tr.compareFiles(t, tr.primary, ignoreExclusions), "pgsql_tmp", "pg_internal.init")
	})
	t.Run("a control file that is read first is detected", func(t *testing.T) {
		o := tr.options(t, tr.standby)
		o.mistake, o.Progress = readControlFileFirst, during(func() { tr.change(t, "UPDATE large SET id = id WHERE id % 100 = 0") })
		wantDifference(t, tr.checkConsistency(t, take(t, o)), "is newer than the end of recovery")
	})
	if tr.major >= pg.WALSummaryMajor {
		t.Run("limit blocks", tr.compareAfterLimits)
	}
	t.Run("interruptions", tr.interrupt)
}

func TestATablespaceWithinTheDataDirectoryIsStoredOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	s := startPrimary(t)
	mkdir(t, filepath.Join(s.data(), "inside"), 0o700)
	s.sql(t, "CREATE TABLESPACE inside LOCATION '"+s.data()+"/inside'", "CREATE TABLE t TABLESPACE inside AS SELECT 1")
	repository, _ := newRepository(t, "lz4", false)
	stored, err := blocks.Open(t.Context(), repository, take(t, options(t, s, repository)))
	must(t, err)
	defer stored.Close()
	table := s.sql(t, "SELECT pg_relation_filepath('t')")
	var copies []string
	for f, err := range stored.Files(t.Context()) {
		must(t, err)
		if filepath.Base(f.Path) == filepath.Base(table) {
			copies = append(copies, f.Path)
		}
	}
	wantSame(t, cmp.Diff([]string{table}, copies))
}

func wantSame(t *testing.T, difference string) {
	t.Helper()
	if difference != "" {
		t.Errorf("the backup is wrong:\n%s", difference)
	}
}

func wantDifference(t *testing.T, difference string, substrings ...string) {
	t.Helper()
	for _, substring := range substrings {
		if !strings.Contains(difference, substring) {
			t.Errorf("the comparison has missed the mistake: %q lacks %q", difference, substring)
		}
	}
}

func (tr *trial) options(t *testing.T, s *server) Options {
	tr.backups++
	o := options(t, s, tr.repository)
	o.ID = fmt.Sprintf("20260102T02%02d00Z-test", tr.backups)
	return o
}

// incremental returns the options for a backup that reuses all that it can of parent. Where the server has WAL summaries,
// the backup uses them, but is not compared with a sample.
func (tr *trial) incremental(t *testing.T, s *server, parent backup.Entry) Options {
	o := tr.options(t, s)
	o.Parent, o.Descendant = &parent, 1
	if tr.major < pg.WALSummaryMajor {
		return o
	}
	conn := s.connect(t)
	o.Summaries = &Summaries{
		Open: func(string) (*os.File, error) { return nil, fs.ErrNotExist },
		Covering: func(ctx context.Context, _ pg.Timeline, start pg.LSN) ([]pg.WALSummary, error) {
			for summarized, pid := pg.LSN(0), 0; summarized < start; time.Sleep(5 * time.Millisecond) {
				row := conn.QueryRow(ctx, "SELECT summarized_lsn, summarizer_pid FROM pg_get_wal_summarizer_state()")
				if err := row.Scan(&summarized, &pid); err != nil {
					return nil, err
				}
				_ = syscall.Kill(pid, syscall.SIGUSR1) // an idle summarizer sleeps for many seconds
			}
			rows, _ := conn.Query(ctx, `SELECT tli, start_lsn, end_lsn FROM pg_available_wal_summaries()
				WHERE end_lsn > $1::text::pg_lsn AND start_lsn < $2::text::pg_lsn`, parent.StartLSN.String(), start.String())
			return pgx.CollectRows(rows, pgx.RowToStructByPos[pg.WALSummary])
		},
	}
	return o
}

func take(t *testing.T, o Options) backup.Entry {
	t.Helper()
	e, err := Take(t.Context(), o)
	must(t, err)
	return e
}

// change runs statements on the primary, and returns once both servers have written the result to their files.
func (tr *trial) change(t *testing.T, statements ...string) {
	tr.primary.sql(t, append(statements, "CHECKPOINT")...)
	tr.standby.catchUp(t, tr.primary)
}

// catchUp waits until a standby has replayed the WAL that its primary has now, and performs a restartpoint.
func (s *server) catchUp(t *testing.T, primary *server) {
	end := primary.sql(t, "SELECT checkpoint_lsn FROM pg_control_checkpoint()")
	waitFor(t, "the standby", func() bool { return s.sql(t, "SELECT pg_last_wal_replay_lsn() > '"+end+"'") == "t" })
	s.sql(t, "CHECKPOINT")
}

// uncompared matches the files that differ between any two backups, and the manifest, which ram replaces with its map.
var uncompared = regexp.MustCompile(`^(backup_manifest|tablespace_map|pg_wal/(archive_status/)?[0-9A-F]{24}.*)$`)

// compareFiles compares the names and contents of the files in the two backups of an idle server.
func (tr *trial) compareFiles(t *testing.T, s *server, m mistake) (difference string) {
	session := tr.primary.connect(t)
	_, err := session.Exec(t.Context(), `CREATE TEMPORARY TABLE t AS SELECT 1 AS id;
		CREATE TEMPORARY TABLE u TABLESPACE elsewhere AS SELECT 1 AS id`)
	must(t, err)
	defer session.Exec(t.Context(), "DISCARD TEMP")
	for _, name := range []string{
		"base/pgsql_tmp/pgsql_tmp1.0", "global/pg_internal.init.1", "postgresql.auto.conf.tmp", "current_logfiles.tmp",
		"backup_manifest", "pg_notify/x", "pg_serial/x", "pg_snapshots/x", "pg_stat_tmp/x", "pg_dynshmem/x", "pg_wal/x",
		"../space/PG_9_1/1/1", "log/kept", "t1_1", "backup_label.old",
	} {
		path := filepath.Join(s.data(), name)
		mkdir(t, filepath.Dir(path), 0o700)
		must(t, os.WriteFile(path, []byte(name), 0o600))
		chown(t, path)
	}
	tr.change(t)
	o := tr.options(t, s)
	o.mistake = m
	// The first session of a backup can set hint bits.
	take(t, tr.options(t, s))
	stored, err := blocks.Open(t.Context(), tr.repository, take(t, o))
	must(t, err)
	defer stored.Close()
	reference := s.clone(t, "-X", "fetch")

	got, want := map[string]string{}, map[string]string{}
	describe := func(files map[string]string, name string, isDir bool, size int64, crc uint32) {
		switch {
		case uncompared.MatchString(name):
		case isDir:
			files[name] = "directory"
		case name == controlFile || name == "backup_label":
			files[name] = "file"
		default:
			files[name] = fmt.Sprintf("%d bytes, CRC %08x", size, crc)
		}
	}
	for f, err := range stored.Files(t.Context()) {
		must(t, err)
		describe(got, f.Path, f.Dir, f.Size, f.CRC32C)
	}
	reference.walk(t, func(name string, isDir bool, content []byte) {
		describe(want, name, isDir, int64(len(content)), crc32.Checksum(content, crc32.MakeTable(crc32.Castagnoli)))
	})
	return cmp.Diff(want, got)
}

// walk calls visit for the files and directories of a data directory and its tablespaces. It omits the content of WAL.
func (s *server) walk(t *testing.T, visit func(name string, isDir bool, content []byte)) {
	var walk func(dir string)
	walk = func(dir string) {
		entries, err := os.ReadDir(filepath.Join(s.data(), dir))
		must(t, err)
		for _, e := range entries {
			name := filepath.Join(dir, e.Name())
			switch {
			case e.Type() == fs.ModeSymlink:
				walk(name)
			case e.IsDir():
				visit(name, true, nil)
				walk(name)
			case dir == walDir:
				visit(name, false, nil)
			default:
				content, err := os.ReadFile(filepath.Join(s.data(), name))
				must(t, err)
				visit(name, false, content)
			}
		}
	}
	walk(".")
}

// compareBusy takes a full and an incremental backup of a server under load. Further relations vanish, shrink
// and grow between the listing and the reading. Two transactions stay open throughout the full backup.
func (tr *trial) compareBusy(t *testing.T, s *server) {
	stop := tr.startWorkload(t)
	defer stop()
	var entries []backup.Entry
	for _, isIncremental := range []bool{false, true} {
		prefix := "t" + strconv.Itoa(tr.backups)
		named := func(statements ...string) []string {
			for i, statement := range statements {
				statements[i] = strings.ReplaceAll(statement, "$", prefix)
			}
			return statements
		}
		var create []string
		for _, name := range []string{"$dropped", "$truncated", "$vacuumed", "$grown", "$rewritten", "$moved"} {
			create = append(create, "CREATE TABLE "+name+" AS SELECT g, md5(g::text) FROM generate_series(1, 10000) g")
		}
		// VACUUM can remove these rows only because no open transaction is older than their deletion.
		tr.primary.sql(t, named(append(create, "DELETE FROM $vacuumed WHERE g > 1000", "CREATE DATABASE $dropped")...)...)
		commit := func() {}
		if !isIncremental {
			commit = tr.beginTransactions(t)
		}
		tr.change(t)
		o := tr.options(t, s)
		if isIncremental {
			o = tr.incremental(t, s, entries[0])
		}
		o.Progress = during(func() {
			tr.change(t, named(
				"DROP TABLE $dropped", "DROP DATABASE $dropped", "TRUNCATE $truncated",
				"VACUUM $vacuumed", "INSERT INTO $grown SELECT * FROM $grown",
				"VACUUM FULL $rewritten", "ALTER TABLE $moved SET TABLESPACE elsewhere", "CREATE TABLE $created AS SELECT 1",
				"UPDATE large SET id = id WHERE id % 100 = 0", soaksql.RefillStock(), soaksql.LargeRecord(0))...)
		})
		entries = append(entries, take(t, o))
		commit()
	}
	reference := s.clone(t, "-X", "fetch")
	stop()
	for _, e := range entries {
		wantSame(t, tr.checkConsistency(t, e))
	}
	for _, difference := range tr.compareRecovered(t, reference, entries...) {
		wantSame(t, difference)
	}
}

// beginTransactions begins the soak's long transaction and its prepared transaction on the primary.
func (tr *trial) beginTransactions(t *testing.T) (commit func()) {
	gid, statements := soaksql.PrepareTransaction(0)
	tr.primary.sql(t, statements...)
	begin, _ := soaksql.BeginLongTransaction(100)
	conn := tr.primary.connect(t)
	_, err := conn.Exec(t.Context(), begin)
	must(t, err)
	return func() {
		_, err := conn.Exec(t.Context(), "COMMIT")
		must(t, err)
		tr.primary.sql(t, "COMMIT PREPARED '"+gid+"'")
	}
}

// workload has a function for each session, which returns its next statements for a random number.
var workload = []func(pick uint64) []string{
	func(pick uint64) []string {
		return []string{fmt.Sprintf(`BEGIN; UPDATE accounts SET balance = balance - 1 WHERE id = %d;
			UPDATE accounts SET balance = balance + 1 WHERE id = 1;
			INSERT INTO ledger (note) VALUES (repeat('%[1]d', 50)); COMMIT`, 1+pick%20000)}
	},
	func(pick uint64) []string {
		return []string{
			"CREATE TABLE churn AS SELECT generate_series(1, 2000) g", "CREATE INDEX ON churn (g)", "DELETE FROM churn WHERE g > 100",
			"VACUUM churn", "TRUNCATE churn", "INSERT INTO churn SELECT generate_series(1, 500)", "DROP TABLE churn",
			fmt.Sprintf("INSERT INTO unlogged VALUES (%d) ON CONFLICT DO NOTHING", pick%20000),
			fmt.Sprintf("UPDATE large SET id = id WHERE ctid = '(%d,1)'", pick%20000),
			"CREATE TEMPORARY TABLE t AS SELECT 1", "DROP TABLE t", "VACUUM accounts",
		}
	},
	func(pick uint64) []string { // the soak's application
		return []string{
			soaksql.ChangeTables(pick, "elsewhere"), soaksql.RefillCache, soaksql.DeleteStock(pick),
			soaksql.ReadStock,
		}
	},
}

// startWorkload runs the sessions of workload on the primary until stop is called.
func (tr *trial) startWorkload(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for i, next := range workload {
		conn := tr.primary.connect(t)
		random := rand.New(rand.NewPCG(uint64(tr.backups), uint64(i)))
		running.Go(func() {
			for ctx.Err() == nil {
				for _, statement := range next(random.Uint64()) {
					if _, err := conn.Exec(context.WithoutCancel(ctx), statement); err != nil {
						t.Errorf("%s: %v", statement, err)
						return
					}
					time.Sleep(2 * time.Millisecond)
				}
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// pageLSNs returns the LSNs of the pages in the main forks of a server that is not running. It omits empty pages at the
// end of a file, because the extension of a file is not logged.
func (s *server) pageLSNs(t *testing.T) map[string][]pg.LSN {
	files := map[string][]pg.LSN{}
	s.walk(t, func(name string, _ bool, content []byte) {
		if !pg.IsMainFork(name) {
			return
		}
		var lsns []pg.LSN
		for page := range slices.Chunk(content, blocks.Size) {
			lsns = append(lsns, pg.PageLSN(page))
		}
		for len(lsns) > 0 && lsns[len(lsns)-1] == 0 {
			lsns = lsns[:len(lsns)-1]
		}
		if len(lsns) > 0 {
			files[name] = lsns
		}
	})
	return files
}

// checkConsistency recovers a backup with its own WAL only, up to the point that PostgreSQL considers consistent.
func (tr *trial) checkConsistency(t *testing.T, e backup.Entry) (difference string) {
	s := fetchInto(t, newServer(t, tr.primary.bin), tr.repository, e)
	defer os.RemoveAll(s.data())
	stored := s.pageLSNs(t)
	s.signalRecovery(t)
	s.start(t, "restore_command=false", "recovery_target=immediate", "recovery_target_action=promote", "primary_conninfo=",
		preparedTransactions)
	defer s.kill()
	waitFor(t, "the end of recovery", func() bool { return s.sql(t, "SELECT pg_is_in_recovery()") == "f" })
	end, err := pg.ParseLSN(s.sql(t, "SELECT pg_last_wal_replay_lsn()"))
	must(t, err)
	for name, lsns := range stored {
		if newest := slices.Max(lsns); newest > end {
			return fmt.Sprintf("a page of %s with LSN %s is newer than the end of recovery at %s", name, newest, end)
		}
	}
	const invariants = `SELECT (SELECT sum(balance) FROM accounts), (SELECT count(*) FROM accounts),
		(SELECT count(*) FROM large), (SELECT count(*) FROM unlogged), (SELECT count(*) FROM unlogged_elsewhere)`
	return cmp.Diff("(0,20000,4500,0,0)", s.sql(t, "SELECT r::text FROM ("+invariants+") r"))
}

func (s *server) signalRecovery(t *testing.T) {
	must(t, os.RemoveAll(filepath.Join(s.data(), "standby.signal")))
	must(t, os.WriteFile(filepath.Join(s.data(), "recovery.signal"), nil, 0o644))
}

// compareRecovered recovers the reference and each backup to the primary's present. It returns the differences of each
// backup from the reference, in the LSN of any page, or in the rows of any table.
func (tr *trial) compareRecovered(t *testing.T, reference *server, entries ...backup.Entry) (differences []string) {
	point := "point" + strconv.Itoa(tr.backups)
	tr.primary.sql(t, "CHECKPOINT", "SELECT pg_create_restore_point('"+point+"')", "SELECT pg_switch_wal()")
	recovered := func(s *server) (result struct {
		Pages map[string][]pg.LSN
		Rows  string
	},
	) {
		defer os.RemoveAll(s.data())
		s.signalRecovery(t)
		s.start(t, "restore_command=cp "+filepath.Join(tr.primary.data(), walDir)+"/%f %p", "recovery_target_name="+point,
			"recovery_target_action=pause", preparedTransactions)
		defer s.kill()
		waitFor(t, "the recovery target", func() bool { return s.sql(t, "SELECT pg_is_wal_replay_paused()") == "t" })
		s.sql(t, "CHECKPOINT") // writes all pages
		result.Pages, result.Rows = s.pageLSNs(t), s.sql(t, rowsQuery)
		return result
	}
	want := recovered(reference)
	if rows := tr.primary.sql(t, rowsQuery); rows != want.Rows {
		t.Errorf("the reference differs from the primary: %s", cmp.Diff(rows, want.Rows))
	}
	for _, e := range entries {
		got := recovered(fetchInto(t, newServer(t, tr.primary.bin), tr.repository, e))
		differences = append(differences, cmp.Diff(want, got))
	}
	return differences
}

// rowsQuery returns a digest of each table that is logged.
const rowsQuery = `
SELECT string_agg(relname || ' ' || (xpath('//d/text()', query_to_xml(
	format('SELECT concat_ws('' '', count(*), sum(hashtext(t::text))) AS d FROM %s t', oid::regclass), false, false, '')))[1],
	E'\n' ORDER BY relname)
FROM pg_class WHERE relnamespace::regnamespace::text IN ('public', 'work') AND relkind = 'r' AND relpersistence = 'p'`

// compareAfterLimits makes the changes that WAL summaries record only as limit blocks.
func (tr *trial) compareAfterLimits(t *testing.T) {
	const copyDatabase = "CREATE DATABASE copied OID 90000 TEMPLATE original STRATEGY file_copy"
	inOriginal := func(statement string) {
		conn, err := pgx.Connect(t.Context(), tr.primary.conninfo("postgres").String()+" dbname=original")
		must(t, err)
		_, err = conn.Exec(t.Context(), statement)
		must(t, errors.Join(err, conn.Close(t.Context())))
	}
	tr.primary.sql(t, "CREATE TABLE regrown AS SELECT generate_series(1, 100000) g", "CREATE DATABASE original")
	inOriginal("CREATE TABLE t AS SELECT 1 AS n")
	tr.change(t, copyDatabase)
	parent := take(t, tr.options(t, tr.primary))
	inOriginal("UPDATE t SET n = 2")
	// COPY extends a table by more pages than it fills.
	tr.change(t, "DELETE FROM regrown WHERE g > 10000", "VACUUM regrown", "COPY regrown FROM PROGRAM 'seq 30000'",
		"DROP DATABASE copied", copyDatabase)

	wrong := tr.incremental(t, tr.primary, parent)
	wrong.mistake = ignoreLimitBlocks
	entries := []backup.Entry{take(t, wrong), take(t, tr.incremental(t, tr.primary, parent))}
	// The copied database has the same files as in the parent, but other content.
	differences := tr.compareRecovered(t, tr.primary.clone(t, "-X", "fetch"), entries...)
	wantDifference(t, differences[0], tr.primary.sql(t, "SELECT pg_relation_filepath('regrown')"))
	wantSame(t, differences[1])
}

// interrupt shows that no backup is published if its server restarts or changes its timeline. It ends the trial.
func (tr *trial) interrupt(t *testing.T) {
	fails := func(s *server, interruption func(), want string) {
		t.Helper()
		repository, _ := newRepository(t, "lz4", false)
		o := options(t, s, repository)
		o.Progress = during(interruption)
		entry, err := Take(t.Context(), o)
		wantError(t, err, nil, want, "take another backup")
		wantNoBackup(t, repository, entry)
	}
	cascaded := startStandby(t, tr.standby, tr.settings...)
	fails(tr.primary, func() {
		must(t, tr.primary.process.Signal(syscall.SIGINT))
		<-tr.primary.exited
		tr.primary.start(t, tr.settings...)
	}, "server")
	fails(tr.standby, func() {
		fails(cascaded, func() {
			tr.standby.sql(t, "SELECT pg_promote()", "CHECKPOINT")
			cascaded.catchUp(t, tr.standby)
		}, "timeline changed")
	}, "promoted")
}
