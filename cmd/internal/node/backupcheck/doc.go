// Package backupcheck periodically checks that this node can read the newest backups and, on the primary, surveys
// what can be restored from each repository. Unlike a verification job, it restores nothing. On a standby, it also
// tests writing to the repositories.
package backupcheck
