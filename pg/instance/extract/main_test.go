package extract_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/extract"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// fixture is a primary with an archive and a backup in plain format.
type fixture struct{ *pgtest.ArchivedPrimary }

// fetch copies the backup, with its tablespaces beside the data directory.
func (f *fixture) fetch(ctx context.Context, dir string) error {
	if err := f.Fetch(ctx, dir); err != nil {
		return err
	}
	links, _ := filepath.Glob(filepath.Join(dir, "pg_tblspc", "*"))
	return f.Programs.User.Do(func() (err error) {
		for _, link := range links {
			location := dir + "-" + filepath.Base(link)
			err = errors.Join(err, os.CopyFS(location, os.DirFS(link)), os.Remove(link), os.Symlink(location, link))
		}
		return err
	})
}

// open implements extract.Options.Open for a restore point.
func (f *fixture) open(ctx context.Context, t *testing.T, dir, point string) (extract.Copy, error) {
	n := pgtest.New(t, "copy", func(c *instance.Config) { c.DataDir = filepath.Join(dir, "copy") })
	if err := errors.Join(n.PrepareStateDir(), n.SystemUser().MakeDir(n.DataDir())); err != nil {
		return extract.Copy{}, err
	}
	o := recovery.CopyOptions{Fetch: f.fetch}
	o.Target, o.RestoreCommand = recovery.Target{Kind: recovery.TargetName, Name: point}, f.RestoreCommand()
	started, err := n.Recovery.StartCopy(ctx, o)
	if err != nil {
		return extract.Copy{}, err
	}
	return extract.Copy{
		Recovered: started.Recovered, SocketDir: n.SocketDir(), Port: n.Config.Port, Superuser: pg.Superuser,
		Reconfigure: func(settings map[string]string) error { return started.Reconfigure(ctx, settings) },
		// As after the kill of a child process, the server and its files are left to the workspace.
		Close: func() error { return nil },
	}, nil
}

// options returns the options that extract an object at a restore point, under the name as. Both names have the form
// "database[.schema[.table]]".
func (f *fixture) options(t *testing.T, object, as, point string) extract.Options {
	primary := pg.Conninfo{
		"host": f.SocketDir(), "port": strconv.Itoa(f.Config.Port), "user": pg.Superuser, "password": pgtest.Password,
	}
	return extract.Options{
		Dir: f.Data, Recoverer: f.Recovery, Object: name(object), Target: point, DiskLimit: pg.GB,
		Open: func(ctx context.Context, dir string) (extract.Copy, error) { return f.open(ctx, t, dir, point) },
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

// mustRun is like run, but requires success.
func (f *fixture) mustRun(t *testing.T, o extract.Options) extract.Result {
	t.Helper()
	result, err := f.run(t.Context(), t, o)
	if err != nil {
		t.Fatal(err)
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
