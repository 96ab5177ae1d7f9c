// Package round defines what the Raft leader decides, and in which order. A round is one pass through the list of
// phases in round.go. Each phase calls a decision function of another package, such as failover.Decide or planner.Diff,
// and hands the result to a Driver.
//
// A Driver supplies the scheduling and the I/O. There are two: the loop in package leader, and the stepwise simulation
// in package sim. Both therefore run the same phases in the same order.
//
// The package also has the rules by which the leader responds to the report of an agent: SenderOf, PauseFor and
// NeedsQuorum.
package round
