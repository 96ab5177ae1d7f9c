package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
)

// interruption is a period in which this node belongs to its cluster but ramd has no open membership: after a restart
// of ramd, or while Raft is reopened with new timeouts.
type interruption struct {
	began time.Time
	// record is the cluster state before the interruption; nil after a restart.
	record *state.Record
}

// endMembership stops routing requests to a membership that has ended with err.
func (d *Daemon) endMembership(m *membership, err error) {
	var gap *interruption
	if !errors.Is(err, errRemoved) {
		gap = &interruption{began: time.Now(), record: m.store.Record()}
	}
	d.interrupted.Store(gap)
	d.membership.Store(nil)
	close(m.ended)
}

// record returns this node's latest cluster state, even while Raft is being reopened. It is never nil.
func (d *Daemon) record() *state.Record {
	if m := d.membership.Load(); m != nil {
		return m.store.Record()
	}
	if i := d.interrupted.Load(); i != nil && i.record != nil {
		return i.record
	}
	return &state.Record{}
}

// interruptionTimeout is how long requests are held, measured from the start of an interruption. It is slightly shorter
// than the health check timeout of load balancers; see ramctrl tools example haproxy.
const interruptionTimeout = 2 * time.Second

// recordTimeout replaces interruptionTimeout where only the cluster state can admit a client, by its address or its
// token. It is finite so that a ramd that cannot open its Raft log still responds, under the rules of its startup file.
const recordTimeout = 30 * time.Second

// awaitRecord waits until a restarted ramd has read the cluster state from its Raft log.
func (d *Daemon) awaitRecord(ctx context.Context) {
	if d.record().Spec == nil {
		d.awaitMembership(ctx, recordTimeout, func(*membership) bool { return true })
	}
}

// awaitMembership waits until an interruption has ended and the membership is ready, or has lasted for timeout.
func (d *Daemon) awaitMembership(ctx context.Context, timeout time.Duration, ready func(*membership) bool) {
	clock.Poll(ctx, 10*time.Millisecond, func() bool {
		interruption := d.interrupted.Load()
		if interruption == nil || time.Since(interruption.began) >= timeout {
			return true
		}
		m := d.membership.Load()
		return m != nil && ready(m)
	})
}
