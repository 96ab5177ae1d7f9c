// Package pgconf computes the PostgreSQL configuration of each node. SettingsFor and HBAFor derive an assignment's
// settings and pg_hba.conf lines from the spec. FilesFor renders the configuration files from an assignment and
// host-specific values. FindDrift compares them with the files on disk.
//
// The package neither reads nor writes files; pg/instance does.
package pgconf
