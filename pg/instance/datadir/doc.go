// Package datadir manages the data directory of one PostgreSQL server: its configuration files, its ownership marker,
// and its crash-safe replacement with a newly built directory. Start reading at Dir.
package datadir
