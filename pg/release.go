package pg

import (
	"fmt"
)

// Release is a release of PostgreSQL in the format of server_version_num, such as 150018 for 15.18. Later releases of a
// major version are greater. Zero means unknown.
type Release int

// NewRelease returns the release with a major and a minor number.
func NewRelease(major, minor int) Release { return Release(major*10000 + minor) }

// ParseRelease returns the release in a value of server_version, such as "15.18 (Debian 15.18-0+deb12u1)". A test
// version such as 19rc1 has the minor number zero. The result is zero for any other text.
func ParseRelease(version string) Release {
	v, _ := ParseVersion("postgres (PostgreSQL) " + version) // the zero Version after an error
	return NewRelease(v.Major, v.Minor)
}

// Major returns the major version, such as 15.
func (r Release) Major() int { return int(r) / 10000 }

// Minor returns the number of the minor release, such as 18.
func (r Release) Minor() int { return int(r) % 10000 }

// String returns the release's number, such as "15.18".
func (r Release) String() string { return fmt.Sprintf("%d.%d", r.Major(), r.Minor()) }

// NotesURL returns the address of the release notes.
func (r Release) NotesURL() string {
	return "https://www.postgresql.org/docs/release/" + r.String() + "/"
}

// minors maps a major version to one of its minor releases.
type minors map[int]int

// RestrictsOutputPlugins reports whether the release has OutputPluginsSetting. See the release notes of 15.19.
func (r Release) RestrictsOutputPlugins() bool {
	// No release of version 13 has it, and every release of a version after 18 does.
	first, listed := minors{13: never, 14: 24, 15: 19, 16: 15, 17: 11, 18: 6}[r.Major()]
	return r != 0 && (!listed || r.Minor() >= first)
}

// ColumnVersionOption is the internal option of columns that the releases of November 2026 introduced. The pg_dump of an
// earlier release copies it like any other option, and the server of such a release rejects it.
//
// See attoptions in https://www.postgresql.org/docs/15/catalog-pg-attribute.html.
const ColumnVersionOption = "pg_attver"

// FirstWithColumnVersions returns the first release of a major version that supports ColumnVersionOption, or zero if
// that is not known.
func FirstWithColumnVersions(major int) Release {
	if first, listed := (minors{14: 25, 15: 20, 16: 16, 17: 12, 18: 7})[major]; listed {
		return NewRelease(major, first)
	}
	return 0
}
