package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile/state"
)

// interruption is a time in which this node is a member of its cluster and its ramd has no membership: after a restart of ramd,
// or while Raft is opened again with other timeouts.
type interruption struct {
	began time.Time
	// record is the one that this node had before; nil after a restart.
	record *state.Record
}

// endMembership takes requests away from a membership that has ended with err.
func (d *Daemon) endMembership(m *membership, err error) {
	var goesOn *interruption
	if !errors.Is(err, errRemoved) {
		goesOn = &interruption{began: time.Now(), record: m.store.Record()}
	}
	d.interrupted.Store(goesOn)
	d.membership.Store(nil)
	close(m.ended)
}

// record returns what this node knows of the cluster, also while its Raft is opened again. It is never nil.
func (d *Daemon) record() *state.Record {
	if m := d.membership.Load(); m != nil {
		return m.store.Record()
	}
	if i := d.interrupted.Load(); i != nil && i.record != nil {
		return i.record
	}
	return &state.Record{}
}

// interruptionTimeout is how long after the beginning of an interruption a request waits for its end. Load balancers wait a little longer
// for the answer to a health check: see ramctrl example haproxy.
const interruptionTimeout = 2 * time.Second

// awaitMembership waits until an interruption has ended and the membership is ready.
func (d *Daemon) awaitMembership(ctx context.Context, ready func(*membership) bool) {
	for {
		i := d.interrupted.Load()
		if i == nil || time.Since(i.began) >= interruptionTimeout {
			return
		}
		if m := d.membership.Load(); m != nil && ready(m) || !clock.Sleep(ctx, 10*time.Millisecond) {
			return
		}
	}
}

// knowsPostgres reports whether this ramd has seen its PostgreSQL, and heard how far a standby is behind. Load balancers would
// otherwise take a healthy server out of service.
func (m *membership) knowsPostgres() bool {
	if m.host == nil {
		return true
	}
	server := m.agent.CurrentReport().Server
	if server.State != pg.ServerRunning || !server.Recovery {
		return server.State != ""
	}
	_, known := m.host.PrimaryWAL.ReplayLag(server.ReplayLSN)
	return known
}
