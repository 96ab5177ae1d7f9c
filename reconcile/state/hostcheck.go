package state

import "github.com/ramhq/ram/pg"

// HostCheck is what the ramd of one node found when it tried on its host what a spec asks for. The
// zero HostCheck found nothing.
type HostCheck struct {
	// DataDir is the data directory that the spec gives the node. Data is what is there, and FreeSpace
	// what is free in its file system.
	DataDir   string           `json:"data_dir,omitempty"`
	Data      pg.DataDirectory `json:"data,omitzero"`
	FreeSpace pg.Bytes         `json:"free_space,omitempty"`
	// Findings are what cannot work on this host.
	Findings []HostFinding `json:"findings,omitempty"`
	// Keys has, by repository, a fingerprint of each key in the key file. The first key encrypts.
	Keys map[string][]string `json:"keys,omitempty"`
	// Existing is the running server that the spec says exists already; nil if there is none, or if it is ram's by now.
	Existing *pg.ExistingServer `json:"existing,omitempty"`
	// PgBouncer is the one that the spec's pooler block would run; nil if it runs none.
	PgBouncer *InstalledPooler `json:"pgbouncer,omitempty"`
	// Objects is the comparison of the SQL objects with the spec; nil except on a running primary.
	Objects *ObjectReport `json:"objects,omitempty"`
	// Unchecked is why the host was not tried; empty if it was.
	Unchecked string `json:"unchecked,omitempty"`
}

// InstalledPooler is what a host has of PgBouncer.
type InstalledPooler struct {
	// Problem says why it cannot run; empty if it can.
	Problem string `json:"problem,omitempty"`
	// KeepsPreparedStatements is set if clients can use prepared statements in transaction mode.
	KeepsPreparedStatements bool `json:"keeps_prepared_statements,omitempty"`
}

// HostFinding is something in a spec that cannot work on a host.
type HostFinding struct {
	// Object and Attributes say which part of the spec is wrong, with the names that a plan gives them,
	// such as "repository main" and "encryption.key_file".
	Object     string   `json:"object"`
	Attributes []string `json:"attributes"`
	// Text says what is wrong and what to do.
	Text string `json:"text"`
}
