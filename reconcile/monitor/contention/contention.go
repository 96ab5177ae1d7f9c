// Package contention derives the conditions in which a server works, but its clients or its replay wait for other
// sessions. Each names the responsible session, or a statement without its literals. No decision reads them.
package contention

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// The codes of the conditions.
const (
	LockQueue            state.ConditionCode = "lock_queue"
	ConnectionsExhausted state.ConditionCode = "connections_exhausted"
	Overloaded           state.ConditionCode = "overloaded"
	ReplayBlocked        state.ConditionCode = "replay_blocked"
	PoolerClientsWaiting state.ConditionCode = "pooler_clients_waiting"
)

const (
	// minDuration is how long a wait must last to be a condition.
	minDuration = 10 * time.Second
	// longQueue is the number of waiting sessions from which a lock queue is an error. A few may wait by design, as
	// CREATE INDEX CONCURRENTLY does.
	longQueue = 5
	// smallPool is the number of waiting sessions from which a lock queue is an error once it has lasted for
	// stuckDuration. The connection pool of an application may never reach longQueue.
	smallPool     = 2
	stuckDuration = time.Minute
	// exhaustionGap is how long a server that is nearly full still counts as exhausted.
	exhaustionGap = 30 * time.Second
)

// Sample is one observation of a running server.
type Sample struct {
	Node     string
	Server   pg.Server
	Activity pg.Activity
	// Commits is pg.Load.Commits, and CPUs the number of processors for the server.
	Commits int64
	CPUs    int
	// At is a reading of the node's monotonic clock.
	At time.Time
}

// History records when the current waits of one server were first observed. The zero value has none. It is immutable.
type History struct {
	blockingSince map[transaction]time.Time
	// firstExhausted and lastExhausted are the times of the first and the latest sample without a free connection.
	firstExhausted, lastExhausted time.Time
}

// transaction identifies a transaction by its process and its start, in microseconds since the epoch.
type transaction struct {
	pid     int
	started int64
}

// Next returns the history that includes a new sample, and the conditions of the server at that time.
func (h History) Next(s Sample) (History, []state.Condition) {
	next := History{blockingSince: map[transaction]time.Time{}}
	var conditions []state.Condition

	// The time is that of the blocker, because waiters with a timeout come and go.
	var lasting []queue
	for _, q := range queuesOf(s.Activity) {
		id := transaction{q.head.PID, q.head.TransactionStarted.UnixMicro()}
		next.blockingSince[id] = cmp.Or(h.blockingSince[id], s.At)
		q.duration = s.At.Sub(next.blockingSince[id])
		if q.duration >= minDuration {
			lasting = append(lasting, q)
		}
	}
	if len(lasting) > 0 {
		conditions = append(conditions, s.lockCondition(worstOf(lasting)))
	}

	clients := s.Activity.Clients()
	limit := s.Activity.ConnectionLimit()
	switch {
	case len(clients) == 0:
	case len(clients) >= limit:
		next.firstExhausted = cmp.Or(h.firstExhausted, s.At)
		next.lastExhausted = s.At
	case len(clients) >= limit*9/10 && s.At.Sub(h.lastExhausted) < exhaustionGap:
		// Clients that reconnect leave a few connections free in some samples.
		next.firstExhausted = h.firstExhausted
		next.lastExhausted = h.lastExhausted
	}
	if next.lastExhausted.Sub(next.firstExhausted) >= minDuration {
		conditions = append(conditions, s.connectionsCondition(clients))
	}

	if s.Server.ReplayWait == pg.ReplayWaitQuery && s.Server.ReplayWaitFor >= minDuration {
		conditions = append(conditions, s.replayCondition())
	}
	return next, conditions
}

// queue is the set of sessions that wait for one process, directly or through others.
type queue struct {
	head    pg.Backend
	waiters int
	// unintended omits the waiters for advisory locks, with which applications elect a leader.
	unintended int
	// duration is how long the head has been observed to block others.
	duration time.Duration
}

func (q queue) isError() bool {
	stuck := q.unintended >= smallPool && q.duration >= stuckDuration
	return stuck || q.unintended >= longQueue
}

// worstOf returns the longest of the queues that are errors, or of all queues if none is. queues must not be empty.
func worstOf(queues []queue) queue {
	if slices.ContainsFunc(queues, queue.isError) {
		queues = slices.DeleteFunc(slices.Clone(queues), func(q queue) bool { return !q.isError() })
	}
	return slices.MaxFunc(queues, func(a, b queue) int { return a.unintended - b.unintended })
}

// queuesOf groups the blocked client sessions by the process at the head of their chain of locks. A session that is not
// blocked is its own head, and is omitted.
func queuesOf(a pg.Activity) []queue {
	var queues []queue
	blockers := a.Blockers()
	for _, waiter := range a.Clients() {
		head := pg.RootBlocker(blockers, waiter)
		// A commit that waits for standbys is not the cause, and has its own condition.
		if head.PID == waiter.PID || head.WaitsForStandby() {
			continue
		}
		i := slices.IndexFunc(queues, func(q queue) bool { return q.head.PID == head.PID })
		if i < 0 {
			i = len(queues)
			queues = append(queues, queue{head: head})
		}
		queues[i].waiters++
		if waiter.WaitEvent != "advisory" {
			queues[i].unintended++
		}
	}
	return queues
}

// lockCondition describes a queue. The number of waiters is a lower bound if the blockers of some sessions are unknown.
func (s Sample) lockCondition(q queue) state.Condition {
	waiters := state.Count(q.waiters, "session")
	hasUnknownBlocker := func(b pg.Backend) bool { return b.WaitsForLock() && len(b.BlockedBy) == 0 }
	if slices.ContainsFunc(s.Activity.Backends, hasUnknownBlocker) {
		waiters = "at least " + waiters
	}
	c := state.Condition{
		Code:     LockQueue,
		Severity: state.Failure,
		Message:  fmt.Sprintf("%s blocks %s", s.describe(q.head), waiters),
		Remedy:   s.remedy(q.head),
	}
	if !q.isError() {
		c.Severity = state.Info
		c.Subject = "short" // a permanent waiter would otherwise keep the alert of an earlier queue open
	}
	return c
}

// connectionsCondition names the user and address with the most connections. clients must not be empty.
func (s Sample) connectionsCondition(clients []pg.Backend) state.Condition {
	type origin struct{ user, address string }
	counts := map[origin]int{}
	for _, b := range clients {
		counts[origin{b.User, b.Client}]++
	}
	countOf := func(b pg.Backend) int { return counts[origin{b.User, b.Client}] }
	// Of equal elements, MaxFunc returns the first, which has the oldest transaction.
	top := slices.MaxFunc(clients, func(a, b pg.Backend) int { return countOf(a) - countOf(b) })
	return state.Condition{
		Code:     ConnectionsExhausted,
		Severity: state.Failure,
		Message: fmt.Sprintf("all connections are in use (max_connections is %d, with %d reserved); user %s has %d from %s, "+
			"such as %s", s.Activity.MaxConnections, s.Activity.ReservedConnections, top.User, countOf(top),
			cmp.Or(top.Client, "the local socket"), s.describe(top)),
		Remedy: fmt.Sprintf("see ramctrl sessions --all --node %s, and terminate sessions or reduce that client's pool", s.Node),
	}
}

// replayCondition describes a standby whose replay waits for a query. It names the session that holds the lock for
// which the startup process waits or, failing that, the client with the oldest snapshot.
func (s Sample) replayCondition() state.Condition {
	c := state.Condition{
		Code:     ReplayBlocked,
		Severity: state.Warning,
		Message:  "a query has blocked WAL replay for " + seconds(s.Server.ReplayWaitFor),
		Remedy:   "see ramctrl sessions --node " + s.Node,
	}
	blockers := s.Activity.Blockers()
	for _, b := range s.Activity.Backends {
		if blocker, blocked := blockers[b.PID]; blocked && b.Type == pg.BackendStartup {
			c.Message += ", in " + s.describe(blocker)
			c.Remedy = s.remedy(blocker)
			return c
		}
	}
	// PostgreSQL does not show whose snapshot or buffer pin conflicts with replay.
	suspects := slices.DeleteFunc(s.Activity.Clients(), func(b pg.Backend) bool {
		return b.SnapshotAge == nil || b.OfRamd()
	})
	if len(suspects) > 0 {
		oldest := slices.MaxFunc(suspects, func(a, b pg.Backend) int { return cmp.Compare(*a.SnapshotAge, *b.SnapshotAge) })
		c.Message += "; the oldest snapshot is that of " + s.describe(oldest)
		c.Remedy = s.remedy(oldest)
	}
	return c
}

// describe names a process. It omits application_name, with which any client could put text into notifications.
func (s Sample) describe(b pg.Backend) string {
	switch b.Type {
	case pg.BackendPrepared:
		return "a prepared transaction"
	case pg.BackendStartup:
		return "a lock that is replicated from the primary"
	case pg.BackendClient:
		activity := b.State
		if !b.StateChanged.IsZero() { // it is zero without track_activities
			activity += " for " + seconds(s.Activity.At.Sub(b.StateChanged))
		}
		return fmt.Sprintf("session %d (user %s, database %s, %s)", b.PID, b.User, b.Database, activity)
	}
	return fmt.Sprintf("%s %d", b.Type, b.PID)
}

// remedy returns how to make a process release its locks and snapshots.
func (s Sample) remedy(b pg.Backend) string {
	switch b.Type {
	case pg.BackendPrepared:
		return "find it in pg_prepared_xacts, and run COMMIT PREPARED or ROLLBACK PREPARED"
	case pg.BackendClient:
		// The command comes first, so that a narrow terminal does not split it.
		return fmt.Sprintf("end it with ramctrl sessions terminate %s %d; ramctrl sessions shows its statement", s.Node, b.PID)
	case pg.BackendStartup:
		return "see ramctrl sessions, and end the transaction on the primary"
	}
	// An autovacuum worker that does not yield prevents a wraparound, and would start again.
	return "see ramctrl sessions, and cancel the first statement that waits for it"
}

func seconds(d time.Duration) string { return spec.Duration(max(d, 0).Truncate(time.Second)).String() }
