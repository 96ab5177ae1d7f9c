// Package sim is a deterministic cluster simulation with fault injection. It checks that every spec change converges
// and that failovers lose no guaranteed write, whatever fails along the way.
//
// A World consists of hosts with data directories and PostgreSQL servers, a network, a Raft group, and writing clients.
// WAL is modeled as a list of writes, so that lost writes are detectable. Messages are lost, delayed, duplicated and
// reordered. Processes and hosts are suspended and resumed, and clocks run at different rates. A host crash loses
// unflushed data. Nodes also fail partially: replay lags, WAL and data pages are damaged, I/O and probes fail, backends
// crash and servers start slowly. Operators change the spec, request failovers and edit configuration files.
//
// The simulation calls the production decision functions: round.Run, Transition, NextAction, FilesFor and
// FindDrift. There are two drivers. The first simulates the agents and the leader (agent.go, leader.go and round.go)
// and is fast: Run and Recover schedule all components in a random order determined by a seed, while Rounds and
// Converge schedule them sequentially, without faults. The second, in loops_test.go, runs the real loops of packages
// agent and leader in virtual time. It saves the schedule of a failed test, which can then be replayed step by step.
//
// Recover requires convergence once all faults are repaired. Outlast requires commits while most of them last.
//
// The safety rules in reconcile's DESIGN.md are checked after every event; see check.go and invariant.go. The writes
// that must survive follow from the spec and from the operator's consent; see contract.go. A Mutation deliberately breaks
// one rule, to show that Search and the checks detect it.
//
// A World is not safe for concurrent use.
package sim
