package agent

import (
	"errors"
	"strings"
	"time"

	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	firstRetryDelay = 500 * time.Millisecond
	maxRetryDelay   = 30 * time.Second
)

// recordActionFailure records the error of an action that was executed for an assignment, unless a later assignment has
// made the action unnecessary.
func (a *Agent) recordActionFailure(assignment state.Assignment, action nodeplan.Action, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if nodeplan.Interrupts(assignment, a.assignment, false) {
		// The action has failed before it was canceled. The leader would attribute the failure to the later assignment,
		// and for example replace a new clone because the previous data was unusable.
		return
	}
	a.addFailure(action, a.classify(action, err), err.Error())
}

// classify returns the code with which the error of an action is reported. The caller holds mu.
func (a *Agent) classify(action nodeplan.Action, err error) state.Code {
	if errors.Is(err, ErrImpossible) {
		return state.CodeActionImpossible
	}
	if a.failure.ExhaustsRewinds(action, !errors.Is(err, ErrNoPrimary)) {
		return state.CodeActionImpossible
	}
	return state.CodeActionFailed
}

// recordFailure records a problem that an observation has shown.
func (a *Agent) recordFailure(action nodeplan.Action, code state.Code, text string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.addFailure(action, code, text)
}

// addFailure records the failure of an action. The delay before the next attempt doubles each time. The caller holds mu.
func (a *Agent) addFailure(action nodeplan.Action, code state.Code, text string) {
	before := a.failure.Text
	a.failure.Add(action, code, strings.Join(strings.Fields(text), " "))
	a.retryAt = time.Now().Add(backoff.Delay(firstRetryDelay, maxRetryDelay, a.failure.Attempts-1))
	if a.failure.Text != before {
		signal(a.reportSignal)
	}
}

// clearObserveFailure clears a recorded observation failure after a successful observation. On a node without an
// assignment, nothing else would clear it.
func (a *Agent) clearObserveFailure() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failure.Code == state.CodeObservationFailed {
		a.failure = nodeplan.Failure{}
		signal(a.reportSignal)
	}
}

// clearFailure removes any failure, because nothing is left to do.
func (a *Agent) clearFailure() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failure.Action != nodeplan.ActNone {
		a.failure = nodeplan.Failure{}
		signal(a.reportSignal)
	}
}

// inBackoff reports whether the action has failed and its next attempt is not due yet.
func (a *Agent) inBackoff(action nodeplan.Action) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.failure.Action == action.Kind && time.Now().Before(a.retryAt)
}
