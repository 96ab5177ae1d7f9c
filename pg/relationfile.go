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

// Fork identifies a fork of a relation by the suffix of its files.
type Fork string

// The forks that ram treats specially. The others are "_fsm" and "_vm".
const (
	MainFork Fork = ""
	InitFork Fork = "_init"
)

// RelationFile is a file that holds pages of a relation that is not temporary.
type RelationFile struct {
	Relation
	Fork Fork
	// Segment is the position of the file among those of the fork, counting from 0.
	Segment uint32
}

var relationFile = regexp.MustCompile(
	`^(?:global|(?:base|pg_tblspc/([0-9]+)/PG_[0-9_]+)/([0-9]+))/([0-9]+)(_fsm|_vm|_init)?(?:\.([0-9]+))?$`)

// ParseRelationFile parses a path that is relative to the data directory. It returns false for any other kind of file.
//
// See https://www.postgresql.org/docs/current/storage-file-layout.html.
func ParseRelationFile(name string) (RelationFile, bool) {
	match := relationFile.FindStringSubmatch(name)
	if match == nil {
		return RelationFile{}, false
	}
	number := func(i int) uint32 {
		n, _ := strconv.ParseUint(match[i], 10, 32) // zero if absent
		return uint32(n)
	}
	relation := Relation{Tablespace: number(1), Database: number(2), FileNumber: number(3)}
	// A path in global has no database OID, and one in base has no tablespace OID.
	switch {
	case relation.Database == 0:
		relation.Tablespace = globalTablespace
	case relation.Tablespace == 0:
		relation.Tablespace = defaultTablespace
	}
	return RelationFile{Relation: relation, Fork: Fork(match[4]), Segment: number(5)}, true
}

// IsMainFork reports whether a path, relative to the data directory, is a file of the main fork of a relation.
func IsMainFork(name string) bool {
	file, ok := ParseRelationFile(name)
	return ok && file.Fork == MainFork
}
