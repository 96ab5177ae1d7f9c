// Package spec defines the spec, an operator's declarative description of a PostgreSQL cluster, with its defaults and
// validation rules. It does no I/O. Package hclspec reads and writes specs as HCL.
//
// Decisions depend on the capabilities of a node (Node.HasData, Node.StoresWAL, Node.Promotable and Topology.Votes),
// never on the attributes witness, wal and priority from which they follow. Promotable implies HasData, which implies
// StoresWAL. The vote is independent of them.
package spec
