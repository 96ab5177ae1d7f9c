// Package opening tests ramd open on the backups of plain PostgreSQL servers.
package opening
