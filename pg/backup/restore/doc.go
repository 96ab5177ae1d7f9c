// Package restore extracts a base backup from a repository into a directory and verifies each file against its recorded
// checksum. It can also verify a backup's stored objects without extracting them. Recovering a server from the
// files is the job of package instance. pg/backup/DESIGN.md gives the rationale. The package supports only Linux.
package restore
