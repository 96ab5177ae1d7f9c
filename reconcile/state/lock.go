package state

import (
	"fmt"
	"slices"
	"strings"
)

// Resources is a set of things that can be locked. Its text form is a comma-separated list of names.
type Resources uint16

const (
	// LockAutomation is ram's permission to change the servers. A pause withdraws it.
	LockAutomation Resources = 1 << iota
	// LockManagement is ram's ownership of the servers. A release ends it.
	LockManagement
	// LockTerm is the current term, which a failover locks until the term has a primary.
	LockTerm
	// LockPrimary is the right to replace the primary.
	LockPrimary
	// LockServers is the right to issue assignments, which otherwise belongs to ordinary planning.
	LockServers
	// LockData is the cluster's data. Backup jobs depend on it, and a restore or a major upgrade replaces it.
	LockData
	// LockSecrets is the cluster's tokens and passwords.
	LockSecrets
	// LockBackups is the backups and the WAL in one repository. Only an exclusive holder deletes them (S7).
	LockBackups
	// LockCatalog is the list of backups in one repository, with their retention. Only its holder changes them, so an
	// incomplete backup of another job is a leftover.
	LockCatalog
	// LockSender is the capacity of one node to read a backup from its disks.
	LockSender
	// LockScratch is the scratch directory of one node.
	LockScratch
)

// The resources of which each repository, and each node, has its own.
const (
	perRepository = LockBackups | LockCatalog
	perNode       = LockSender | LockScratch
)

// resourceNames is in the order of the constants.
var resourceNames = []string{
	"automation", "management", "term", "primary", "servers", "data", "secrets", "backups", "catalog", "sender",
	"scratch",
}

// String returns the names of the resources, or an empty string for the empty set.
func (r Resources) String() string {
	var names []string
	for i, name := range resourceNames {
		if r&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

// MarshalText implements encoding.TextMarshaler.
func (r Resources) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. An unknown name is an error, because its lock would be ignored.
func (r *Resources) UnmarshalText(text []byte) error {
	*r = 0
	for name := range strings.FieldsSeq(strings.ReplaceAll(string(text), ",", " ")) {
		i := slices.Index(resourceNames, name)
		if i < 0 {
			return fmt.Errorf("unknown lock %q: use the same version of ram everywhere", name)
		}
		*r |= 1 << i
	}
	return nil
}

// Locks are the resources that an activity locks. Two locks on one resource conflict unless both are shared. The zero
// Locks conflicts with nothing.
type Locks struct {
	// Exclusive and Shared are comma-separated lists of resources, such as "primary, servers".
	Exclusive Resources `json:"exclusive,omitempty"`
	Shared    Resources `json:"shared,omitempty"`
}

// WholeCluster are the locks of a phase that excludes failovers, ordinary planning, a release, and the start of other
// operations.
var WholeCluster = Locks{Exclusive: LockPrimary | LockServers, Shared: LockManagement}

// With returns the union of two sets of locks.
func (l Locks) With(other Locks) Locks {
	return Locks{Exclusive: l.Exclusive | other.Exclusive, Shared: l.Shared | other.Shared}
}

// Excludes reports whether a holder of the locks prevents a claim in the same scope.
func (l Locks) Excludes(c Claim) bool { return l.contested(c.Locks) != 0 }

// contested returns the resources on which two sets of locks conflict.
func (l Locks) contested(other Locks) Resources {
	return l.Exclusive&(other.Exclusive|other.Shared) | l.Shared&other.Exclusive
}

// Scope selects the repository and the node whose resources are locked. An empty name selects all.
type Scope struct {
	Repository string `json:"repository,omitempty"`
	Node       string `json:"node,omitempty"`
}

// separate returns the resources that two scopes do not have in common.
func (s Scope) separate(other Scope) (r Resources) {
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	if differ(s.Repository, other.Repository) {
		r |= perRepository
	}
	if differ(s.Node, other.Node) {
		r |= perNode
	}
	return r
}
