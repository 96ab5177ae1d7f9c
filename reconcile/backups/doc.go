// Package backups decides when backups and restore tests begin and on which node (NextJob, SourceNode, VerifyNode), and
// which backups are deleted (Retain, Prune, DeletionForbidden).
//
// A job is a backup, a restore test, a deletion or the creation of a named restore point. Each belongs to an operation
// in the cluster state, so a new Raft leader continues where the previous one stopped.
package backups
