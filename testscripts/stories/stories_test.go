package stories

import (
	"flag"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

var update = flag.Bool("update", false, "rewrite golden files")

func TestMain(m *testing.M) { os.Exit(cluster.Main(m)) }

func TestMainPath(t *testing.T) { runStories(t, "testdata/mainpath") }

func TestStories(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	runStories(t, "testdata/integration")
}

func runStories(t *testing.T, dir string) {
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Dir: dir, RequireUniqueNames: true,
		Setup: func(env *testscript.Env) error { return setUp(env, dir) },
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"install":    command("MAJOR...", 1, (*story).install),
			"node":       command("start|kill NODE...", 2, (*story).node),
			"healthy":    command("", 0, (*story).healthy),
			"barrier":    command("[NODE...]", 0, func(s *story, nodes []string) { s.cluster.Barrier(nodes...) }),
			"edit":       command("FILE OLD NEW", 3, (*story).edit),
			"append":     command("FILE LINE", 2, (*story).appendLine),
			"commit":     command("SUBJECT", 1, (*story).commit),
			"golden":     command("FILE CLIENT...", 2, (*story).golden),
			"capture":    command("NAME PATTERN", 2, (*story).capture),
			"connect":    command("COUNT [USER:PASSWORD@]NODE[/DATABASE]", 2, (*story).connect),
			"disconnect": command("", 0, (*story).disconnect),
			"await":      await,
			"ramctrl":    client("ramctrl"),
			"ramd":       client("ramd"),
			"sql":        client("sql"),
		},
	})
}

// specFile is the spec of a story, relative to $WORK.
const specFile = "cluster.hcl"

// story is the state of one running script.
type story struct {
	t       testing.TB
	ts      *testscript.TestScript
	path    string // of the script
	cluster *cluster.Cluster
	repo    *gittest.Repo
	formed  bool // the first nodes have formed a cluster
	// sessions are those of the command connect.
	sessions []*pgconn.PgConn
}

// storyKey is the key of the story among the values of a script.
type storyKey struct{}

func storyOf(ts *testscript.TestScript) *story {
	s := ts.Value(storyKey{}).(*story)
	s.ts = ts
	return s
}

// command adapts a method that has at least the given number of arguments, and that cannot be negated.
func command(usage string, arguments int, run func(*story, []string)) func(*testscript.TestScript, bool, []string) {
	return func(ts *testscript.TestScript, negated bool, args []string) {
		if negated || len(args) < arguments {
			ts.Fatalf("the command cannot be negated, and its arguments are: %s", usage)
		}
		run(storyOf(ts), args)
	}
}

// setUp prepares a story in dir. It creates the cluster without starting it, sets the variables, and expands them in
// the specs.
func setUp(env *testscript.Env, dir string) error {
	t := env.T().(testing.TB)
	installed, err := pgtest.Installed()
	if err != nil {
		return err
	}
	// These directories are created before the cluster, so that they are removed after it has stopped.
	backups, repo := t.TempDir(), gittest.New(t)
	c := cluster.New(t, "")
	env.Values[storyKey{}] = &story{
		t: t, path: filepath.Join(dir, filepath.Base(t.Name())+".txtar"), cluster: c, repo: repo,
	}
	for _, node := range nodeNames {
		env.Setenv(node, c.Host(node))
	}
	env.Setenv("CLUSTER", c.Dir(""))
	env.Setenv("BACKUPS", backups)
	env.Setenv("REPOSITORY", repo.Dir)
	env.Setenv("VERSION", strconv.Itoa(installed.Major))
	env.Setenv("BINDIR", installed.Dir)
	env.Setenv("TEMPLATE_BINDIR", c.TemplateBinDir())

	specs, err := filepath.Glob(filepath.Join(env.WorkDir, "*.hcl"))
	if err != nil {
		return err
	}
	for _, path := range specs {
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(os.Expand(string(text), env.Getenv)), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// nodeNames are the nodes that a story may use.
var nodeNames = []string{"a", "b", "c", "d"}

// install sets a variable to the directory of each major version. It skips the story if one is not installed.
func (s *story) install(majors []string) {
	for _, text := range majors {
		major, err := strconv.Atoi(text)
		s.ts.Check(err)
		s.ts.Setenv("BINDIR_"+text, pgtest.BinDirOf(s.t, major))
	}
}
