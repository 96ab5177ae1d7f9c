// Package backupcheck periodically checks that this node can read the newest backups and, on the primary, that the
// cluster could be rebuilt from its archive. Unlike a verification job, it restores nothing.
package backupcheck
