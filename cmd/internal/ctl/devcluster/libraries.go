package devcluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/ctl/devcluster/localcopy"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/specfile"
)

// checkLibraries verifies that the libraries which the parameters of a copy preload are installed. A running cluster
// would not reveal all that are missing, because ramd's own sessions load none.
func checkLibraries(ctx context.Context, original specfile.Loaded, c *spec.Cluster) error {
	as, err := sysuser.LookUp(c.Postgres.User)
	if err != nil {
		return err
	}
	binaries, err := program.Find(c.Postgres.BinDir, c.Postgres.Version, as)
	if err != nil {
		return err
	}
	dirs, err := program.Runner{Binaries: binaries, User: as}.Directories(ctx)
	// ram does not require pg_config, and that of a moved installation reports the original location. The server still
	// checks shared_preload_libraries when it starts.
	if err != nil || !program.HasLibrary("", dirs.Libraries, "pgoutput") {
		return nil
	}
	var problems []string
	for _, scope := range localcopy.Scopes(c) {
		for _, name := range slices.Sorted(maps.Keys(scope.Parameters)) {
			for _, library := range librariesOf(strings.ToLower(name), scope.Parameters[name]) {
				if program.HasLibrary("", dirs.Libraries, library) {
					continue
				}
				problem := fmt.Sprintf("the library %s in %s is not installed in %s: correct the name, or install its package",
					library, name, dirs.Libraries)
				problems = append(problems, positioned(parameterPosition(original, scope, name), problem))
			}
		}
	}
	if len(problems) > 0 {
		return notWorking(problems)
	}
	return nil
}

// librariesOf returns the libraries that a parameter preloads, relative to PostgreSQL's directory of libraries. name is
// in lower case.
func librariesOf(name, value string) (libraries []string) {
	if !slices.Contains(localcopy.LibraryLists, name) {
		return nil
	}
	for _, library := range pg.SplitList(spec.WithoutPgraft(value)) {
		// Any user may set this parameter, so PostgreSQL restricts it to one subdirectory.
		if name == "local_preload_libraries" && !strings.Contains(library, "/") {
			library = "plugins/" + library
		}
		libraries = append(libraries, library)
	}
	return libraries
}
