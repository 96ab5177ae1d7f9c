// Package dryrun predicts the outcome of a switchover, failover or takeover that an operator requests, and rejects the
// requests that could not complete. It has no rule for the choice of a primary: see failover.Expect.
package dryrun
