// Package state defines the replicated cluster state and the observations of the nodes.
//
// The leader applies each [Command] to the cluster state ([Record]) with [Transition], and Raft replicates the
// resulting change to every ramd ([EncodeEntry], [ApplyEntry]). Agent reports ([Report]) and the leader's view of them
// ([Observed]) are never replicated.
//
// The JSON names of these types are stored on disk, in the Raft log and in snapshots, and are exchanged between
// different versions of ramd. They must not change when a Go name does; TestEncodedNamesDoNotChange checks this.
//
// Terminology:
//
//   - The cluster state is the state of the Raft state machine. See https://raft.github.io/raft.pdf.
//   - A term numbers the PostgreSQL primaries and increases with each change of primary. It is unrelated to the Raft
//     term.
//   - An assignment is the desired state of one node. Its serial is its version number.
//   - A lease permits the primary to run. The primary's agent renews it with heartbeats to the voters. When it expires,
//     the guard (the parent process of PostgreSQL) kills the server.
//   - A promise is a standby's commitment, as in phase 1 of Paxos, to accept no more WAL from the primary of any
//     earlier term. A standby is assigned to promise by detaching it, that is, by removing its upstream.
//   - A sync set is the quorum of standbys that must have received a commit before it is acknowledged: any k of its
//     members, as in synchronous_standby_names.
//   - A run is one execution of a plan, and consists of steps.
//   - The generation of a data directory increases whenever the cluster is restored or the node is re-cloned.
//
// All comparisons of a report's serials with an assignment are in freshness.go. A test keeps them out of other
// decisions.
//
// grounds.go has the grounds on which a node becomes the primary without a failover. Each of them comes with other data
// than the previous term had, so the positions in the WAL that promotion.Verify compares do not apply. As in a
// failover, Transition trusts a command only for its observations, and rejects it if it names no grounds. promotion.go
// connects the cluster state and the input of a failover with the rule in package promotion.
package state
