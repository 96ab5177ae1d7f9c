package instance_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestReplacedBinariesAndLibrariesAreDetected(t *testing.T) {
	installed := pgtest.CopyInstallation(t)
	a := pgtest.NewPrimary(t).MustStart(t)
	library := filepath.Join(a.SQL(t, "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'"), "auto_explain.so")
	code, err := os.ReadFile(library)
	if err != nil {
		t.Fatal(err)
	}
	preloaded := filepath.Join(filepath.Dir(installed.BinDir), "auto_explain.so")
	pgtest.Replace(t, preloaded, code)
	a.MustStop(t)
	if err := a.Data.Conf.Write(pgtest.Files("shared_preload_libraries = '" + preloaded + "'")); err != nil {
		t.Fatal(err)
	}
	config := a.Config
	config.BinDir = installed.BinDir
	a.Instance = pgtest.Open(t, config)
	a.MustStart(t)

	before := installed.Version
	compare := func(what, status string, want pg.BinaryVersions) {
		t.Helper()
		got := a.Compared(t)
		if diff := cmp.Diff(&want, got); diff != "" || got.String() != status {
			t.Errorf("%s: got %q\n%s", what, got, diff)
		}
	}
	compare("nothing was replaced", "", pg.BinaryVersions{Running: before, Installed: before})
	pgtest.Replace(t, preloaded, code)
	compare("a preloaded library was replaced", "the installed and loaded files of auto_explain.so differ",
		pg.BinaryVersions{Running: before, Installed: before, Replaced: []string{"auto_explain.so"}})
	installed.Upgrade(t)
	both := pg.BinaryVersions{Running: before, Installed: installed.Version, Replaced: []string{"auto_explain.so", "postgres"}}
	compare("PostgreSQL was upgraded", both.String(), both)
	if err := os.Rename(installed.BinDir, installed.BinDir+".removed"); err != nil {
		t.Fatal(err)
	}
	compare("PostgreSQL was removed", pg.ReleaseOf(before)+" runs, and is no longer installed, and the installed and loaded files of auto_explain.so differ",
		pg.BinaryVersions{Running: before, Replaced: both.Replaced})
	if err := os.Rename(installed.BinDir+".removed", installed.BinDir); err != nil {
		t.Fatal(err)
	}
	a.MustStop(t)
	a.MustStart(t)
	compare("the server was restarted", "", pg.BinaryVersions{Running: installed.Version, Installed: installed.Version})
	if got := pgtest.Probe(t, a).Binaries; !cmp.Equal(got, &pg.BinaryVersions{Running: installed.Version, Installed: installed.Version}) {
		t.Errorf("Probe reports %+v, want the upgraded version both running and installed", got)
	}
}
