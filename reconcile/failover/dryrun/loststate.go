package dryrun

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// LostState is state on a running primary that is lost in a restart or a change of primary. It never includes
// acknowledged writes to logged tables.
type LostState struct {
	Kind LostStateKind `json:"kind"`
	// Database is empty for server-wide state.
	Database string `json:"database,omitempty"`
	// Name is the name of a table. If it is empty, Count is the number of objects or sessions.
	Name  string `json:"name,omitempty"`
	Count int    `json:"count,omitempty"`
	// Size is the size of the tables, excluding indexes; zero if unknown.
	Size pg.Bytes `json:"size,omitempty"`
	Text string   `json:"text"`
}

// LostStateKind is the category of a LostState.
type LostStateKind string

const (
	UnloggedTable     LostStateKind = "unlogged_table"
	TemporaryObjects  LostStateKind = "temporary_objects"
	ListeningSessions LostStateKind = "listening_sessions"
	AdvisoryLocks     LostStateKind = "advisory_locks"
	// NotInspected indicates that a database, or the whole server, could not be inspected.
	NotInspected LostStateKind = "not_inspected"
)

// maxUnloggedTables limits the unlogged tables that are listed by name for each database.
const maxUnloggedTables = 10

// LostWithPrimary returns the state that is lost when another node becomes the primary.
func LostWithPrimary(found pg.PrimaryOnly) []LostState {
	var lost []LostState
	for _, d := range found.Databases {
		lost = append(lost, lostTables(d)...)
	}
	return append(lost, LostByRestart(found)...)
}

// lostTables returns one entry for each of the largest unlogged tables of a database, and one for all the others.
func lostTables(d pg.PrimaryOnlyObjects) (lost []LostState) {
	named := d.UnloggedTables[:min(len(d.UnloggedTables), maxUnloggedTables)]
	for _, t := range named {
		lost = append(lost, LostState{
			Kind: UnloggedTable, Database: d.Database, Name: t.Name, Size: t.Size,
			Text: fmt.Sprintf("content of unlogged table %s in database %s%s", t.Name, d.Database, sized(t.Size)),
		})
	}
	others := d.UnloggedTables[len(named):]
	if len(others) == 0 {
		return lost
	}
	var size pg.Bytes
	for _, t := range others {
		size += t.Size
	}
	return append(lost, LostState{
		Kind: UnloggedTable, Database: d.Database, Count: len(others), Size: size,
		Text: fmt.Sprintf("content of %s in database %s%s", state.Count(len(others), "more unlogged table"), d.Database, sized(size)),
	})
}

func sized(b pg.Bytes) string {
	if b == 0 {
		return ""
	}
	return " (" + b.Human() + ")"
}

// maxUnknownDatabases limits the uninspected databases that are listed by name. With hundreds of databases, most are
// not queried before the timeout.
const maxUnknownDatabases = 3

// LostByRestart returns the state that is lost in a clean restart of the primary.
func LostByRestart(found pg.PrimaryOnly) []LostState {
	var lost []LostState
	if found.Problem != "" {
		lost = append(lost, LostState{Kind: NotInspected, Text: "unknown: " + found.Problem})
	}
	unknown := slices.DeleteFunc(slices.Clone(found.Databases), func(d pg.PrimaryOnlyObjects) bool { return d.Problem == "" })
	if len(unknown) > maxUnknownDatabases {
		lost = append(lost, LostState{
			Kind: NotInspected, Count: len(unknown),
			Text: fmt.Sprintf("unknown for %d databases, such as %s: %s", len(unknown), unknown[0].Database, unknown[0].Problem),
		})
	}
	for _, d := range found.Databases {
		if d.Problem != "" && len(unknown) <= maxUnknownDatabases {
			lost = append(lost, LostState{
				Kind: NotInspected, Database: d.Database,
				Text: fmt.Sprintf("unknown for database %s: %s", d.Database, d.Problem),
			})
		}
		if n := d.TemporaryObjects; n > 0 {
			lost = append(lost, LostState{
				Kind: TemporaryObjects, Database: d.Database, Count: n,
				Text: fmt.Sprintf("%s in database %s", state.Count(n, "temporary object"), d.Database),
			})
		}
	}
	if n := found.ListeningSessions; n > 0 {
		lost = append(lost, LostState{Kind: ListeningSessions, Count: n, Text: "LISTEN of " + state.Count(n, "session")})
	}
	if n := found.LockingSessions; n > 0 {
		lost = append(lost, LostState{Kind: AdvisoryLocks, Count: n, Text: "advisory locks of " + state.Count(n, "session")})
	}
	return lost
}
