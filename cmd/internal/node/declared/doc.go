// Package declared reconciles the roles, databases and logical slots of the local primary with the spec.
//
// It runs independently of the agent. Package reconcile/config/objects computes the SQL, and cmd/internal/catalog executes it.
package declared
