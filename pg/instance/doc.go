// Package instance controls one PostgreSQL server on the local host: it starts, stops, probes, configures and promotes
// the server. The subpackages operate on the data directory.
//
// The package provides mechanisms only and has no notion of a cluster. Other packages decide which server is the
// primary, how to configure it and when to clone. Every method may be interrupted at any point and called again. A
// method that executes SQL returns an error if it cannot connect or a statement fails.
//
// The postmaster runs under a guard, a supervisor process that outlives ramd; see package guard. Both packages support
// only Linux. Start reading at Instance, then pg/DESIGN.md.
package instance
