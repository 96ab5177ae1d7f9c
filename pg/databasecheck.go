package pg

import (
	"fmt"
	"slices"
)

// DatabaseCheck is the result of the periodic check of all databases of a running server. The zero value has no findings.
type DatabaseCheck struct {
	// Incompatibilities are at most 50 requirements of the databases that the host does not meet, sorted by database.
	Incompatibilities []Incompatibility `json:"incompatibilities,omitempty"`
	// CollationVersions are the sorted, distinct versions that the host's libraries report for the collations in use.
	CollationVersions []string `json:"collation_versions,omitempty"`
	// BrokenSequences are at most 50 unlogged sequences that PostgreSQL cannot read. Only a primary is checked for them.
	BrokenSequences []BrokenSequence `json:"broken_sequences,omitempty"`
	// Error is set if a database could not be checked. The other fields may then be incomplete.
	Error string `json:"error,omitempty"`
}

// BrokenSequence is an unlogged sequence whose page was not initialized at the end of recovery.
type BrokenSequence struct {
	Database string `json:"database"`
	// Name is schema-qualified, and quoted where SQL requires it.
	Name string `json:"name"`
}

// IncompatibilityKind is a way in which a host can fail to meet the requirements of a database.
type IncompatibilityKind string

const (
	// CollationChanged is a collation whose version in the host's library differs from the one in the catalog. The host
	// may sort differently, so that index scans miss rows and unique indexes accept duplicates.
	//
	// See https://www.postgresql.org/docs/current/sql-altercollation.html#SQL-ALTERCOLLATION-NOTES.
	CollationChanged IncompatibilityKind = "collation_version"
	// LocaleMissing is a collation or a database whose locale the host lacks.
	LocaleMissing IncompatibilityKind = "missing_locale"
	// LibraryMissing is a shared library that implements functions of the database, and that the host lacks.
	LibraryMissing IncompatibilityKind = "missing_library"
)

// Incompatibility is a requirement of a database that a host does not meet. Replication copies the catalogs, but not the
// files of the operating system to which they refer.
type Incompatibility struct {
	Kind     IncompatibilityKind `json:"kind"`
	Database string              `json:"database"`
	// Name is the library as in pg_proc.probin, or the schema-qualified collation. It is empty for the database's default
	// collation.
	Name string `json:"name,omitempty"`
	// Recorded and Actual are the versions in the catalog and on the host. Only CollationChanged has them.
	Recorded string `json:"recorded_version,omitempty"`
	Actual   string `json:"actual_version,omitempty"`
	// IndexCount is the number of indexes that use a changed collation. Indexes has their sorted, schema-qualified names,
	// but a DatabaseCheck contains at most 200 names in all.
	IndexCount int      `json:"index_count,omitempty"`
	Indexes    []string `json:"indexes,omitempty"`
}

// Shares reports whether the host of c is no better than another host that has the incompatibility x. Collations are
// compared by the versions of the two libraries, because two servers need not be checked with the same catalog contents.
func (c DatabaseCheck) Shares(x Incompatibility) bool {
	if x.Kind == CollationChanged {
		return slices.Contains(c.CollationVersions, x.Actual)
	}
	return slices.ContainsFunc(c.Incompatibilities, func(own Incompatibility) bool {
		return own.Kind == x.Kind && own.Database == x.Database && own.Name == x.Name
	})
}

// String describes the incompatibility, without the indexes.
func (x Incompatibility) String() string {
	collation := "the default collation"
	if x.Name != "" {
		collation = "collation " + x.Name
	}
	switch x.Kind {
	case LibraryMissing:
		return fmt.Sprintf("library %s, which database %s uses, is not installed", x.Name, x.Database)
	case LocaleMissing:
		return fmt.Sprintf("the locale for %s of database %s is not installed", collation, x.Database)
	}
	return fmt.Sprintf("%s of database %s has version %s on this host, but %s is recorded",
		collation, x.Database, x.Actual, x.Recorded)
}
