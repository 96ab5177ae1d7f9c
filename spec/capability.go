package spec

import "slices"

// HasData reports whether the node has a data directory and runs PostgreSQL.
func (n Node) HasData() bool { return !n.Witness }

// StoresWAL reports whether the node receives WAL, and so needs a replication slot and access to the primary.
func (n Node) StoresWAL() bool { return n.HasData() || n.WAL }

// IsWALWitness reports whether the node stores WAL without having data.
func (n Node) IsWALWitness() bool { return n.Witness && n.WAL }

// Promotable reports whether the node can become the primary while its site is active; see Topology.MayPromote.
func (n Node) Promotable() bool { return n.HasData() && n.Priority > 0 }

// Votes reports whether the node is one of the Voters.
func (t Topology) Votes(n Node) bool { return slices.Contains(t.Voters(), n.Name) }
