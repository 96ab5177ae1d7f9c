// Package settings tests how running servers follow the spec: parameters, roles, databases, extensions and slots, and
// the handling of drift.
package settings
