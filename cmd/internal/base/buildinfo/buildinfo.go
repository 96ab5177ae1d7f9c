// Package buildinfo identifies the running build of ram.
//
// The version is part of the source, so every build has it. `make build` adds the commit through the linker. The
// variables are never written at run time.
package buildinfo

import "strings"

// devSuffix ends the version of the commits that precede a release.
const devSuffix = "-dev"

// Build metadata. Commit and Date are empty if unknown.
var (
	// Version is that of a release, or that of the next release with devSuffix. The Makefile reads it from this line.
	Version = "v0.4.0"

	// Commit is the abbreviated Git commit, with "-dirty" appended if the tree had uncommitted changes.
	Commit string

	// Date is the commit time in UTC, in RFC 3339 format. The build time is not used, so that builds are reproducible.
	Date string
)

// Short returns the version, followed by the commit unless it is a release: "v1.2.0-dev+0123456789ab".
func Short() string { return short(Version, Commit) }

func short(version, commit string) string {
	if !strings.HasSuffix(version, devSuffix) || commit == "" {
		return version
	}
	return version + "+" + commit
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
