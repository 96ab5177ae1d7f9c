// Package standby prepares data directories to follow a primary, by cloning, rewinding with
// pg_rewind, or validating a pre-seeded directory.
package standby
