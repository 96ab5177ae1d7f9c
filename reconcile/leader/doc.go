// Package leader is the control loop of the Raft leader, the only place where a cluster's decisions are made. The
// decisions are pure functions of the packages planner and failover, among others; this package calls them and
// commits their results.
//
// The daemon calls Leader.Run while its node is the Raft leader, and Leader.Report for each report of an agent. After
// each significant report, each change of the cluster state and each interval, Run calls failover.Decide to handle a
// failure of the primary, and planner.Diff to plan. It then commits the steps that are ready and pushes the new
// assignments to their nodes.
//
// A new leader inherits no local state: it needs only the replicated cluster state and the agents' reports.
package leader
