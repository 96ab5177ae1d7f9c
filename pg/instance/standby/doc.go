// Package standby prepares data directories to follow a primary, by cloning with pg_basebackup, rewinding with
// pg_rewind, or validating a pre-seeded directory.
package standby
