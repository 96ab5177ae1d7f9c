// Package guard implements PostgreSQL's parent process. The guard is a small process that starts the postmaster, keeps
// running when ramd is restarted or killed (like containerd-shim), kills all server processes when the postmaster
// exits, and enforces the lease.
//
// ramd starts a guard with Spawn, or connects to a running one with Connect, and controls it over a Unix socket. Main
// is the entry point of the guard itself.
//
// The guard also fences a primary that is partitioned from the rest of the cluster:
//
//  1. The agent on the primary's host requests confirmation of its lease from a majority or the Raft leader.
//  2. After each confirmation it calls instance.Process.Renew, which calls Client.Renew.
//  3. The guard receives the renewal and moves the expiry of the lease (guard.renew).
//  4. If the lease expires before the next renewal, guard.fence kills the whole server. If every commit waits for
//     standbys, the server first gets a grace period, and then a fast shutdown (Policy).
//
// A partitioned host gets no confirmation, so its primary is fenced within that time, even if ramd has
// stopped or was killed. While the voters are silent or ramd is stopped, ramd delegates the renewals to the guard, which
// makes them for as long as the synchronous standbys confirm its writes (Client.Delegate).
//
// The package works only on Linux: it needs parent-death signals, child subreapers and /proc. See DESIGN.md.
//
// A standby has no lease.
package guard
