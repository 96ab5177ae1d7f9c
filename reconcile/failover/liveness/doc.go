// Package liveness determines whether the primary works. It has the heartbeats that renew the primary's lease, the
// watermark of its progress, and the evidence of its failure. Package failover acts on the result.
//
// The watermark records in the cluster state how far the primary has flushed its WAL, and how far enough standbys have
// confirmed it. It has a term only if that primary has accepted writes. It reveals a host whose disks have returned to
// an earlier state.
package liveness
