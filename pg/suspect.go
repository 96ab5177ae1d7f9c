package pg

import (
	"fmt"
	"time"
)

// Suspect is an object whose stored data may disagree with the results that another major version computes. PostgreSQL
// assumes that an immutable function never changes, but some do: the stemmers of text search, for example.
type Suspect struct {
	Kind    SuspectKind `json:"kind"`
	Verdict Verdict     `json:"verdict"`
	// Database, Table and Name identify the object. Table and the name of an index are schema-qualified, and both are
	// quoted where SQL requires it. A partition has no Name, and a SuspectNote has only that.
	Database string `json:"database,omitempty"`
	Table    string `json:"table,omitempty"`
	Name     string `json:"name,omitempty"`
	// TableOID and IndexOID are preserved by pg_upgrade. IndexFile is the index's relfilenode, which a rebuild changes.
	TableOID  uint32 `json:"table_oid,omitempty"`
	IndexOID  uint32 `json:"index_oid,omitempty"`
	IndexFile uint32 `json:"index_file,omitempty"`
	// Exclusion is set for the index of an exclusion constraint, which PostgreSQL cannot rebuild concurrently.
	Exclusion bool `json:"exclusion,omitempty" since:"8"`
	// Input is one of the columns from which a generated column is computed; empty if there is none.
	Input string `json:"input,omitempty"`
	// Detail is the evidence for the verdict. It contains no data from the table.
	Detail string `json:"detail,omitempty"`
	// RepairTime is a rough estimate of the time that the repair needs; zero if it is unknown.
	RepairTime time.Duration `json:"repair_time_ns,omitempty"`
}

// SuspectKind is the kind of object that depends on the results of functions.
type SuspectKind string

const (
	// SuspectIndex is an index with an expression, a predicate, or an operator class that is not known to be safe, or a
	// B-tree that has not passed amcheck.
	SuspectIndex SuspectKind = "index"
	// SuspectGenerated is a stored generated column.
	SuspectGenerated SuspectKind = "generated column"
	// SuspectCheck is a check constraint of a table.
	SuspectCheck SuspectKind = "check constraint"
	// SuspectDomain is a column whose type is a domain with a check constraint.
	SuspectDomain SuspectKind = "domain column"
	// SuspectPartition is a partition whose bounds apply to an expression, or depend on a collation or on an
	// operator class that is not known to be safe.
	SuspectPartition SuspectKind = "partition"
	// SuspectTextSearch is an ordinary column of the type tsvector or tsquery.
	SuspectTextSearch SuspectKind = "text search column"
	// SuspectNote stands for objects that only Detail describes, such as those in a warning of pg_upgrade.
	SuspectNote SuspectKind = "note"
)

// Verdict is the result of comparing an object under two versions. An object that has passed is not a Suspect.
type Verdict string

const (
	// Differs means that the new version has another result for at least one row, or that its amcheck rejects an index.
	Differs Verdict = "differs"
	// Unchecked means that some rows were not compared. The others, if any, had equal results.
	Unchecked Verdict = "unchecked"
	// Uncheckable means that no query can repeat the computation of the data.
	Uncheckable Verdict = "uncheckable"
	// Deferred means that only amcheck on the upgraded primary can decide whether a B-tree is wrong.
	Deferred Verdict = "deferred"
)

// Path returns the name by which an operator refers to the object, such as shop.public.orders.total.
func (s Suspect) Path() string {
	switch s.Kind {
	case SuspectNote:
		return s.Name
	case SuspectIndex:
		return s.Database + "." + s.Name
	case SuspectPartition:
		return s.Database + "." + s.Table
	}
	return s.Database + "." + s.Table + "." + s.Name
}

// String names the object and states the verdict with its evidence.
func (s Suspect) String() string {
	switch {
	case s.Kind == SuspectNote:
		return s.Name + ": " + s.Detail
	case s.Verdict == Differs:
		return fmt.Sprintf("%s %s is wrong under the new version (%s)", s.Kind, s.Path(), s.Detail)
	case s.Verdict == Unchecked:
		return fmt.Sprintf("%s %s has not passed the check under the new version (%s)", s.Kind, s.Path(), s.Detail)
	case s.Verdict == Deferred:
		return fmt.Sprintf("%s %s may be wrong under the new version (%s)", s.Kind, s.Path(), s.Detail)
	case s.Kind == SuspectIndex:
		return fmt.Sprintf("%s %s cannot be checked (%s)", s.Kind, s.Path(), s.Detail)
	}
	return fmt.Sprintf("%s %s cannot be checked, and searches miss its rows if the new version stems a word differently",
		s.Kind, s.Path())
}

// Remedy returns the action that repairs the object under the new version, with its duration if that is known.
func (s Suspect) Remedy() string {
	var action string
	switch s.Kind {
	case SuspectIndex:
		action = fmt.Sprintf("run REINDEX INDEX CONCURRENTLY %s in database %s", s.Name, s.Database)
		if s.Exclusion {
			action = fmt.Sprintf("run REINDEX INDEX %s in database %s, which blocks its table", s.Name, s.Database)
		}
	case SuspectGenerated:
		// SET column = DEFAULT would keep the stored value.
		action = fmt.Sprintf("run UPDATE ONLY %s SET %s = %[2]s in database %s", s.Table, s.Input, s.Database)
		if s.Input == "" {
			action = "drop the column, and add it again"
		}
	case SuspectCheck, SuspectDomain:
		action = "correct the rows that violate the constraint"
	case SuspectPartition:
		action = "delete the rows that violate its bounds, and insert them again through the parent table"
	case SuspectTextSearch:
		action = "compute its values again, and acknowledge it"
	default:
		action = "review it"
	}
	return action + s.DescribeRepairTime()
}

// DescribeRepairTime returns a phrase such as " (about 3m0s)", or an empty string if RepairTime is unknown.
func (s Suspect) DescribeRepairTime() string {
	switch {
	case s.RepairTime == 0:
		return ""
	case s.RepairTime < time.Second:
		return " (less than 1s)"
	}
	return fmt.Sprintf(" (about %s)", s.RepairTime.Round(time.Second))
}
