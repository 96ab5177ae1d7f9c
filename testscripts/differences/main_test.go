package differences

import (
	"os"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestMain(m *testing.M) { os.Exit(cluster.Main(m)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shell runs PostgreSQL's programs as its system user, like sudo -u postgres.
type shell struct{ program.Runner }

// newShell returns a shell for a major version, with a clean environment plus env.
func newShell(t *testing.T, major int, env ...string) shell {
	t.Helper()
	user, err := sysuser.LookUp("")
	must(t, err)
	binaries, err := program.Find(pgtest.BinDirOf(t, major), major, user)
	must(t, err)
	return shell{program.Runner{Binaries: binaries, User: user, Env: append(env, "PGUSER=postgres")}}
}

// run returns the output of a program, and fails the test if the program fails.
func (s shell) run(t *testing.T, name string, args ...string) string {
	t.Helper()
	var out strings.Builder
	must(t, s.Run(t.Context(), program.Command{Program: name, Args: args, Stdout: &out, LeavesProcesses: true}))
	return strings.TrimSpace(out.String())
}

// sql returns the rows of a statement, one per line, with "|" between the columns.
func (s shell) sql(t *testing.T, database, statement string) string {
	t.Helper()
	return s.run(t, "psql", "-XAtqw", "-c", statement, database)
}
