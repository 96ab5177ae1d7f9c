// Package config groups the packages that derive what a server must contain from the spec: pgconf computes its
// configuration files, and objects the SQL for roles, databases and logical slots.
package config
