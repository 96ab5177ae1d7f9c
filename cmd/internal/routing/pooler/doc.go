// Package pooler reconciles a node's poolers with the cluster state. Node derives their settings from that state,
// maintains their login role, and starts and stops the supervisor processes of package pgbouncer.
package pooler
