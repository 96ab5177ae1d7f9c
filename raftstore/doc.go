// Package raftstore replicates the cluster state between ramd processes, using hashicorp/raft and a bbolt log. Commands
// are opaque to the package; a Machine, Raft's state machine, interprets them. The caller decides which nodes may
// become members.
//
// A Store owns one directory, one listener and a few goroutines, which Open acquires and Close releases. All methods of
// Store are safe for concurrent use.
//
// The Raft algorithm is described in https://raft.github.io/raft.pdf.
package raftstore
