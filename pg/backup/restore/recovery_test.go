package restore

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

// roleVariable makes the test binary act as a helper process instead of running tests.
const roleVariable = "RAM_RESTORE_TEST_ROLE"

func TestMain(m *testing.M) {
	if os.Getenv(roleVariable) == "guard" {
		os.Exit(guard.Main(os.Stdin, os.Stdout, os.Stderr))
	}
	if os.Getenv(roleVariable) == "fetcher" {
		os.Exit(fetchRequested())
	}
	os.Exit(m.Run())
}

const password = "secret"

// server is a real PostgreSQL server.
type server struct {
	*instance.Instance
	dir  string
	port int
}

func newServer(t *testing.T, name string) *server {
	t.Helper()
	s := &server{dir: tempDir(t)}
	if err := os.Chmod(s.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	s.port = pgtest.FreePort(t)
	config := instance.Config{
		Cluster: "test", Name: name, DataDir: filepath.Join(s.dir, "data"), StateDir: filepath.Join(s.dir, "state"),
		Host: "127.0.0.1", Port: s.port, SuperuserPassword: password, Logger: zerolog.Nop(),
		GuardCommand: []string{"/usr/bin/env", roleVariable + "=guard", os.Args[0]},
	}
	for config.Major = pg.NewestKnownMajor; config.Major > pg.OldestKnownMajor; config.Major-- {
		if _, err := program.Find("", config.Major, sysuser.User{}); err == nil {
			break
		}
	}
	var err error
	if s.Instance, err = instance.Open(config); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		defer cancel()
		if err := s.Process.KillTree(ctx); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			for _, name := range []string{"postgresql.log", "restore.log", "verify.log"} {
				text, _ := os.ReadFile(filepath.Join(s.dir, "state", name))
				t.Logf("%s:\n%s", name, text)
			}
		}
		s.Close()
	})
	return s
}

func files() pg.ConfigFiles {
	return pg.ConfigFiles{
		Main:    "include 'ram.conf'\n",
		Managed: "listen_addresses = '127.0.0.1'\nfsync = off\nmax_wal_senders = 10\n",
		HBA:     "local all all trust\nhost all all 127.0.0.1/32 trust\nhost replication all 127.0.0.1/32 trust\n",
	}
}

func (s *server) start(t *testing.T) *server {
	t.Helper()
	if err := s.Process.Start(t.Context(), instance.StartOptions{}); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *server) sql(t *testing.T, statements ...string) (value string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres sslmode=disable", s.port))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(context.Background())
	for _, statement := range statements {
		results, err := conn.PgConn().Exec(t.Context(), statement).ReadAll()
		if err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
		if last := results[len(results)-1]; len(last.Rows) > 0 {
			value = string(last.Rows[0][0])
		}
	}
	return value
}

const contents = `SELECT (SELECT md5(string_agg(t::text, '' ORDER BY n)) FROM here t) || (SELECT md5(string_agg(t::text, '' ORDER BY n)) FROM away t)`

// takeBackup starts a server with a tablespace and backs it up into a new repository, whose
// directory is dir. sum is a checksum of the server's tables.
func takeBackup(t *testing.T) (a *server, r *backup.Repository, dir string, e backup.Entry, sum string) {
	t.Helper()
	a = newServer(t, "a")
	if err := a.Init(t.Context(), datadir.InitOptions{Generation: 1, Files: files()}); err != nil {
		t.Fatal(err)
	}
	a.start(t)
	space := filepath.Join(a.dir, "state", "run", "space") // PostgreSQL's user can create it there
	// COPY must send no row: the write would fail if mkdir had already exited.
	a.sql(
		t, "COPY (SELECT WHERE false) TO PROGRAM 'mkdir "+space+"'", "CREATE TABLESPACE elsewhere LOCATION '"+space+"'",
		"CREATE TABLE here AS SELECT n, md5(n::text) FROM generate_series(1, 20000) n", "CREATE INDEX ON here (n)",
		"CREATE TABLE away TABLESPACE elsewhere AS SELECT n, md5(n::text) FROM generate_series(1, 20000) n", "CREATE INDEX ON away (n) TABLESPACE elsewhere",
	)
	dir = tempDir(t)
	r, err := backup.Open(t.Context(), backup.Config{URL: "file://" + dir})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	if err := r.Claim(t.Context(), backup.Owner{ClusterID: "1", SystemID: 1}); err != nil {
		t.Fatal(err)
	}
	id, err := pg.ParseSystemID(a.sql(t, "SELECT system_identifier FROM pg_control_system()"))
	if err != nil {
		t.Fatal(err)
	}
	e, err = take.Take(t.Context(), take.Options{
		Repository: r, ID: testID, Cluster: "test", Node: "a", By: "test", SystemID: id, PackSize: 4 * pg.MB, Logger: zerolog.Nop(),
		Connect: func(ctx context.Context) (*pgx.Conn, error) {
			return pgx.Connect(ctx, "host=127.0.0.1 user=postgres port="+strconv.Itoa(a.port))
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if e.PackCount < 4 || len(e.Tablespaces) != 1 {
		t.Fatalf("the backup has %d packs and %d tablespaces", e.PackCount, len(e.Tablespaces))
	}
	return a, r, dir, e, a.sql(t, contents)
}

// fetchTo returns the function with which package recovery fetches a backup. tablespaces returns the parent directory
// of the tablespaces for a data directory.
func fetchTo(a *server, r *backup.Repository, e backup.Entry, tablespaces func(dir string) string) recovery.FetchFunc {
	return func(ctx context.Context, dir string) error {
		return Fetch(ctx, Options{
			Repository: r, Entry: e, Dir: dir, User: a.SystemUser(), Logger: zerolog.Nop(),
			Tablespace: func(t backup.Tablespace) string { return filepath.Join(tablespaces(dir), fmt.Sprint(t.OID)) },
		})
	}
}

func TestBackupOfAServerIsRestoredAndVerified(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, r, repository, e, want := takeBackup(t)
	b := newServer(t, "b")
	tablespaces := filepath.Join(b.dir, "tablespaces")
	if err := b.SystemUser().MakeDir(tablespaces); err != nil {
		t.Fatal(err)
	}
	o := recovery.RestoreOptions{
		Generation: 1, SystemID: e.SystemID, Files: files(), Fetch: fetchTo(a, r, e, func(string) string { return tablespaces }),
		RecoveryOptions: recovery.RecoveryOptions{Target: recovery.Target{Kind: recovery.TargetImmediate}},
	}
	t.Run("a failed restore does not block the next one with its tablespaces", func(t *testing.T) {
		failing := o
		broken := errors.New("broken")
		failing.Fetch = func(ctx context.Context, dir string) error {
			return errors.Join(o.Fetch(ctx, dir), broken)
		}
		_, err := b.Recovery.Restore(t.Context(), failing)
		wantError(t, err, broken)
	})
	done, err := b.Recovery.Restore(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if done.LSN < e.StopLSN || done.Timeline != e.Timeline+1 {
		t.Errorf("recovered to %s on timeline %d, the backup ends at %s", done.LSN, done.Timeline, e.StopLSN)
	}
	b.start(t)
	if got := b.sql(t, contents); got != want {
		t.Error("the restored server has the wrong contents")
	}
	if got := b.sql(t, "SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'elsewhere'"); !strings.HasPrefix(got, tablespaces) {
		t.Errorf("the tablespace is at %s", got)
	}

	inScratch := recovery.VerifyOptions{SystemID: e.SystemID, Fetch: fetchTo(a, r, e, func(dir string) string { return filepath.Join(filepath.Dir(dir), "tablespaces") })}
	t.Run("verified while the server runs", func(t *testing.T) {
		checked, err := a.Recovery.Verify(t.Context(), inScratch)
		if err != nil {
			t.Fatal(err)
		}
		if checked.LSN < e.StopLSN || !checked.Checksums || checked.Pages < 1000 || checked.Indexes < 300 || checked.Databases != 2 {
			t.Errorf("checked %+v", checked)
		}
		beside, _ := filepath.Glob(a.DataDir() + ".*")
		if len(beside) != 0 {
			t.Errorf("remaining: %v", beside)
		}
	})
	t.Run("a second recovery begins with exactly the files of the backup", func(t *testing.T) {
		var fetched []map[string][sha256.Size]byte
		o := inScratch
		o.Fetch = func(ctx context.Context, dir string) error {
			scratch := filepath.Dir(dir)
			if _, err := os.Stat(filepath.Join(dir, "base", "1", "1259")); (err == nil) != (len(fetched) > 0) {
				t.Errorf("after %d fetches, the file of a catalog gives %v; want it to be reused", len(fetched), err)
			}
			err := Fetch(ctx, Options{
				Repository: r, Entry: e, Dir: dir, User: a.SystemUser(), Resume: true, Logger: zerolog.Nop(),
				Tablespace: func(backup.Tablespace) string { return filepath.Join(scratch, "tablespaces", "only") },
			})
			fetched = append(fetched, digestsBelow(t, dir, filepath.Join(scratch, "tablespaces")))
			return err
		}
		err := a.Recovery.WithVerifier(t.Context(), "", func(v *recovery.Verifier) error {
			if _, err := v.Verify(t.Context(), o); err != nil {
				return err
			}
			// Replay can also extend, shorten, create and remove files.
			base := a.DataDir() + ".ram-verify/data/base"
			if err := errors.Join(os.Truncate(base+"/1/1259", 1<<20), os.Truncate(base+"/1/1249", 8192), os.Remove(base+"/1/1247"),
				a.SystemUser().WriteFile(base+"/1/99999", nil), a.SystemUser().MakeDir(base+"/99999")); err != nil {
				return err
			}
			_, err := v.Verify(t.Context(), o)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(fetched[0], fetched[1]); diff != "" {
			t.Errorf("(-first +second):\n%s", diff)
		}
	})
	t.Run("verification does not overwrite the server's tablespace", func(t *testing.T) {
		o := inScratch
		o.Fetch = func(ctx context.Context, dir string) error {
			return Fetch(ctx, Options{Repository: r, Entry: e, Dir: dir, User: a.SystemUser(), Logger: zerolog.Nop()})
		}
		_, err := a.Recovery.Verify(t.Context(), o)
		wantError(t, err, nil, "is not empty")
		if got := a.sql(t, contents); got != want {
			t.Error("the server's contents have changed")
		}
	})
	t.Run("over an old directory", func(t *testing.T) {
		testBasis(t, r, repository, e, a.sql(t, "SELECT pg_relation_filepath('away')"))
	})
	t.Run("damaged pack", func(t *testing.T) {
		list, err := r.Packs(t.Context(), e)
		if err != nil {
			t.Fatal(err)
		}
		damaged := list.Packs[e.PackCount/2].Data.Object
		if err := change(filepath.Join(repository, damaged), func(b []byte) []byte { b[len(b)/2] ^= 1; return b }); err != nil {
			t.Fatal(err)
		}
		_, err = a.Recovery.Verify(t.Context(), inScratch)
		wantError(t, err, backup.ErrDamaged, damaged)
		c := newServer(t, "c")
		o := o
		tablespaces := filepath.Join(c.dir, "tablespaces")
		if err := c.SystemUser().MakeDir(tablespaces); err != nil {
			t.Fatal(err)
		}
		o.Fetch = fetchTo(a, r, e, func(string) string { return tablespaces })
		_, err = c.Recovery.Restore(t.Context(), o)
		wantError(t, err, backup.ErrDamaged, damaged)
		if _, err := os.Lstat(c.DataDir()); err == nil {
			t.Error("the failed restore left a data directory")
		}
	})
}

// digestsBelow returns the digest of each file below some directories, and zero for any other entry.
func digestsBelow(t *testing.T, dirs ...string) map[string][sha256.Size]byte {
	t.Helper()
	digests := map[string][sha256.Size]byte{}
	add := func(path string, entry fs.DirEntry, err error) error {
		digests[path] = [sha256.Size]byte{}
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		digests[path] = sha256.Sum256(content)
		return err
	}
	for _, dir := range dirs {
		if err := filepath.WalkDir(dir, add); err != nil {
			t.Error(err)
		}
	}
	return digests
}
