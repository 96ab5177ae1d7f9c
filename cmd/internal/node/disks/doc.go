// Package disks measures the file systems that a node uses, and keeps a reserve of space with which PostgreSQL can
// recover from a full disk. It terminates the sessions whose temporary files fill a disk of the primary.
package disks
