// Package pooler keeps a node's poolers in line with the cluster state. Node derives their settings from the record,
// maintains their login role, and starts and stops the supervisor processes of package pgbouncer.
package pooler
