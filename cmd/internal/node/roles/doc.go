// Package roles maintains the roles and the database that ram itself requires, and applies a rotation of their
// passwords. Package declared manages the roles in the spec.
//
// PostgreSQL accepts only one password per role. During a rotation, the primary changes its roles as soon as it
// receives the new secrets. Open connections are unaffected. A standby uses the new password for its next connection
// once the changed role has been replicated to it. The change may not arrive if the standby is disconnected or replays
// WAL with a delay, so the standby's ramd then tests whether the upstream accepts the new password.
package roles
