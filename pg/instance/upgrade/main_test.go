package upgrade_test

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/upgrade"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestMain(m *testing.M) {
	pgtest.UseBinDirs(15)
	pgtest.Main(m)
}

const attempt = 7

// targetFor returns PostgreSQL 18 or, for a server of that version, 19.
func targetFor(t *testing.T, from int, settings map[string]string) upgrade.Target {
	t.Helper()
	major := max(18, from+1)
	binaries, err := program.Find(pgtest.BinDirOf(t, major), major, sysuser.User{})
	must(t, err)
	return upgrade.Target{Binaries: binaries, Settings: settings}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// part runs a subtest on which the following ones depend.
func part(t *testing.T, name string, fn func(*testing.T)) {
	t.Helper()
	if !t.Run(name, fn) {
		t.FailNow()
	}
}

func exec(t *testing.T, n *pgtest.Node, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		n.SQL(t, statement)
	}
}

func wantSQL(t *testing.T, n *pgtest.Node, query, want string) {
	t.Helper()
	if got := n.SQL(t, query); got != want {
		t.Errorf("%s on %s: got %s, want %s", query, n.Config.Name, got, want)
	}
}

// onVersion returns a copy of the node that uses the programs of the target version.
func onVersion(t *testing.T, n *pgtest.Node, to upgrade.Target) *pgtest.Node {
	t.Helper()
	next := *n
	next.Config.Major, next.Config.BinDir, next.Programs.Binaries = to.Binaries.Major, to.Binaries.Dir, to.Binaries
	next.Instance = pgtest.Open(t, next.Config)
	return &next
}

// stop stops a server for the upgrade and returns the recorded checkpoint.
func stop(t *testing.T, n *pgtest.Node) pg.LSN {
	t.Helper()
	n.MustStop(t)
	must(t, upgrade.New(n.Data).RecordStop(t.Context(), attempt))
	return wantProgress(t, n, pg.UpgradeStopped).Checkpoint
}

func wantProgress(t *testing.T, n *pgtest.Node, want pg.UpgradeProgress) pg.LocalUpgrade {
	t.Helper()
	got, err := upgrade.New(n.Data).State()
	if err != nil || got.Progress != want {
		t.Fatalf("the state on %s is %+v, want %q: %v", n.Config.Name, got, want, err)
	}
	return got
}

// saveBundle copies a node's bundle to a file.
func saveBundle(t *testing.T, n *pgtest.Node) (path string, content []byte) {
	t.Helper()
	bundle, err := upgrade.New(n.Data).OpenBundle(t.Context(), attempt)
	must(t, err)
	defer bundle.Close()
	content, err = io.ReadAll(bundle)
	path = filepath.Join(n.Dir, "bundle")
	must(t, err)
	must(t, os.WriteFile(path, content, 0o600))
	return path, content
}

// moveWAL makes pg_wal of a stopped server a link to another directory.
func moveWAL(t *testing.T, n *pgtest.Node) {
	t.Helper()
	inside, outside := filepath.Join(n.DataDir(), "pg_wal"), filepath.Join(n.Dir, "wal")
	must(t, os.Rename(inside, outside))
	must(t, n.SystemUser().Symlink(outside, inside))
}

// files lists a node's data directories, WAL directories and directories in tablespaces.
func files(t *testing.T, n *pgtest.Node) []string {
	t.Helper()
	paths, _ := filepath.Glob(n.DataDir() + "*")
	wal, _ := filepath.Glob(filepath.Join(n.Dir, "wal*"))
	links, _ := filepath.Glob(filepath.Join(n.DataDir(), "pg_tblspc", "*", "*"))
	var names []string
	for _, path := range slices.Concat(paths, wal, links) {
		name, _, _ := strings.Cut(filepath.Base(path), "_20") // the catalog version
		names = append(names, name)
	}
	return names
}

func wantFiles(t *testing.T, n *pgtest.Node, want ...string) {
	t.Helper()
	if got := files(t, n); !slices.Equal(got, want) {
		t.Errorf("node %s has %q, want %q", n.Config.Name, got, want)
	}
}

// wantText checks that exactly one of the texts contains all parts.
func wantText(t *testing.T, texts []string, parts ...string) {
	t.Helper()
	found := slices.DeleteFunc(slices.Clone(texts), func(text string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
	})
	if len(found) != 1 {
		t.Errorf("want one text with %q in:\n%s", parts, strings.Join(texts, "\n"))
	}
}
