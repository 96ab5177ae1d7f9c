package basebackup_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/basebackup"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

// onProgress returns a progress callback that calls act. If act fails the test, it ends its goroutine. That must not be a
// worker, for which the backup would wait.
func onProgress(act func()) func(done, total pg.Bytes) {
	return func(pg.Bytes, pg.Bytes) {
		var acting sync.WaitGroup
		acting.Go(act)
		acting.Wait()
	}
}

// inDatabase executes a statement in a database, and returns the first value of the result, if there is one.
func inDatabase(t *testing.T, n *pgtest.Node, database, statement string) string {
	t.Helper()
	conn, err := n.Sessions.ConnectTo(t.Context(), database)
	if err != nil {
		t.Error(err)
		return ""
	}
	defer session.Close(conn)
	result := conn.PgConn().ExecParams(t.Context(), statement, nil, nil, nil, nil).Read()
	if result.Err != nil {
		t.Error(result.Err)
	}
	if len(result.Rows) == 0 {
		return ""
	}
	return string(result.Rows[0][0])
}

func TestABackupIsRepeatedIfACopiedDatabaseLosesItsSource(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := newFixture(t, 17)
	f.exec(t, "CREATE DATABASE d0")
	inDatabase(t, f.primary, "d0", "CREATE TABLE public.rows AS SELECT generate_series(1, 1000)")
	copies := 0
	// disturbedBackup disturbs the given number of attempts, and returns the number of repetitions too.
	disturbedBackup := func(attempts int) (basebackup.Result, int, error) {
		var log strings.Builder
		r, disturbed := f.request(t, f.primary), 0
		r.Full, r.Options.Logger = true, zerolog.New(zerolog.SyncWriter(&log))
		r.Options.Progress = onProgress(func() {
			// Each attempt is disturbed once.
			if disturbed == attempts || disturbed > strings.Count(log.String(), "repeating") {
				return
			}
			f.exec(t, fmt.Sprintf("CREATE DATABASE d%d TEMPLATE d%d STRATEGY file_copy", copies+1, copies),
				fmt.Sprintf("DROP DATABASE d%d", copies))
			copies, disturbed = copies+1, disturbed+1
		})
		got, err := r.Take(t.Context())
		return got, strings.Count(log.String(), "repeating"), err
	}

	_, repeats, err := disturbedBackup(3)
	if !errors.Is(err, take.ErrDoubt) || repeats != 2 {
		t.Errorf("with three disturbed attempts, Take() = %v after %d repetitions; want ErrDoubt after two", err, repeats)
	}
	if listed, err := f.repository.Backups(t.Context()); err != nil || len(listed) > 0 {
		t.Errorf("the repository lists %d backups, want none: %v", len(listed), err)
	}

	got, repeats, err := disturbedBackup(2)
	if err != nil || repeats != 2 {
		t.Fatalf("with two disturbed attempts, Take() = %v after %d repetitions", err, repeats)
	}
	if rows := inDatabase(t, f.restore(t, got.Entry), fmt.Sprint("d", copies), "SELECT count(*) FROM public.rows"); rows != "1000" {
		t.Errorf("the restored copy has %q rows, want 1000", rows)
	}
}

// CREATE TABLESPACE causes no checkpoint, so a standby has no later restartpoint unless the backup requests one.
func TestTheRepeatedBackupOfAStandbyBeginsAfterItsCause(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := newFixtureWith(t, 17, "autovacuum = off", "allow_in_place_tablespaces = on")
	standby := f.primary.StartStandby(t, "b")
	var log strings.Builder
	r := f.request(t, standby)
	r.Options.Logger = zerolog.New(zerolog.SyncWriter(&log))
	r.Options.Progress = onProgress(sync.OnceFunc(func() {
		// The commit of DROP TABLE advances the end of a standby's backup.
		f.exec(t, "CREATE TABLESPACE late LOCATION ''", "CREATE TABLE public.brief ()", "DROP TABLE public.brief")
		standby.AwaitReplay(t, f.primary)
	}))
	if _, err := r.Take(t.Context()); err != nil || strings.Count(log.String(), "repeating") != 1 {
		t.Errorf("Take() = %v, with the log %s; want one repetition", err, &log)
	}
}

func TestABackupIsRepeatedIfTheTemplateOfACopiedDatabaseChanges(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := newFixtureWith(t, pgtest.Major(t), "autovacuum = off", "wal_compression = on")
	f.exec(t, "CREATE DATABASE source")
	inSource := func(statement string) { inDatabase(t, f.primary, "source", statement) }
	inSource("CREATE TABLE public.rows (n int)")
	const insert = "INSERT INTO public.rows VALUES (1)"
	read := "SELECT count(*) FROM public.rows"
	if f.primary.Config.Major >= 19 {
		read = "SELECT 1" // a scan also changes the visibility map
	}
	for i, c := range []struct {
		rule, strategy, before, after string
		wantRepeats                   int
	}{
		{"a change after the copy", "file_copy", read, insert, 1},
		{"a change before the copy, and hint bits after it", "file_copy", insert, read, 0},
		{"a copy whose content is in the WAL", "wal_log", read, insert, 0},
	} {
		create := fmt.Sprintf("CREATE DATABASE copy%d TEMPLATE source", i)
		if f.primary.Config.Major >= 15 {
			create += " STRATEGY " + c.strategy
		} else if c.strategy != "file_copy" {
			continue
		}
		var log strings.Builder
		r := f.request(t, f.primary)
		r.Options.Logger = zerolog.New(zerolog.SyncWriter(&log))
		r.Options.Progress = onProgress(sync.OnceFunc(func() {
			inSource(c.before)
			f.exec(t, create, "SELECT pg_switch_wal()::text")
			inSource(c.after)
		}))
		got, err := r.Take(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if repeats := strings.Count(log.String(), "repeating"); repeats != c.wantRepeats {
			t.Errorf("%s: %d attempts were repeated, want %d", c.rule, repeats, c.wantRepeats)
		}
		const count = "SELECT count(*) FROM public.rows"
		restored, database := f.restore(t, got.Entry), fmt.Sprint("copy", i)
		if rows, want := inDatabase(t, restored, database, count), inDatabase(t, f.primary, database, count); rows != want {
			t.Errorf("%s: the restored copy has %s rows, want %s", c.rule, rows, want)
		}
		restored.MustStop(t)
	}
}

// The recovery of WAL_LOG keeps the later blocks that a backup has read.
func TestATemplateFromTheWALIsNoExcuse(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := newFixture(t, 17)
	var log strings.Builder
	r := f.request(t, f.primary)
	r.Options.Logger = zerolog.New(zerolog.SyncWriter(&log))
	r.Options.Progress = onProgress(sync.OnceFunc(func() {
		f.exec(t, "CREATE DATABASE a TEMPLATE template0 STRATEGY wal_log", "CREATE DATABASE b TEMPLATE a STRATEGY file_copy",
			"DROP DATABASE a")
	}))
	if _, err := r.Take(t.Context()); err != nil || strings.Count(log.String(), "repeating") != 1 {
		t.Errorf("Take() = %v, with the log %s; want one repetition", err, &log)
	}
}

// A standby that lags has WAL beyond the end of its backup.
func TestOnlyADropBeforeTheEndExcusesACopy(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := newFixtureWith(t, 17, "wal_keep_size = 1GB")
	position := func() pg.LSN {
		at, err := pg.ParseLSN(f.primary.SQL(t, "SELECT pg_current_wal_insert_lsn()::text"))
		if err != nil {
			t.Fatal(err)
		}
		return at
	}
	f.exec(t, "CREATE DATABASE a", "SELECT pg_switch_wal()::text")
	finder := wal.NewCopyFinder(position())
	f.exec(t, "CREATE DATABASE b TEMPLATE a STRATEGY file_copy", "DROP DATABASE a")
	beforeDrop := position()
	f.exec(t, "DROP DATABASE b")
	afterDrop := position()
	name := f.primary.SQL(t, "SELECT pg_walfile_name(pg_switch_wal())")
	segment, err := os.Open(filepath.Join(f.primary.DataDir(), "pg_wal", name))
	if err != nil {
		t.Fatal(err)
	}
	defer segment.Close()
	if err := finder.Scan(segment, name, 0); err != nil {
		t.Fatal(err)
	}
	if before, after := finder.Outdated(beforeDrop), finder.Outdated(afterDrop); len(before) != 1 || len(after) != 0 {
		t.Errorf("the outdated copies are %v before the drop, and %v after it; want one, and none", before, after)
	}
}

func TestWhichChangesOfDirectoriesRepeatABackup(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := newFixtureWith(t, pgtest.Major(t), "autovacuum = off")
	createTablespace := func(name string) string {
		location := filepath.Join(filepath.Dir(f.primary.DataDir()), name)
		if err := f.primary.SystemUser().MakeDir(location); err != nil {
			t.Fatal(err)
		}
		return "CREATE TABLESPACE " + name + " LOCATION '" + location + "'"
	}
	f.exec(t, createTablespace("space"), "CREATE DATABASE moved", "CREATE DATABASE unrelated", "CREATE DATABASE s1",
		"CREATE DATABASE s2")
	copyOf := func(source, name string) string {
		if pgtest.Major(t) < 15 {
			return "CREATE DATABASE " + name + " TEMPLATE " + source
		}
		return "CREATE DATABASE " + name + " TEMPLATE " + source + " STRATEGY file_copy"
	}
	// A table that the database once had in the tablespace leaves such a directory.
	used, _ := filepath.Glob(filepath.Join(f.primary.DataDir(), "pg_tblspc", "*", "PG_*"))
	oid := f.primary.SQL(t, "SELECT oid::text FROM pg_database WHERE datname = 'moved'")
	if err := f.primary.SystemUser().MakeDir(filepath.Join(used[0], oid)); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		statements  []string
		wantRepeats int
	}{
		{[]string{"ALTER DATABASE moved SET TABLESPACE space"}, 1},
		{[]string{createTablespace("brief"), "DROP TABLESPACE brief"}, 1},
		{[]string{"CREATE DATABASE another TEMPLATE template0", "DROP DATABASE unrelated"}, 0},
		// The copy is dropped too.
		{[]string{copyOf("s1", "c1"), "DROP DATABASE s1", "DROP DATABASE c1"}, 0},
		// Recovery creates the template, so the backup need not have it.
		{[]string{copyOf("template0", "c2"), copyOf("c2", "c3"), "DROP DATABASE c2"}, 0},
		// A copy of a copy depends on the first template.
		{[]string{copyOf("s2", "c4"), copyOf("c4", "c5"), "DROP DATABASE c4", "DROP DATABASE s2"}, 1},
	} {
		var log strings.Builder
		r := f.request(t, f.primary)
		r.Options.Logger = zerolog.New(zerolog.SyncWriter(&log))
		r.Options.Progress = onProgress(sync.OnceFunc(func() { f.exec(t, c.statements...) }))
		if _, err := r.Take(t.Context()); err != nil {
			t.Fatal(err)
		}
		if repeats := strings.Count(log.String(), "repeating"); repeats != c.wantRepeats {
			t.Errorf("%q: %d attempts were repeated, want %d", c.statements, repeats, c.wantRepeats)
		}
	}
}
