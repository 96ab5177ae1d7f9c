// Package datadir manages the data directory of one PostgreSQL server: its configuration files, its ownership marker,
// and its crash-safe replacement with a newly built directory. Start reading at Dir.
//
// The marker (Marker) is the file in a data directory that names the node to which the directory belongs. A directory
// with a marker is managed by ram. The generation in the marker is the directory's version number, which the cluster
// raises to have the directory replaced. A swap replaces the data directory with two renames.
package datadir
