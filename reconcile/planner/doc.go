// Package planner compares the desired state of a cluster with its observed state and returns the
// steps that reconcile them.
//
// The inputs are the spec, the cluster state that Raft replicates (state.Record) and the agents' latest reports
// (state.Observed). Diff returns a Plan. ramctrl plan prints the plan, and the Raft leader executes it: the leader
// begins the ReadySteps, and plans again when something has changed. When the plan is empty, the cluster has converged
// to the spec.
//
// The package consists of pure functions, as do state, pgconf, nodeplan, backups, failover and status. There is no
// clock, network or randomness: time and identifiers are arguments. The same input therefore always gives the same
// plan, and package sim can test millions of failures. Packages leader and agent are the loops that call these
// functions.
//
// An assignment is the desired state of one node, such as its role, upstream and settings. The leader sends the
// assignment to the node's agent. Its serial increases with each change. The current assignment is the one that the
// node has. The target assignment is the one that the node will have when the plan is complete. The next assignment is
// the part of the target that the node may have now.
//
// A sync set is a value of synchronous_standby_names: commits wait for K of its members. A run is the log of one
// execution of a plan, for operators to follow; no plan is derived from a run.
//
// ARCHITECTURE.md has the safety rules (S1 to S10) that comments cite. DESIGN.md has the rationale.
package planner
