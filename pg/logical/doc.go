// Package logical migrates one database between a foreign server, the origin, and the local primary, the cluster.
//
// PostgreSQL does the work: pg_dump and pg_restore copy a snapshot, and a subscription on each side applies the changes
// of the other. This package checks that the database can be migrated that way, supervises the subscriptions, compares
// the two sides, and fences one of them. It needs no superuser on the origin.
//
// The package makes no decision about which side serves. Every method of Migration can be interrupted at any point and
// called again, also from another host. DESIGN.md gives the reasons for its design.
package logical
