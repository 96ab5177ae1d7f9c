// Package backups tests WAL archiving, backups, restores, extraction and clones from a backup on running clusters.
// Package stores tests the drivers of the object stores.
package backups
