// Package jobs runs the backup jobs that the leader assigns to this node: backups, verifications, restore points,
// pruning, changes of retention, and those of features. It also removes the scratch directory of an interrupted job.
package jobs
