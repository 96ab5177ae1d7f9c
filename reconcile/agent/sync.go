package agent

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// syncLoop observes the host and executes actions until none is left. It resumes when the assignment changes, when
// PostgreSQL exits, and at every interval.
func (a *Agent) syncLoop(ctx context.Context) error {
	ticker := time.NewTicker(a.cfg.Interval)
	defer ticker.Stop()
	for {
		for a.syncOnce(ctx) {
		}
		a.reportNewStamp()
		select {
		case <-ctx.Done():
			return nil
		case <-a.syncSignal:
		case <-a.cfg.Host.Exited():
		case <-ticker.C:
		}
	}
}

// syncOnce observes the host once and executes at most one action. It reports whether the caller should call it again
// immediately. That is so after a successful action other than the promotion of a primary that admits clients, and if
// the instructions have changed meanwhile. A failure is recorded for the next report.
func (a *Agent) syncOnce(ctx context.Context) bool {
	a.mu.Lock()
	assignment, stamp := a.assignment, a.nextStamp()
	a.observingSince = time.Now()
	// lastKnown is the start of Report.UnknownFor, should this observation fail.
	if a.hostState.Server.State != pg.ServerUnknown {
		a.lastKnown = a.activeTime() // exclude the duration of any action since the last observation
	}
	a.mu.Unlock()

	host, err := a.cfg.Host.Observe(ctx, assignment)
	if ctx.Err() != nil {
		return false
	}
	defer a.firstObservationOnce.Do(func() { close(a.firstObservation) })
	if err != nil {
		host = host.Partial(err) // keep the facts that are valid without a readable data directory
	}
	mayAct := assignment.Serial > 0 && !a.isPaused(host) // the serial is zero until a live leader assigns one (S4)
	var action nodeplan.Action
	if mayAct {
		action = nodeplan.NextAction(assignment, host)
	}
	// A partial observation is no failure if it suffices to choose the next action.
	hasChosen := mayAct && action.Kind != nodeplan.ActFail
	if err != nil && !hasChosen {
		a.recordFailure(nodeplan.Action{Kind: nodeplan.ActFail}, state.CodeObservationFailed,
			cmp.Or(action.Reason, host.Failure))
		a.recordHostState(host, stamp)
		return false
	}
	a.clearObserveFailure()
	a.recordHostState(host, stamp)
	if !mayAct {
		// The server rejects ramd's queries. No action will address that now, so it is reported as a problem.
		if host.Refusal != "" {
			a.recordFailure(nodeplan.Action{Kind: nodeplan.ActFail}, state.CodeActionFailed, host.Refusal)
		}
		return false
	}
	switch {
	case action.Kind == nodeplan.ActNone:
		a.clearFailure()
		// Nothing is to be done, but a server that is starting or connecting is observed again soon.
		a.requeue(ctx, assignment, host)
		return false
	case action.Kind == nodeplan.ActFail:
		a.recordFailure(action, state.CodeActionFailed, action.Reason)
		return false
	case a.inBackoff(action): // the action has failed, and its next attempt is not due yet
		return false
	}
	more := a.execute(ctx, assignment, host, action)
	if !more {
		return false
	}
	if action.Kind == nodeplan.ActPromote && action.Admission == state.AdmissionOpen {
		// The remaining actions must not compete with the first clients. A closed primary has no clients yet.
		time.AfterFunc(promoteGrace, a.SyncNow)
		return false
	}
	return true
}

// isPaused reports whether the agent must change nothing. A server that was stopped for a restart is started first.
func (a *Agent) isPaused(host nodeplan.HostState) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if host.Server.State == pg.ServerRunning {
		a.restarting = false
	}
	return a.paused && !a.restarting
}

// reportNewStamp reports an observation with a new stamp immediately, even if the host is unchanged: the leader may be
// waiting for a current observation, for example of an old primary that had stopped before the failover began.
func (a *Agent) reportNewStamp() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.action != nil {
		return // the observation that follows the action is reported instead
	}
	if a.stamp != a.reportedStamp {
		signal(a.reportSignal)
	}
}

// promoteGrace is the pause after the promotion of an open server. Its first clients are connecting, and the rest
// of the assignment can wait.
const promoteGrace = 200 * time.Millisecond

// JustPromoted reports whether the server has been promoted since it was last observed. CurrentReport shows a promotion
// only after a delay, which load balancers should not wait for. It is safe for concurrent use.
func (a *Agent) JustPromoted() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.promoted
}

// longAction is how long an action may run before it is reported as in progress. Shorter actions are reported only when
// they have finished.
const longAction = 100 * time.Millisecond

// While the server is in a transient state, the next observation follows after a delay
// that is much shorter than the interval.
const (
	requeueDelay = 20 * time.Millisecond
	// standbyRequeueDelay applies to a standby that is about to connect to the primary. Observing it is not urgent, and
	// would slow down the connection, for which commits may be waiting.
	standbyRequeueDelay = 100 * time.Millisecond
	// maxRequeues limits the early observations of a state that does not change.
	maxRequeues = 50
)

// requeue schedules an early observation if the server is in a transient state. It stops doing so after maxRequeues
// consecutive observations of such a state, which leaves the regular interval.
func (a *Agent) requeue(ctx context.Context, assignment state.Assignment, host nodeplan.HostState) {
	if !isTransient(assignment, host) {
		a.requeues = 0
		return
	}
	a.requeues++
	if a.requeues > maxRequeues {
		return
	}
	delay := requeueDelay
	// A standby with a spool streams from its local ramd, and so does not connect to the primary.
	if host.Server.Recovery && assignment.Upstream() != nil && !assignment.Data.Spooled() {
		delay = standbyRequeueDelay
	}
	time.AfterFunc(delay, func() {
		if ctx.Err() == nil {
			a.SyncNow()
		}
	})
}

// isTransient reports whether the server is in a state that usually ends soon without an action.
func isTransient(a state.Assignment, host nodeplan.HostState) bool {
	server := host.Server
	switch {
	case server.State == pg.ServerStarting:
		return true
	case server.State == pg.ServerStopping:
		return !server.KillingOrphans // a process that waits for its disk can outlast a kill
	case server.State != pg.ServerRunning:
		return false
	case a.Data.Spooled(), a.FetchesWAL():
		// The leader waits for the end of a transfer of WAL, and for the replay of a sealed spool (WAL that ramd has
		// received in place of the server). A spool that still receives may last long.
		return !a.Spools()
	case server.Recovery && a.Upstream() != nil:
		return !server.Receiver.Streaming() // the standby is about to connect
	case server.Recovery:
		return server.Replaying() // the standby has no upstream, and is about to reach the end of its WAL
	case host.SyncEffectiveLSN == 0:
		return true // no session has shown yet that the primary's synchronous_standby_names is in effect
	}
	return hasStandbyBehind(host)
}

// transferReportInterval is the time between the reports of a standby that fetches WAL in a failover.
const transferReportInterval = 50 * time.Millisecond

// recordHostState stores an observation, and wakes the report loop if a report is due. stamp identifies the assignment
// and the leader's epoch with which the observation began.
func (a *Agent) recordHostState(host nodeplan.HostState, stamp nodeplan.Stamp) {
	a.mu.Lock()
	before := a.hostState
	switch {
	case host.Refusal == "":
		a.lastQuery = time.Now()
	case time.Since(a.lastQuery) > a.maxObservationAge():
		// The server rejects ramd's queries, and the last successful one is too old to be reported.
		host = withLastObservation(host, nodeplan.HostState{})
	default:
		// The server has only just begun to reject ramd's queries, so its last known state is reported.
		host = withLastObservation(host, before)
	}
	if host.Failure != "" {
		// The observation is incomplete, and lacks whether the server was handed over to another manager.
		host.ReleasedTo = before.ReleasedTo // a released server must never appear to be managed again
	}
	advanced := host.Server.LSN != before.Server.LSN || host.Server.ReplayLSN != before.Server.ReplayLSN
	// A transfer of WAL in a failover is reported as idle since lastAdvance. A new assignment resets that time.
	if advanced || stamp.Serial != a.stamp.Serial {
		a.lastAdvance = time.Now()
	}
	due := a.isReportDue(stamp, advanced)

	a.hostState = host
	a.stamp = stamp
	a.hasObserved = true
	a.observingSince = time.Time{}
	// These two flags only bridge the time from an action to its next observation.
	a.promoted = false
	a.startedPrimary = false
	if a.action != nil && a.action.ended { // this observation shows its result
		a.action = nil
		due = true
	}
	if !nodeplan.LacksStream(a.assignment, host.Server) {
		a.lastStreaming = time.Now()
	}
	a.mu.Unlock()
	if due || isSignificant(before, host) {
		signal(a.reportSignal)
	}
}

// isReportDue reports whether an observation must be reported at once, even if the host has not changed. advanced is set
// if the observation has a new WAL position. The caller holds mu, and has not stored the observation yet.
func (a *Agent) isReportDue(stamp nodeplan.Stamp, advanced bool) bool {
	sinceReport := time.Since(a.lastReport)
	switch {
	case !a.hasObserved:
		return true
	case stamp.Epoch != a.stamp.Epoch:
		return true // the leader has raised its epoch, because a request waits for a new observation
	case a.assignment.StreamsFromRamd() && advanced:
		// The standby replays WAL that its local ramd serves, from its spool or from a witness.
		return true // commits wait until the leader has the new position
	case a.assignment.FetchesWAL() && sinceReport > transferReportInterval:
		return true // a failover waits for the transfer
	}
	return sinceReport > a.cfg.Interval*3/4 // the periodic report shares the wakeup of the observation
}

// withLastObservation returns the state of a host whose server rejects ramd's queries, completed with the last
// successful observation of the same server. Without such an observation, the control file shows whether the server is
// a primary.
func withLastObservation(host, last nodeplan.HostState) nodeplan.HostState {
	// The same PID shows that the server has not been restarted since.
	if last.Server.State == pg.ServerRunning && last.Server.PID == host.Server.PID {
		host.Server = last.Server
		host.SyncEffectiveLSN = last.SyncEffectiveLSN
		host.LoadedSerial = last.LoadedSerial
		host.AppliedSerial = last.AppliedSerial
		return host
	}
	if host.Failure != "" {
		host.Server = pg.Server{State: pg.ServerUnknown} // neither the server nor the control file shows its role
		return host
	}
	host.Server.Recovery = !host.Data.WasPrimary()
	return host
}

// execute executes an action on the observed host, and records its result. It reports whether to observe the host again
// immediately: true if the action has succeeded, or was skipped because of a pause or a new assignment, and false if it
// has failed or was canceled.
func (a *Agent) execute(
	ctx context.Context, assignment state.Assignment, host nodeplan.HostState, action nodeplan.Action,
) bool {
	// An action has two contexts. cancel ends the action, except for the part that uses Committed. abort ends all of it.
	committed, abort := context.WithCancel(ctx)
	defer abort()
	ctx, cancel := context.WithCancel(context.WithValue(committed, committedKey{}, committed))
	defer cancel()
	a.mu.Lock()
	// A pause does not prevent the start that completes a restart.
	paused := a.paused && !a.restarting
	if paused || a.assignment.Serial != assignment.Serial {
		a.mu.Unlock()
		return true // the instructions have changed since the action was chosen
	}
	a.cancelAction = cancel
	a.abortAction = abort
	running := &runningAction{step: action.Step, started: time.Now()}
	a.action = running
	if a.hostState.Server.State == pg.ServerRunning {
		a.background.Go(func() { a.watchServer(committed, running) })
	}
	a.mu.Unlock()
	log := a.cfg.Logger.With().Str("act", string(action.Kind)).Uint64("serial", assignment.Serial).Logger()
	if !isRoutine(action) {
		log.Info().Str("reason", action.Reason).Msg("changing the local PostgreSQL")
		// An action that lasts is reported as in progress.
		defer time.AfterFunc(longAction, func() { signal(a.reportSignal) }).Stop()
	}
	err := a.executeWithLease(ctx, assignment, host, action)
	if err == nil {
		a.endAction(committed, assignment, action, succeeded)
		return true
	}
	if ctx.Err() != nil {
		a.endAction(committed, assignment, action, canceled)
		a.SyncNow() // to observe what the action has done so far
		return false
	}
	a.endAction(committed, assignment, action, failed)
	a.SyncNow() // to observe the effects of the failed action
	log.Warn().Err(err).Msg("an action on the local PostgreSQL failed; retrying")
	a.recordActionFailure(assignment, action, err)
	return false
}

// isRoutine reports whether an action is so common that it is not logged, and causes no early report if it lasts long.
func isRoutine(action nodeplan.Action) bool {
	switch action.Kind {
	case nodeplan.ActFinish, nodeplan.ActWrite, nodeplan.ActReplay:
		return true
	default:
		return false
	}
}

// actionResult is how an action has ended.
type actionResult int

const (
	succeeded actionResult = iota
	canceled
	failed
)

// endAction records the result of the running action. committed is the context that Committed returned for the action.
func (a *Agent) endAction(
	committed context.Context, assignment state.Assignment, action nodeplan.Action, result actionResult,
) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cancelAction = nil
	a.abortAction = nil
	a.action.ended = true
	a.promoted = false
	a.startedPrimary = false

	// While restarting is set, even a paused agent starts the server again.
	if isStopToRestart(action) {
		a.restarting = true
	}
	// A restart continues after a cancellation, as by a pause, but not after a failure or an abort.
	if aborted := committed.Err() != nil; aborted || result == failed {
		a.restarting = false
	}
	if result != succeeded {
		return
	}

	a.failure.Succeeded(action)
	// promoted and startedPrimary make the server count as a running primary until the next observation.
	a.promoted = action.Kind == nodeplan.ActPromote
	if action.Kind != nodeplan.ActStart || assignment.Role() != state.RolePrimary {
		return
	}
	if a.hostState.Data.Standby {
		return // a server with standby.signal starts in recovery, and is a primary only after its promotion
	}
	a.startedPrimary = true
	a.unansweredSince = a.activeTime() // probes that failed during a slow shutdown do not count against this server
}

// executeWithLease executes an action once the node has the lease that the action needs.
func (a *Agent) executeWithLease(
	ctx context.Context, assignment state.Assignment, host nodeplan.HostState, action nodeplan.Action,
) error {
	if err := a.ensureLease(ctx, assignment, host, action); err != nil {
		return err
	}
	return a.cfg.Host.Execute(ctx, assignment, action, a.recordProgress)
}

// isStopToRestart reports whether an action stops a server as the first half of a restart.
func isStopToRestart(action nodeplan.Action) bool {
	if action.Kind == nodeplan.ActAdopt {
		return true // an adoption restarts the server under the guard
	}
	startFollows := action.Step == state.StepRestart || action.Step == state.StepStart
	return action.Kind == nodeplan.ActStop && startFollows
}

type committedKey struct{}

// Committed returns the context for the part of an action that must complete once it has begun: a server that was
// stopped for a restart must not stay down because an operator pauses the cluster. The context is canceled when ramd
// stops or another server is a primary. ctx must be the context passed to Host.Execute.
func Committed(ctx context.Context) context.Context {
	if committed, ok := ctx.Value(committedKey{}).(context.Context); ok {
		return committed
	}
	return ctx
}

// ensureLease obtains a lease for an action that needs one.
func (a *Agent) ensureLease(
	ctx context.Context, assignment state.Assignment, host nodeplan.HostState, action nodeplan.Action,
) error {
	if !nodeplan.NeedsLease(assignment, host, action) {
		return nil
	}
	until, err := a.requestLease(ctx, assignment.Term)
	if err != nil {
		return err
	}
	return a.passLease(ctx, assignment.Term, until)
}

// recordProgress is the progress function that Host.Execute calls.
func (a *Agent) recordProgress(done, total pg.Bytes) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.action == nil {
		return
	}
	a.action.progress.record(time.Now(), done, total)
	signal(a.reportSignal)
}

// hasStandbyBehind reports whether a standby has yet to receive WAL that was written before the current sync set took
// effect. The leader waits until the standbys have received that WAL.
func hasStandbyBehind(host nodeplan.HostState) bool {
	return slices.ContainsFunc(host.Server.Senders, func(s pg.WALSender) bool { return s.FlushLSN < host.SyncEffectiveLSN })
}
