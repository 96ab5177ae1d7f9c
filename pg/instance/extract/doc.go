// Package extract recovers one table, schema or database from a base backup. It reads the object from a temporary
// server on that backup, and loads it into the primary or writes a dump.
//
// pg/backup/DESIGN.md explains why the result is complete, and whose code runs with which privileges.
package extract
