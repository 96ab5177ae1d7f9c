package opening

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// restartWith restarts the primary with a value of shared_preload_libraries.
func (o *origin) restartWith(libraries string) {
	o.sql("postgres", "ALTER SYSTEM SET shared_preload_libraries = "+libraries)
	o.run("pg_ctl", "stop", "-D", o.primary)
	o.start(o.primary)
}

// queryKept starts a copy that --keep has left, and returns the output of statements in a database.
func (o *origin) queryKept(dir, database string, statements ...string) string {
	o.start(dir)
	defer o.crash(dir)
	return o.run("psql", append(psql(statements...)[2:], "-h", dir, database)...)
}

func TestOpenLoadsTheLibrariesOfTheData(t *testing.T) {
	t.Parallel()
	library := pgtest.BuildStandIn(t)
	o := newOrigin(t, testenv.BinDir(t))
	o.sql("postgres", "ALTER SYSTEM SET "+library.Path())
	o.restartWith("standin")
	o.sql("postgres", pgtest.StandInObjects...)
	o.sql("postgres", "SELECT standin_set(1)", "CREATE DATABASE shop")
	o.backUp()
	o.restartWith("standin, pg_stat_statements")
	o.sql("postgres", "SELECT standin_set(2)")
	o.sql("shop", "CREATE EXTENSION pg_stat_statements")
	o.archive()
	const (
		needsStandIn    = "SELECT 'value ' || standin_get() || ', order ' || standin_compare(2, 1)"
		needsStatements = "SELECT 'readable' FROM pg_stat_statements_info"
	)

	o.part("the library of the backup replays its records, and is preloaded", func(o *origin) {
		o.checkFails(o.open(psql(needsStandIn)), 0, "value 2, order 1")
	})
	o.part("an extension that was created after the backup has its library", func(o *origin) {
		o.checkFails(o.open(flags("--database", "shop"), psql(needsStatements)), 0, "readable")
	})
	o.part("a kept copy preloads both, and runs no jobs", func(o *origin) {
		kept := o.path("pg/kept")
		o.output(o.open(flags("--keep", kept, "--", "true")))
		cluster.CheckContains(o.t, o.queryKept(kept, "postgres", needsStandIn,
			"SELECT current_setting('max_worker_processes') || ' workers'", `\c shop`, needsStatements),
			"value 2, order 1", "0 workers", "readable")
	})
	o.part("--set chooses the libraries of the recovered server", func(o *origin) {
		cmd := o.open(flags("--set", "shared_preload_libraries=", "--set", "dynamic_library_path="+library.Dir+":$libdir"),
			psql("SELECT 'value ' || standin_get()", needsStandIn))
		o.checkFails(cmd, 1, "value 2", "standin must be preloaded")
	})
	o.part("a library that is not installed is named", func(o *origin) {
		o.must(os.Remove(filepath.Join(library.Dir, "standin.so")))
		o.checkFails(o.open(), 1, "resource manager 128", "library standin cannot be loaded")
		o.checkFails(o.open(flags("--to-backup-end"), psql("SELECT 'opened'")), 0, "opened", "library standin cannot be loaded")
	})
}
