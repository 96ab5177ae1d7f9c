// Package sim is a deterministic simulation of a cluster, in which everything can go wrong that the
// decisions rely on. Do all changes of a spec converge, and does a failover lose nothing, whatever
// happens on the way?
//
// A World has hosts with data directories and PostgreSQL servers, the network between them, a Raft
// group, and clients that write. WAL is a list of writes, so that a lost write can be seen. Messages are
// lost, late, duplicated and out of order. Processes and hosts stop and continue, and their clocks run at
// different rates. Hosts lose what they had not flushed. Nodes half work: replay lags, WAL and data pages are damaged,
// I/O and probes fail, backends die and servers start slowly. Operators change the spec and ask for failovers,
// and somebody edits configuration files.
//
// The decisions are the real ones: failover.Decide, Diff, UpdateRun, Transition, NextAction, FilesFor and
// FindDrift. Two drivers call them:
//
//   - Run and Recover let all parts act in random order (agent.go and leader.go), which is fast and which a
//     seed determines. Rounds and Converge let them act one after the other, without faults.
//   - The tests also run the real loops of packages agent and leader, in virtual time; see loops_test.go.
//
// After every event the rules of reconcile's DESIGN.md are checked; see check.go and invariant.go. A
// Mutation bends one rule on purpose, to show that the checks find it.
//
// A World is for one goroutine.
package sim
