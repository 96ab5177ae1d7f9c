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
// ARCHITECTURE.md has the safety rules (S1 to S11) that comments cite. DESIGN.md has the rationale.
//
// # Further terms
//
//   - An assignment with an empty Role belongs to a node that has no server yet. The leader requests a clone by
//     assigning a higher generation than the node reports. Data below Record.MinGeneration predates the last restore.
//     Record.SystemID is zero until the first primary has been initialized or adopted.
//   - A step with a change begins when the leader commits that change. A step without one only shows the work of an
//     agent, or a wait. An elective step waits for a maintenance window, and is then deferred.
//   - A restart takes two changes: the configure step assigns the settings, and requestRestart then raises
//     Assignment.Restart.
//   - A preview is the plan for a spec that has not been accepted yet. A host check tests such a spec on a node; the
//     leader's periodic plans have no host checks.
//   - A copied data directory (Data.Copied) is a copy of the cluster's data that this node's ramd did not create.
//     The agent replaces it only if the assignment has Data.Replaces or a backup to restore, whatever the generation.
//   - Sync.Current is the sync set that is known to be in effect, and Sync.Target the newest assigned one; the state is
//     settled when no other set applies.
//   - A site is passive if it does not have the primary. Its nodes receive their WAL from one standby, the relay.
//   - An implied operation is started by the spec instead of a request, and has the ID zero until it is recorded. The
//     locks of a phase that exclude state.ToPlan suspend ordinary planning.
//   - A major upgrade affects ordinary planning in three ways: plans are made for the running version
//     (state.Record.RunningSpec), assignments include the upgrade stage, and nodes with data of the other version are
//     skipped.
//   - The primary's agent compares and changes the declared SQL objects (package objects). The planner only shows that
//     work as steps, and tracks it until the primary reports completion.
package planner
