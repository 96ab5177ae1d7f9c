package state

import (
	"fmt"
	"time"
)

// Timeouts are the values of the failover block in one revision of the spec. The zero Timeouts are unknown.
type Timeouts struct {
	// Revision is zero for the spec with which a ramd was started.
	Revision uint64 `json:"revision"`
	// Detect is how long a primary may send no heartbeat before a failover is considered.
	Detect time.Duration `json:"detect_ns"`
	// Lease is how long a primary may run after its lease was last renewed.
	Lease time.Duration `json:"lease_ns"`
}

// Timeouts returns the timeouts of the current revision, or the zero Timeouts if there is no spec.
func (r *Record) Timeouts() Timeouts {
	if r.Spec == nil {
		return Timeouts{}
	}
	return Timeouts{Revision: r.Revision, Detect: r.Spec.Failover.Detect.Std(), Lease: r.Spec.Failover.Lease.Std()}
}

// LongestLease returns the longest lease that the primary may hold or still request (S3).
func (r *Record) LongestLease() time.Duration { return max(r.EarlierLease, r.Timeouts().Lease) }

// LeaseReport identifies the duration of the leases that an agent requests.
type LeaseReport struct {
	// Revision is the revision whose failover.lease the agent uses. The agent never returns to an earlier revision.
	Revision uint64 `json:"revision"`
	// UnchangedFor is how long the agent's process has used no other duration.
	UnchangedFor time.Duration `json:"unchanged_for_ns"`
}

// ConfirmLease records that the primary of Term holds no lease that is longer than the failover.lease of Revision. The
// command is rejected unless both the term and the revision are current.
type ConfirmLease struct {
	Term     uint64 `json:"term"`
	Revision uint64 `json:"revision"`
}

// confirmLease implements ConfirmLease. From then on, a failover waits only for the lease of the current revision.
func (r *Record) confirmLease(cmd ConfirmLease) error {
	if cmd.Term != r.Term || cmd.Revision != r.Revision {
		return fmt.Errorf("%w: the lease was confirmed for term %d and revision %d", ErrStale, cmd.Term, cmd.Revision)
	}
	r.EarlierLease = 0
	return nil
}

// acceptLease updates EarlierLease before a spec with the given lease replaces the current one.
func (r *Record) acceptLease(next time.Duration) {
	r.EarlierLease = r.LongestLease()
	if r.EarlierLease <= next {
		r.EarlierLease = 0 // no lease that the primary may hold is longer than the new one
	}
}
