// Package logical migrates one database between a foreign server, the origin, and the local primary, the cluster.
//
// PostgreSQL does the work: pg_dump and pg_restore copy the schema, COPY the rows of a snapshot, and a subscription on
// each side applies the changes of the other. This package checks that the database can be migrated that way, supervises
// the subscriptions, compares the two sides, and gates one of them. It needs no superuser on the origin.
//
// The package makes no decision about which side serves. Every method of Migration can be interrupted at any point and
// called again, also from another host. DESIGN.md gives the reasons for its design.
//
// # Terms
//
// The source is the side that admits the applications (Migration.Serving), and the destination is the other. The
// destination is gated: CONNECT is revoked from all roles but those of the migration. A gate does not stop superusers.
//
// A claim is a transaction that fails with ErrSuperseded if a later stage of the migration, or a later primary, has
// worked on that side. A marker is a commit without changes; a subscriber that has received its position has applied all
// earlier commits. To drain is to wait for that. The baseline is the stored digest of a side's schema, against which
// later changes are detected.
//
// The origin has two slots. The cluster streams from the working slot, of which each primary has its own. The guard trails
// it at a position that no failover of the cluster can lose, and each working slot begins as a copy of the guard. The way
// back is a subscription of the origin to the cluster's reverse slot.
//
// The copy is loaded into a staging database, which is renamed when it is complete. A pass brings that database up to one
// snapshot of the origin, and keeps the work of earlier passes. A part is a range of a table's blocks, which one
// transaction copies. Placeholders are temporary roles that stand in for the origin's administrative roles.
package logical
