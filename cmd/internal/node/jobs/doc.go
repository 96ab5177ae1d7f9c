// Package jobs runs the backup jobs that the leader assigns to this node: backups, verifications, extractions, restore
// points, pruning and changes of retention. It also removes the leftovers of interrupted jobs.
package jobs
