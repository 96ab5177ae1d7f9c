// Package leader is the control loop of the Raft leader, the only place where a cluster's decisions are made. The
// decisions are pure functions, which package round calls in a fixed order. This package schedules the rounds, and
// commits their results.
//
// The daemon calls Leader.Run while its node is the Raft leader, and Leader.Report for each report of an agent. After
// each significant report, each change of the cluster state and each interval, Run runs a round. The round handles a
// failure of the primary, and then plans. Run commits the steps that are ready, and pushes the new assignments to their
// nodes.
//
// A new leader inherits no local state: it needs only the replicated cluster state and the agents' reports.
package leader
