package standby_test

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// inDatabase executes a statement in a database. It returns the first value of the result as text, or the error.
func inDatabase(t *testing.T, n *pgtest.Node, database, statement string) string {
	t.Helper()
	conn, err := n.Sessions.ConnectTo(t.Context(), database)
	if err != nil {
		return err.Error()
	}
	defer session.Close(conn)
	result := conn.PgConn().ExecParams(t.Context(), statement, nil, nil, nil, nil).Read()
	if result.Err != nil {
		return result.Err.Error()
	}
	if len(result.Rows) == 0 {
		return ""
	}
	return string(result.Rows[0][0])
}

// createOriginal creates the database original, with 1000 rows.
func createOriginal(t *testing.T, n *pgtest.Node) {
	t.Helper()
	n.SQL(t, "CREATE DATABASE original")
	// Autovacuum would change the template.
	const create = "CREATE TABLE public.rows WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 1000)"
	if failure := inDatabase(t, n, "original", create); failure != "" {
		t.Fatal(failure)
	}
}

// copyOriginal copies the files of the database original to the database copied.
func copyOriginal(t *testing.T, n *pgtest.Node) {
	t.Helper()
	if n.Config.Major < 15 {
		n.SQL(t, "CREATE DATABASE copied TEMPLATE original")
		return
	}
	n.SQL(t, "CREATE DATABASE copied TEMPLATE original STRATEGY file_copy")
}

func extendOriginal(t *testing.T, n *pgtest.Node) {
	t.Helper()
	if failure := inDatabase(t, n, "original", "INSERT INTO public.rows SELECT generate_series(1, 1000)"); failure != "" {
		t.Fatal(failure)
	}
}

// wantRows starts a standby, and checks that a database has the rows of createOriginal.
func wantRows(t *testing.T, n, primary *pgtest.Node, database string) {
	t.Helper()
	n.MustStart(t).AwaitReplay(t, primary)
	if got := inDatabase(t, n, database, "SELECT count(*) FROM public.rows"); got != "1000" {
		t.Errorf("the number of rows in database %s is %s, want 1000", database, got)
	}
}

// stopAutovacuum keeps autovacuum from changing a template.
func stopAutovacuum(t *testing.T, nodes ...*pgtest.Node) {
	t.Helper()
	for _, n := range nodes {
		n.SQL(t, "ALTER SYSTEM SET autovacuum = off")
		n.SQL(t, "SELECT pg_reload_conf()")
	}
}

// cloneDuring clones a node, and calls act after the transfer has begun.
func cloneDuring(t *testing.T, n, from *pgtest.Node, o standby.CloneOptions, act func()) error {
	t.Helper()
	// These sparse files prolong the clone by ten minutes, or until they are removed.
	padding := make([]string, 5000)
	for i := range padding {
		padding[i] = filepath.Join(from.DataDir(), "padding"+strconv.Itoa(i))
		if err := errors.Join(os.WriteFile(padding[i], nil, 0o644), os.Truncate(padding[i], int64(4*pg.MB))); err != nil {
			t.Fatal(err)
		}
	}
	o.MaxRate = 32 * pg.MB
	cloned := make(chan error, 1)
	go func() { cloned <- n.Clone(t.Context(), o) }()
	pgtest.WaitFor(t, "the transfer of files", func() bool {
		return from.SQL(t, "SELECT count(*) FROM pg_stat_progress_basebackup WHERE backup_streamed > 0") == "1"
	})
	act()
	for _, name := range padding {
		if err := os.Remove(name); err != nil {
			t.Fatal(err)
		}
	}
	return <-cloned
}

func TestACloneThatMayLackADatabaseFails(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.NewArchivedPrimary(t)
	a.WithTablespace(t, "space")
	if err := a.Slots.CreateSlot(t.Context(), "ram_b"); err != nil {
		t.Fatal(err)
	}
	createOriginal(t, a.Node)
	b, o := pgtest.New(t, "b"), pgtest.CloneOptions(t, a.Node)
	o.CheckWAL = wal.CheckCopies
	err := cloneDuring(t, b, a.Node, o, func() { a.SQL(t, "ALTER DATABASE original SET TABLESPACE space") })
	oid := a.SQL(t, "SELECT oid::text FROM pg_database WHERE datname = 'original'")
	pgtest.WantError(t, err, nil, "with OID "+oid+" was moved")

	// The WAL lacks the record of a drop that is still in progress, so the source is asked for the templates.
	const template1, dropped = 1, 99999
	for _, template := range []uint32{dropped, template1} {
		o.CheckWAL = func(start, end pg.LSN, id pg.SystemID, names []string, open func(string) (io.ReadCloser, error)) ([]uint32, error) {
			_, err := wal.CheckCopies(start, end, id, names, open)
			return []uint32{template}, err
		}
		err := b.Clone(t.Context(), o)
		if isRejected := err != nil && strings.Contains(err.Error(), "is being dropped"); isRejected != (template == dropped) {
			t.Errorf("with the template %d, Clone() = %v", template, err)
		}
	}
	wantRows(t, b, a.Node, "original")
}

func TestTheCheckOfACloneFollowsItsSourceToANewTimeline(t *testing.T) {
	testenv.Nightly(t)
	for name, changesTemplate := range map[string]bool{"an unchanged template": false, "a changed template": true} {
		t.Run(name, func(t *testing.T) {
			a := pgtest.StartPrimary(t)
			stopAutovacuum(t, a)
			createOriginal(t, a)
			source, next := a.StartStandby(t, "source"), a.StartStandby(t, "next")
			n, o := pgtest.New(t, "n"), pgtest.CloneOptions(t, source)
			o.Slot, o.Files, o.CheckWAL = "", pgtest.StandbyFiles(source, ""), wal.CheckCopies
			o.Primary = pgtest.CloneOptions(t, a).Source
			err := cloneDuring(t, n, source, o, func() {
				copyOriginal(t, a)
				a.MustStop(t) // both standbys receive all its WAL
				pgtest.Promote(t, next)
				source.Write(t, pgtest.StandbyFiles(next, ""))
				if changesTemplate {
					extendOriginal(t, next)
				}
				next.SQL(t, "CREATE TABLE public.later AS SELECT 1")
				next.SQL(t, "CHECKPOINT")
				source.AwaitReplay(t, next)
				source.SQL(t, "CHECKPOINT") // the end of the clone is now on the new timeline
			})
			if changesTemplate {
				pgtest.WantError(t, err, nil, "from a template that was then changed")
				o.Primary = pgtest.CloneOptions(t, next).Source
				err = n.Clone(t.Context(), o)
			}
			if err != nil {
				t.Fatal(err)
			}
			wantRows(t, n, next, "copied")
		})
	}
}

func TestARewindThatMayLackADatabaseRequiresAClone(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	const changed = "from a template that was then changed or dropped"
	for name, c := range map[string]struct {
		isNightly bool
		// before and during follow copyOriginal on the new primary. They may be nil.
		before, during func(*testing.T, *pgtest.Node)
		// archives moves the primary's WAL to an archive before the rewind.
		archives bool
		wantErr  string
	}{
		"the template is unchanged": {},
		"the template is dropped": {
			before: func(t *testing.T, b *pgtest.Node) { b.SQL(t, "DROP DATABASE original"); skipSegments(t, b) }, wantErr: changed,
		},
		"the template is extended":               {isNightly: true, before: extendOriginal, wantErr: changed},
		"the template changes during the rewind": {isNightly: true, during: extendOriginal, wantErr: changed},
		"only the archive has the WAL":           {isNightly: true, before: extendOriginal, archives: true, wantErr: changed},
	} {
		t.Run(name, func(t *testing.T) {
			if c.isNightly {
				testenv.Nightly(t)
			}
			a, b := pgtest.Pair(t)
			stopAutovacuum(t, a, b)
			createOriginal(t, a)
			a.SQL(t, "CHECKPOINT")
			b.AwaitReplay(t, a)
			failOver(t, a, b, func() { a.SQL(t, "INSERT INTO public.t VALUES (66)"); a.MustStop(t) })
			copyOriginal(t, b)
			if c.before != nil {
				c.before(t, b)
			}
			o := rewindOptions(t, a, b)
			o.CheckWAL = wal.CheckCopies
			if c.archives {
				moveWALToArchive(t, a, b, &o)
			}
			a.OnFailpoint = func(name string) {
				if name == "rewinding" && c.during != nil {
					var acting sync.WaitGroup // a failure must not end the goroutine that reads the output of pg_rewind
					acting.Go(func() { skipSegments(t, b); c.during(t, b) })
					acting.Wait()
				}
			}
			if err := a.Rewind(t.Context(), o); err != nil {
				pgtest.WantError(t, err, standby.ErrRewindImpossible, cmp.Or(c.wantErr, "no error"))
				reclone(t, a, b)
			} else if c.wantErr != "" {
				t.Error("the rewind has succeeded")
			}
			a.SetUpstream(t, b)
			wantRows(t, a, b, "copied")
		})
	}
}

func TestACrashedStandbyThatWouldCopyAnOutdatedTemplateFailsItsCheck(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	stopAutovacuum(t, a, b)
	createOriginal(t, a)
	restartpoint := func() {
		a.SQL(t, "CHECKPOINT")
		b.AwaitReplay(t, a)
		b.SQL(t, "CHECKPOINT")
	}
	crashAndCheck := func() error {
		b.AwaitReplay(t, a)
		if err := b.Process.Stop(t.Context(), guard.Immediate, time.Minute); err != nil {
			t.Fatal(err)
		}
		return standby.CheckAfterCrash(t.Context(), b.Data, wal.CheckCopies)
	}

	restartpoint()
	copyOriginal(t, a)
	skipSegments(t, a)
	if err := crashAndCheck(); err != nil {
		t.Fatalf("with an unchanged template: %v", err)
	}
	wantRows(t, b, a, "copied")

	extendOriginal(t, a)
	restartpoint()
	if err := crashAndCheck(); err != nil {
		t.Fatalf("after a restartpoint: %v", err)
	}
	wantRows(t, b, a, "copied")

	a.SQL(t, "DROP DATABASE copied")
	restartpoint()
	copyOriginal(t, a)
	a.SQL(t, "DROP DATABASE original")
	if err := crashAndCheck(); !errors.Is(err, wal.ErrOutdatedCopy) {
		t.Errorf("with a dropped template: got %v, want ErrOutdatedCopy", err)
	}
}

// A standby with a delay is in this state for as long as that delay.
func TestACrashedStandbyThatHasOnlyReceivedACopyPassesItsCheck(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	stopAutovacuum(t, a, b)
	createOriginal(t, a)
	a.SQL(t, "CHECKPOINT")
	b.AwaitReplay(t, a)
	b.SQL(t, "CHECKPOINT")
	b.SQL(t, "SELECT pg_wal_replay_pause()")

	copyOriginal(t, a)
	extendOriginal(t, a)
	awaitReceipt(t, b, a)
	if templates, err := standby.CheckWhileRunning(t.Context(), b.Data, 0, wal.CheckCopies); len(templates) > 0 || err != nil {
		t.Errorf("while it runs: got the templates %v and the error %v, want neither", templates, err)
	}
	if err := b.Process.Stop(t.Context(), guard.Immediate, time.Minute); err != nil {
		t.Fatal(err)
	}
	if err := standby.CheckAfterCrash(t.Context(), b.Data, wal.CheckCopies); err != nil {
		t.Errorf("after a crash: got %v, want no error", err)
	}
	wantRows(t, b, a, "copied")
}

// An operator keeps a delayed standby in order to rescue such a database.
func TestADropThatAStandbyHasOnlyReceivedDoesNotHideACopy(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	stopAutovacuum(t, a, b)
	createOriginal(t, a)
	a.SQL(t, "CHECKPOINT")
	b.AwaitReplay(t, a)
	b.SQL(t, "CHECKPOINT")
	copyOriginal(t, a)
	a.SQL(t, "DROP DATABASE original")
	b.AwaitReplay(t, a)
	b.SQL(t, "SELECT pg_wal_replay_pause()")
	a.SQL(t, "DROP DATABASE copied")
	awaitReceipt(t, b, a)

	if _, err := standby.CheckWhileRunning(t.Context(), b.Data, 0, wal.CheckCopies); !errors.Is(err, wal.ErrOutdatedCopy) {
		t.Errorf("while it runs: got %v, want ErrOutdatedCopy", err)
	}
	if err := b.Process.Stop(t.Context(), guard.Immediate, time.Minute); err != nil {
		t.Fatal(err)
	}
	if err := standby.CheckAfterCrash(t.Context(), b.Data, wal.CheckCopies); !errors.Is(err, wal.ErrOutdatedCopy) {
		t.Errorf("after a crash: got %v, want ErrOutdatedCopy", err)
	}
}

// awaitReceipt waits until a standby has flushed the WAL that its primary has so far.
func awaitReceipt(t *testing.T, n, primary *pgtest.Node) {
	t.Helper()
	end := primary.SQL(t, "SELECT pg_current_wal_flush_lsn()::text")
	pgtest.WaitFor(t, "WAL up to "+end, func() bool {
		return n.SQL(t, "SELECT (pg_last_wal_receive_lsn() >= '"+end+"')::text") == "true"
	})
}

// moveWALToArchive moves the primary's WAL so far into a directory, from which the rewind of n can get it.
func moveWALToArchive(t *testing.T, n, primary *pgtest.Node, o *standby.RewindOptions) {
	t.Helper()
	skipSegments(t, primary)
	primary.SQL(t, "CHECKPOINT")
	archive, walDir := testenv.TempDir(t), filepath.Join(primary.DataDir(), "pg_wal")
	needed := primary.SQL(t, "SELECT redo_wal_file FROM pg_control_checkpoint()")
	segments, _ := filepath.Glob(filepath.Join(walDir, "00000002????????????????"))
	for _, path := range segments {
		if name := filepath.Base(path); name < needed {
			if err := os.Rename(path, filepath.Join(archive, name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	n.Write(t, pgtest.Files("restore_command = 'cp "+archive+"/%f %p'"))
	o.RestoreWAL = true
	o.OpenArchived = func(_ context.Context, name string) (*os.File, error) { return os.Open(filepath.Join(archive, name)) }
}
