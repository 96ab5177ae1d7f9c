package pgconf

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// HasLibrary reports whether the items of shared_preload_libraries include a library, with any directory or suffix.
func HasLibrary(items []string, library string) bool {
	return slices.ContainsFunc(items, func(item string) bool { return spec.LibraryName(item) == library })
}

// addedLibraries returns the libraries that ram adds to a node's shared_preload_libraries: those of kept and of the
// extension blocks, unless the spec lists them there.
func addedLibraries(c *spec.Cluster, n spec.Node, kept []string) (added []string) {
	listed := pg.SplitList(c.Parameter(n, spec.LibrariesParameter))
	for _, library := range slices.Concat(kept, c.PreloadedLibraries()) {
		if !HasLibrary(listed, library) && !slices.Contains(added, library) {
			added = append(added, library)
		}
	}
	return added
}

// preload adds libraries to shared_preload_libraries. The libraries that the spec lists there keep their order.
func preload(settings map[string]string, libraries []string) {
	for _, library := range libraries {
		first, second := strings.TrimSpace(settings[spec.LibrariesParameter]), library
		if library == "citus" { // the server does not start unless it is the first
			first, second = second, first
		}
		settings[spec.LibrariesParameter] = strings.Trim(first+","+second, ",")
	}
}

const (
	cronLibrary = "pg_cron"
	// cronDatabaseSetting names the only database in which pg_cron can be created and looks for jobs.
	cronDatabaseSetting = "cron.database_name"
)

// setDefaultsForLibraries adds the settings without which the extensions of the added libraries do not work.
// The caller applies the parameters of the spec afterwards, so those take precedence.
func setDefaultsForLibraries(settings map[string]string, c *spec.Cluster, n spec.Node, added []string) {
	if slices.Contains(added, "pglogical") || slices.Contains(added, "pg_squeeze") {
		settings[walLevelSetting] = logicalLevel
	}
	if !slices.Contains(added, cronLibrary) {
		return
	}
	// By default a job logs in at localhost without a password, which ram's servers do not accept.
	if c.Parameter(n, "cron.host") == "" {
		settings["cron.use_background_workers"] = "on"
	}
	if database := declaredCronDatabase(c); database != "" {
		settings[cronDatabaseSetting] = database
	}
}

// declaredCronDatabase returns the name of the first database with a block for pg_cron, or an empty string.
func declaredCronDatabase(c *spec.Cluster) string {
	isCron := func(e spec.Extension) bool { return e.Name == cronLibrary && e.Ensure != spec.Absent }
	for _, db := range c.Databases {
		if db.Ensure != spec.Absent && slices.ContainsFunc(db.Extensions, isCron) {
			return db.Name
		}
	}
	return ""
}

// AwaitsCronDatabase reports whether an extension is pg_cron, and cannot be created in a database until a restart has
// applied the spec's cron.database_name. running is the value with which the server runs. The result is false if the
// spec gives the parameter another value, because no restart would help.
func AwaitsCronDatabase(c *spec.Cluster, e spec.Extension, database, running string) bool {
	wanted := c.Parameter(spec.Node{}, cronDatabaseSetting)
	if wanted == "" && slices.Contains(addedLibraries(c, spec.Node{}, nil), cronLibrary) {
		wanted = declaredCronDatabase(c)
	}
	return e.Name == cronLibrary && wanted == database && running != database
}

// KeepCronDatabase copies the database of pg_cron from the current settings if kept, the result of
// spec.ExtensionLibraries, has its library and settings name no database. Jobs then continue to run after the
// extension's block is removed.
func KeepCronDatabase(settings, current map[string]string, kept []string) {
	database := current[cronDatabaseSetting]
	if database != "" && settings[cronDatabaseSetting] == "" && slices.Contains(kept, cronLibrary) {
		settings[cronDatabaseSetting] = database
	}
}
