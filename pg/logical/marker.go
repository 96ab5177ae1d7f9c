package logical

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
)

// emptyWrite is a function call that writes to the WAL and leaves nothing behind. The commit of its transaction is flushed
// and replicated like that of any write. It needs no table, unlike DDL it fires no event trigger, and unlike a logical
// message it reaches no other consumer.
const emptyWrite = "lo_unlink(lo_create(0))"

// writeMarker commits a marker on a side. It returns a position that lies after the end of every earlier commit, and
// before the end of its own, so the side's WAL senders reach it without any further write.
func (d *database) writeMarker(ctx context.Context) (position pg.LSN, err error) {
	err = d.get(ctx, "SELECT pg_current_wal_insert_lsn()::text FROM "+emptyWrite, &position)
	return position, err
}

// subscriber is the history of the subscription on one side.
type subscriber struct {
	// pid is that of the latest worker, which was first seen at seenFirst. The worker of a subscription that fails lives
	// only for a moment, unlike that of one which lags.
	pid                    int
	seenFirst, seenWorking time.Time
	// awaited are the markers of Link.measure that have not arrived, oldest first.
	awaited []marker
}

type marker struct {
	position pg.LSN
	written  time.Time
}

// workerFailureLimit is how long a subscription may lack a lasting worker. PostgreSQL restarts one every 5 s by default.
const workerFailureLimit = 15 * time.Second

var errWorkerFails = errors.New("the apply worker keeps failing")

// observe returns errWorkerFails if no worker has lasted for a while. pid is zero if there is none now.
func (s *subscriber) observe(side Side, pid int) error {
	now := time.Now()
	if pid != s.pid {
		s.pid = pid
		s.seenFirst = now
	}
	if pid != 0 && now.Sub(s.seenFirst) > time.Second {
		s.seenWorking = now
	}
	if now.Sub(s.seenWorking) < workerFailureLimit {
		return nil
	}
	remedy := "see ramctrl logs"
	if side == OnOrigin {
		remedy = "see the origin's log"
	}
	return markedError{fmt.Errorf("the apply worker on the %s keeps failing: %s", side, remedy), errWorkerFails}
}

// hasArrived reports whether to has applied all commits of from that precede a marker. It also returns the position that
// to has received, which is zero without a worker. It returns errWorkerFails if no more can be expected.
//
// The worker publishes the position of each message before it applies that. It applies whole transactions in the order of
// their commits, so a message at or after the marker belongs to a later transaction, or is a keepalive. Either shows that
// the earlier ones are committed. See LogicalRepApplyLoop in PostgreSQL's worker.c.
func (l *Link) hasArrived(ctx context.Context, from, to *database, awaited pg.LSN) (arrived bool, received pg.LSN, err error) {
	m := l.migration
	var pid int
	err = to.get(ctx, `SELECT coalesce(max(pid), 0), coalesce(max(received_lsn), '0/0')::text FROM pg_stat_subscription
		WHERE subname = `+literal(m.name()), &pid, &received)
	if err != nil {
		return false, 0, err
	}
	if received < awaited {
		return false, received, l.subscribers[to.side].observe(to.side, pid)
	}
	// The position proves nothing if it is of another server, such as the predecessor of from.
	slot := m.workingSlot()
	if from.side == OnCluster {
		slot = m.reverseSlot()
	}
	err = from.get(ctx, fmt.Sprintf(`SELECT pg_current_wal_insert_lsn() >= '%s'
		AND EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = %s AND active)`, received, literal(slot)), &arrived)
	if err != nil || !arrived {
		return false, 0, err
	}
	l.subscribers[to.side].seenWorking = time.Now()
	return true, received, nil
}

// markerWait is how long Maintain waits for a marker, so that a subscriber which keeps up has no lag.
const markerWait = 500 * time.Millisecond

// measure writes a marker, and returns the age of the oldest one of this Link that has not arrived, or zero.
func (l *Link) measure(ctx context.Context, from, to *database) (time.Duration, error) {
	position, err := from.writeMarker(ctx)
	if err != nil {
		return 0, err
	}
	s := l.subscribers[to.side]
	s.awaited = append(s.awaited, marker{position, time.Now()})
	deadline := time.Now().Add(markerWait)
	err = await(ctx, "a marker", func() (bool, error) {
		arrived, received, err := l.hasArrived(ctx, from, to, position)
		s.awaited = slices.DeleteFunc(s.awaited, func(m marker) bool { return m.position <= received })
		return arrived || time.Now().After(deadline), err
	})
	if len(s.awaited) == 0 {
		return 0, err
	}
	return time.Since(s.awaited[0].written), err
}

// drain returns when to has applied every commit that from had before the call.
func (l *Link) drain(ctx context.Context, from, to *database) error {
	position, err := from.writeMarker(ctx)
	if err != nil {
		return err
	}
	// Nothing may have observed the worker since the last drain.
	l.subscribers[to.side].seenWorking = time.Now()
	return await(ctx, "the "+string(to.side)+" to catch up", func() (bool, error) {
		arrived, _, err := l.hasArrived(ctx, from, to, position)
		return arrived, err
	})
}
