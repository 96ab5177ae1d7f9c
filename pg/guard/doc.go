// Package guard runs PostgreSQL's parent process. The guard is a small process that starts the
// postmaster, keeps running when ramd is restarted or killed (like containerd-shim), and kills
// all processes of the server when the postmaster has ended or its lease has run out.
//
// ramd starts a guard with Spawn, or connects to a running one with Connect, and talks to it
// over a unix socket. Main is the guard itself.
//
// The guard also stops a primary that is cut off from the rest of the cluster (fencing):
//
//  1. The agent on the primary's host asks the other ramds to confirm its lease. It needs a
//     majority of them, or the Raft leader.
//  2. After each confirmation it calls instance.Process.Renew, which calls Client.Renew.
//  3. The guard receives the renewal and sets a new end of the lease (guard.renew).
//  4. If the lease runs out before the next renewal, guard.fence kills the whole server.
//
// A host that is cut off gets no confirmation. So its primary is killed when the current lease
// runs out, even if ramd has stopped or was killed.
//
// The package works only on Linux: it needs parent-death signals, child subreapers and /proc.
// DESIGN.md explains why.
package guard
