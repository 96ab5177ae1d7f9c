// Package buildinfo identifies the running build of ram.
//
// `make build` sets the variables through the linker; a binary built in any other way has the version "dev". The
// variables are never written at run time.
package buildinfo

// Build metadata. Commit and Date are empty if unknown.
var (
	// Version is the output of git describe, or "dev".
	Version = "dev"

	// Commit is the abbreviated Git commit, with "-dirty" appended if the tree had uncommitted changes.
	Commit string

	// Date is the commit time in UTC, in RFC 3339 format. The build time is not used, so that builds are reproducible.
	Date string
)

// Short returns the version, followed by the commit if the version is "dev": "dev-0123456789ab".
func Short() string { return short(Version, Commit) }

func short(version, commit string) string {
	if version != "dev" || commit == "" {
		return version
	}
	return version + "-" + commit
}

// String describes the build in one line, for version commands and startup logs: "v1.2.0 (commit 0123456789ab,
// 2026-11-22T00:47:00Z)". Unknown parts are omitted.
func String() string {
	return describe(Version, Commit, Date)
}

func describe(version, commit, date string) string {
	switch {
	case commit == "":
		return version
	case date == "":
		return version + " (commit " + commit + ")"
	default:
		return version + " (commit " + commit + ", " + date + ")"
	}
}
