// Package standby prepares data directories to follow a primary, with pg_basebackup or pg_rewind.
package standby
