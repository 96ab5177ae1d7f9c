package pg

import (
	"regexp"
	"strconv"
)

// The OIDs of the tablespaces that correspond to the directories base and global.
const (
	defaultTablespace = 1663
	globalTablespace  = 1664
)

var mainFork = regexp.MustCompile(`^(?:global|(?:base|pg_tblspc/([0-9]+)/PG_[0-9_]+)/([0-9]+))/([0-9]+)(?:\.([0-9]+))?$`)

// IsMainFork reports whether a path, relative to the data directory, is a file of the main fork of a relation.
//
// See https://www.postgresql.org/docs/current/storage-file-layout.html.
func IsMainFork(name string) bool { return mainFork.MatchString(name) }

// ParseMainFork returns the relation and the segment number of a path. ok is false unless IsMainFork is true.
func ParseMainFork(name string) (relation Relation, segment uint32, ok bool) {
	match := mainFork.FindStringSubmatch(name)
	if match == nil {
		return relation, 0, false
	}
	number := func(i int) uint32 {
		n, _ := strconv.ParseUint(match[i], 10, 32) // zero if absent
		return uint32(n)
	}
	relation = Relation{Tablespace: number(1), Database: number(2), FileNumber: number(3)}
	// A path in global has no database OID, and one in base has no tablespace OID.
	switch {
	case relation.Database == 0:
		relation.Tablespace = globalTablespace
	case relation.Tablespace == 0:
		relation.Tablespace = defaultTablespace
	}
	return relation, number(4), true
}
