package state

import (
	"time"

	"github.com/ramhq/ram/pg"
)

// ComparisonTimeout limits the comparison of the primary's SQL objects with a spec for an operator's request. It takes
// a login to each declared database. The timeouts of the calls that wait for it are derived from this value.
const ComparisonTimeout = 80 * time.Second

// HostCheck is the result of checking a spec against one host. The zero HostCheck has no findings.
type HostCheck struct {
	// DataDir is the node's data directory according to the spec. Data describes its contents, and FreeSpace is the
	// free space in its file system.
	DataDir   string           `json:"data_dir,omitempty"`
	Data      pg.DataDirectory `json:"data,omitzero"`
	FreeSpace pg.Bytes         `json:"free_space,omitempty"`
	// Memory is that of the host, or the limit of ramd's control group if that is lower. CPUs is the number of logical
	// processors on which ramd may run. Both are zero if unknown.
	Memory pg.Bytes `json:"memory,omitempty"`
	CPUs   int      `json:"cpus,omitempty"`
	// Findings are the parts of the spec that cannot work on this host.
	Findings []HostFinding `json:"findings,omitempty"`
	// Warnings are the parts of the spec that work, but need attention.
	Warnings []HostFinding `json:"warnings,omitempty"`
	// Keys holds, by repository, a fingerprint of each key in the key file. The first key is used for encryption.
	Keys map[string][]string `json:"keys,omitempty"`
	// Existing is the running server that the spec adopts; nil if there is none, or if it has already been adopted.
	Existing *pg.ExistingServer `json:"existing,omitempty"`
	// PgBouncer is the installation that the spec's pooler block would run; nil if it runs none.
	PgBouncer *InstalledPooler `json:"pgbouncer,omitempty"`
	// Objects is the comparison of the SQL objects with the spec; nil except on a running primary.
	Objects *ObjectReport `json:"objects,omitempty"`
	// ObjectsError is the reason why Objects is nil although the node is a primary that may be running.
	ObjectsError string `json:"objects_error,omitempty"`
	// Logins is the effect of the spec on the catalogs that decide a login. It is set together with Objects.
	Logins *LoginChange `json:"logins,omitempty"`
	// Clients are the node's recent clients; nil on a witness, and before the first spec.
	Clients *SeenClients `json:"clients,omitempty"`
	// Unchecked is the reason why the host was not checked; empty if it was.
	Unchecked string `json:"unchecked,omitempty"`
	// Unfinished is the reason why the check of a reachable host has no result. The spec is then rejected.
	Unfinished string `json:"unfinished,omitempty"`
}

// InstalledPooler describes the PgBouncer installation on a host.
type InstalledPooler struct {
	// Problem is the reason why it cannot run; empty if it can.
	Problem string `json:"problem,omitempty"`
	// KeepsPreparedStatements is set if clients can use prepared statements in transaction mode.
	KeepsPreparedStatements bool `json:"keeps_prepared_statements,omitempty"`
}

// HostFinding is a part of a spec that cannot work on a host.
type HostFinding struct {
	// Object and Attributes identify that part by the names used in plans, such as "repository main" and
	// "encryption.key_file".
	Object     string   `json:"object"`
	Attributes []string `json:"attributes"`
	// Text describes the problem and the remedy.
	Text string `json:"text"`
}
