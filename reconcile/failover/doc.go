// Package failover decides which node is the PostgreSQL primary.
//
// [Decide] takes the cluster state (state.Record) and the leader's observations (state.Observed), and returns at most
// one action: the command that the leader proposes, or the reason to wait. The decisions are pure: they read no clock
// and keep no state, so a new leader continues where the previous one stopped. Whether a node may become the primary is
// decided by package promotion; this package only ranks the nodes that it admits.
//
// A failover has these steps:
//
//  1. Package liveness determines that the primary has failed.
//  2. decide.go begins a failover if a standby could be promoted, or restarts the primary.
//  3. input.go determines which standbys have disconnected from the old primary, and where their WAL ends;
//     oldprimary.go determines the state of the old primary.
//  4. choose.go chooses the new primary, by the preferences in quorum.go or async.go.
//  5. complete.go makes it the primary, and assigns the other standbys to follow it.
//
// A switchover begins with a clean shutdown of the old primary (begin.go) and continues with step 3. expect.go
// predicts the input of step 4, for step 2 and for the packages dryrun and survival.
//
// Terminology, in addition to that of package state:
//
//   - A failover is in progress while the current term has no primary. The old primary is the primary of the previous
//     term.
//   - A standby has promised, as in phase 1 of Paxos, when it has durably disconnected from the primaries of all
//     earlier terms and reported the end of its WAL. Messages describe this as "has disconnected from the old primary".
//   - The old primary is fenced when it can acknowledge no more writes: its server is confirmed dead, too few standbys
//     remain to confirm its commits, or its lease has expired and it cannot run without one.
//   - A previous primary is a node that was the primary in any earlier term and has not been rewound since. It may have
//     WAL that no other node has.
//   - The old primary is branching (state.WALBranching) while it runs as a standby on its own WAL, in order to be
//     promoted to a new timeline.
//   - A permit allows one start of a primary. A cold start lasts from a start of ramd until its server has worked. In
//     that time the host's disks may have returned to an earlier state, as after the restore of a snapshot. Nothing on
//     that host shows it, so all evidence comes from other nodes and from the cluster state (rollback.go).
//   - The sync candidates are the usual members of a sync set. A stand-in is another node that may confirm commits,
//     such as one in the primary's zone.
//   - A WAL witness has no PostgreSQL, but stores WAL and confirms commits. It promises by applying DutySeal in the new
//     term. A candidate with a Store is such a witness.
//   - A standby connects to a new primary only after it has replayed its own WAL. If commits would wait for that, its
//     ramd receives and confirms the WAL meanwhile, into a spool, from which PostgreSQL streams. A sealed spool
//     receives no more WAL, and ends once PostgreSQL has replayed it.
//   - In a transfer, the next primary fetches the WAL that other nodes or the archive have.
//   - A takeover is a failover to a site that cannot reach a majority of the voters. The site forms a new Raft group, so
//     neither a lease nor a promise fences the old primary.
//
// DESIGN.md has the safety arguments.
package failover
