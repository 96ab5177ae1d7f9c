// Package guard implements PostgreSQL's parent process. The guard is a small process that starts the postmaster, keeps
// running when ramd is restarted or killed (like containerd-shim), and kills all server processes when the postmaster
// exits or its lease expires.
//
// ramd starts a guard with Spawn, or connects to a running one with Connect, and controls it over a Unix socket. Main
// is the entry point of the guard itself.
//
// The guard also fences a primary that is partitioned from the rest of the cluster:
//
//  1. The agent on the primary's host requests confirmation of its lease from a majority or the Raft leader.
//  2. After each confirmation it calls instance.Process.Renew, which calls Client.Renew.
//  3. The guard receives the renewal and moves the expiry of the lease (guard.renew).
//  4. If the lease expires before the next renewal, guard.fence kills the whole server.
//
// A partitioned host gets no confirmation, so its primary is killed when the current lease expires, even if ramd has
// stopped or was killed.
//
// The package works only on Linux: it needs parent-death signals, child subreapers and /proc. See pg/DESIGN.md.
package guard
