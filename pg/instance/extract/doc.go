// Package extract recovers one table, schema or database from a base backup. It restores only the files that the object
// needs, replays the WAL on a temporary server, and then loads the object into the primary or writes a dump.
//
// pg/backup/DESIGN.md explains why the result is complete, and whose code runs with which privileges.
package extract
