// Package nodeplan decides the next action of a node's agent. The inputs are the node's assignment and the state of the
// host: data directory, server and configuration files. NextAction returns one action, such as clone, start or promote.
// The agent executes it, observes the host and calls NextAction again, until no action is left.
//
// The host records the serial of the assignment that its files have (WrittenSerial), that the server has loaded
// (LoadedSerial) and was started with (StartedSerial), and that is fully applied (AppliedSerial). A data directory with
// a lower generation than assigned is replaced.
//
// In a failover, a standby is detached: it has no upstream. It is isolated if it has no other source of WAL either, and
// then promises to accept no more from the old primary. A draining primary shuts down cleanly for a switchover. A
// closed primary admits no applications until it has prepared its logical slots.
//
// The package also has the rules by which an agent accepts assignments, runs actions and reports their results.
//
// The old and the new system are the cluster before and after pg_upgrade, each with its own system identifier.
// HostState.Upgrade.Progress is how far this host has got; it is empty before the upgrade has changed anything, and
// after its files have been removed.
package nodeplan
