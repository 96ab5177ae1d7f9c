// Package backup stores base backups and WAL in a repository, which is a directory or an object store, and maintains
// the backup catalog.
//
// It names, compresses, encrypts and verifies objects, and records which cluster owns the repository. Its subpackages
// take and restore backups and archive WAL. An object becomes visible only when it is complete, and reading a damaged
// object always results in an error. DESIGN.md gives the rationale. README.md describes the layout and how to restore
// manually.
package backup
