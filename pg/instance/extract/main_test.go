package extract_test

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/extract"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// fixture is a primary with an archive and a backup in plain format. It implements extract.Backup.
type fixture struct {
	*pgtest.ArchivedPrimary
	sizes map[string]int64
	dirs  []string
	// fetched is the number of bytes that the latest Fetch has copied.
	fetched int64
}

// backUp takes the backup. args are for pg_basebackup.
func (f *fixture) backUp(t *testing.T, args ...string) {
	t.Helper()
	f.BackUp(t, args...)
	f.sizes = map[string]int64{}
	files := os.DirFS(f.Backup)
	var walk fs.WalkDirFunc
	walk = func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.Type() == fs.ModeSymlink:
			return fs.WalkDir(files, path, walk)
		case entry.IsDir():
			f.dirs = append(f.dirs, path)
			return nil
		}
		info, err := entry.Info()
		if err == nil {
			f.sizes[path] = info.Size()
		}
		return err
	}
	if err := fs.WalkDir(files, ".", walk); err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) Sizes() map[string]int64 { return f.sizes }

func (f *fixture) Open(_ context.Context, path string) (io.ReadCloser, error) {
	return os.Open(filepath.Join(f.Backup, path))
}

func (f *fixture) fetch(_ context.Context, dir string, s *extract.Selection) error {
	f.fetched = 0
	return f.Programs.User.Do(func() error {
		for _, name := range f.dirs {
			path := filepath.Join(dir, name)
			if filepath.Dir(name) == "pg_tblspc" {
				location := filepath.Join(filepath.Dir(dir), filepath.Base(name))
				if err := os.Symlink(location, path); err != nil {
					return err
				}
				path = location
			}
			if err := os.MkdirAll(path, 0o700); err != nil {
				return err
			}
		}
		for name, size := range f.sizes {
			var content []byte
			var err error
			if s.Contains(name) {
				content, err = os.ReadFile(filepath.Join(f.Backup, name))
			}
			if f.fetched += int64(len(content)); err == nil {
				err = os.WriteFile(filepath.Join(dir, name), content, 0o600)
			}
			if err == nil {
				err = os.Truncate(filepath.Join(dir, name), size)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// options returns the options that extract an object at a restore point, under the name as. Both names have the form
// "database[.schema[.table]]".
func (f *fixture) options(t *testing.T, object, as, point string) extract.Options {
	primary := pg.Conninfo{
		"host": f.SocketDir(), "port": strconv.Itoa(f.Config.Port), "user": pg.Superuser, "password": pgtest.Password,
	}
	return extract.Options{
		Dir: f.Data, Recoverer: f.Recovery, Object: name(object), Backup: f, Fetch: f.fetch, DiskLimit: pg.GB,
		RecoveryOptions: recovery.RecoveryOptions{
			Target: recovery.Target{Kind: recovery.TargetName, Name: point}, RestoreCommand: f.RestoreCommand(),
		},
		Destination: extract.Destination{
			Primary: func(context.Context) (pg.Conninfo, error) { return primary, nil }, Major: f.Config.Major,
			Name: name(as), Comment: "it's from " + t.Name(), Staging: "staging",
		},
	}
}

func name(text string) pg.ObjectName {
	parts := strings.Split(text+"..", ".")
	return pg.ObjectName{Database: parts[0], Schema: parts[1], Table: parts[2]}
}

// run calls extract.Run, and checks that it leaves no scratch directory.
func (f *fixture) run(ctx context.Context, t *testing.T, o extract.Options) (extract.Result, error) {
	t.Helper()
	result, err := extract.Run(ctx, o)
	if left, _ := filepath.Glob(f.DataDir() + ".*"); len(left) > 0 {
		t.Errorf("leftover files: %v", left)
	}
	return result, err
}

// mustRun is like run, but requires success and checks how many times the backup was restored.
func (f *fixture) mustRun(t *testing.T, o extract.Options, attempts int) extract.Result {
	t.Helper()
	result, err := f.run(t.Context(), t, o)
	if err != nil {
		t.Fatal(err)
	}
	if result.Attempts != attempts {
		t.Errorf("the backup was restored %d times, want %d", result.Attempts, attempts)
	}
	return result
}

// exec runs scripts in a database, each as one transaction, and returns the first value of the last statement.
func (f *fixture) exec(t *testing.T, database string, scripts ...string) (value string) {
	t.Helper()
	conn, err := f.Session().ConnectTo(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close(conn)
	for _, script := range append([]string{"SET search_path = public"}, scripts...) {
		results, err := conn.PgConn().Exec(t.Context(), script).ReadAll()
		if err != nil {
			t.Fatalf("%s: %v", script, err)
		}
		if last := results[len(results)-1]; len(last.Rows) > 0 {
			value = string(last.Rows[0][0])
		}
	}
	return value
}

func (f *fixture) want(t *testing.T, database, query, want string) {
	t.Helper()
	if got := f.exec(t, database, query); got != want {
		t.Errorf("%s: got %q, want %q", query, got, want)
	}
}

// digest returns a query for the number of rows in a table, and a hash of them.
func digest(table string) string {
	return "SELECT count(*) || ' ' || md5(string_agg(t::text, '' ORDER BY t::text)) FROM " + table + " t"
}
