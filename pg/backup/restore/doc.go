// Package restore extracts a base backup from a repository into a directory and verifies each file against its recorded
// checksum. It can also verify a backup's stored objects without extracting them. Package recovery then recovers a
// server from the files. pg/backup/DESIGN.md gives the rationale. The package supports only Linux.
package restore
