// Package pitr provides the steps of a point-in-time recovery that restores, verifications and extractions share. It
// resolves the target, fetches the backup, serves archived WAL to the recovering server, and detects stalls.
package pitr
