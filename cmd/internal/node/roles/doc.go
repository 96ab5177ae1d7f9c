// Package roles maintains the roles and the database that ram itself requires, and applies a rotation of their
// passwords. Package declared manages the roles in the spec.
package roles
