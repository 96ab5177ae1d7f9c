package local

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
)

// CatchUp tracks whether this node's cluster state is at least as recent as the start of ramd. Until then the state may
// be any earlier one: after a power cut or a long absence, the node applies old Raft entries one by one. Work that
// follows from the cluster state, and not from an assignment, must wait for that to end.
//
// It is safe for concurrent use. A nil CatchUp is always done.
type CatchUp struct {
	record func() *state.Record
	target atomic.Pointer[uint64] // nil until a leader has responded
}

// NewCatchUp returns a CatchUp for the cluster state that record returns.
func NewCatchUp(record func() *state.Record) *CatchUp { return &CatchUp{record: record} }

// SetLeaderVersion records the state.Record.Version in a leader's response to a report. Only the first one counts.
func (c *CatchUp) SetLeaderVersion(version uint64) { c.target.CompareAndSwap(nil, &version) }

// Done reports whether the node has caught up. It then stays so.
func (c *CatchUp) Done() bool {
	if c == nil {
		return true
	}
	target := c.target.Load()
	return target != nil && c.record().Version >= *target
}

const catchUpPoll = 50 * time.Millisecond

// Wait blocks until the node has caught up, or ctx is done.
func (c *CatchUp) Wait(ctx context.Context) {
	clock.Poll(ctx, catchUpPoll, c.Done)
}
