package render

import (
	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
)

// maxLockSessions limits the result of LockQueues, apart from the heads of the queues.
const maxLockSessions = 50

// LockQueues returns the processes of a node that block others, each followed by its waiters as in Sessions, and the number
// of waiters that it omits. The statements are unchanged.
func LockQueues(node string, a pg.Activity) (sessions []api.LockSession, omitted int) {
	t := sessionTree{activity: a}
	var add func(b pg.Backend, depth int)
	add = func(b pg.Backend, depth int) {
		sessions = append(sessions, api.LockSession{
			Node: node, PID: b.PID, Depth: depth, Blocks: t.blocked(b), Summary: t.summary(b),
			User: b.User, Database: b.Database, Application: b.Application, Client: b.Client, Statement: b.Statement,
			Cancel: leaveQueue(node, a, b),
		})
		for i, waiter := range t.blockersFirst(t.waiters[b.PID]) {
			if i >= shownWaiters || len(sessions) >= maxLockSessions {
				omitted += 1 + t.blocked(waiter)
				continue
			}
			add(waiter, depth+1)
		}
	}
	for _, b := range t.arrange() {
		if len(t.waiters[b.PID]) > 0 {
			add(b, 0)
		}
	}
	return sessions, omitted
}

// leaveQueue returns the action that takes a process out of a lock queue, or nil if the server would reject any.
func leaveQueue(node string, a pg.Activity, b pg.Backend) *api.SessionAction {
	isSession := b.Type == pg.BackendClient || b.Type == pg.BackendAutovacuum
	if !isSession || b.WaitsForStandby() {
		return nil
	}
	if b.State == "active" {
		return new(Cancellation(node, a, b))
	}
	action := Termination(node, a, b)
	action.Note = "The session runs no statement, so only a termination releases its locks."
	// A session that has continued meanwhile may have committed, and begun other work.
	action.Body.StateChanged = b.StateChanged
	return &action
}

// Termination returns the action that terminates a session.
func Termination(node string, _ pg.Activity, b pg.Backend) api.SessionAction {
	return api.SessionAction{
		Label: api.LabelTerminate, Prompt: "Terminate this session, and roll back its transaction?",
		Path: api.SignalPath(node, b.PID, true), Body: api.SignalRequest{Started: b.Started},
	}
}

// Cancellation returns the mildest safe action that stops the current statement of a session, and no later one. The
// server checks it again.
func Cancellation(node string, a pg.Activity, b pg.Backend) api.SessionAction {
	action := api.SessionAction{
		Label: api.LabelCancel, Prompt: "Cancel this statement?",
		Path: api.SignalPath(node, b.PID, false), Body: api.SignalRequest{Started: b.Started},
	}
	runsForClient := b.Type == pg.BackendClient && b.State == "active"
	if a.Synchronous && runsForClient {
		action = Termination(node, a, b)
		action.Note = "With synchronous replication, only a termination stops a statement safely:\n" +
			"a canceled commit would be acknowledged without a standby."
	}
	action.Body.StateChanged = b.StateChanged
	return action
}
