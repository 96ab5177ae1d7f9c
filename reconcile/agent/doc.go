// Package agent runs on every host. It makes the local PostgreSQL match the node's assignment from the Raft leader.
//
// An Agent has five loops. The sync loop observes the host, calls nodeplan.NextAction and has the Host execute the
// action, until none is left. The report loop sends observations to the leader, whose response contains the node's
// assignment and backup job. The lease loop is the heartbeat of a primary: it requests lease renewals from the voters.
// The probe loop checks that a primary still accepts new sessions and can write. The WAL loop runs the part of an
// assignment in which ramd itself receives or relays WAL. A witness has no PostgreSQL, and runs only the report loop
// and the WAL loop.
//
// The daemon creates the Agent and implements Host, LeaderClient, Voters and JobRunner. It calls Assign when the leader
// pushes a new assignment, and ReportNow when there is a new leader.
package agent
