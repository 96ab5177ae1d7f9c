// Package liveness determines whether the primary works. It has the heartbeats that renew the primary's lease, the
// watermark of its progress, and the evidence of its failure. Package failover acts on the result.
package liveness
