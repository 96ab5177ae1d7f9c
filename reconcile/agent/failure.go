package agent

import (
	"errors"
	"strings"
	"time"

	"github.com/ramhq/ram/pg/backoff"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// failure describes an action that failed, or a state in which no action is possible. A nil *failure means that there
// is none.
type failure struct {
	action   nodeplan.ActionKind
	step     state.StepKind
	text     string
	attempts int
	retryAt  time.Time
	// impossible is set if a retry cannot help; see ErrImpossible.
	impossible bool
	// observing is set when the host could not be observed. The next successful observation clears the failure.
	observing bool
}

const (
	firstRetryDelay = 500 * time.Millisecond
	maxRetryDelay   = 30 * time.Second
)

// problem returns the failure as it is reported to the leader.
func (f *failure) problem(now time.Time) *state.Problem {
	if f == nil {
		return nil
	}
	code := state.CodeActionFailed
	switch {
	case f.impossible:
		code = state.CodeActionImpossible
	case f.observing:
		code = state.CodeObservationFailed
	}
	return &state.Problem{
		Code: code, Step: f.step, Text: f.text, Attempts: f.attempts, RetryIn: max(0, f.retryAt.Sub(now)),
		Impossible: f.impossible,
	}
}

// recordFailure records the failure of an action. The delay before the next attempt doubles each time.
func (a *Agent) recordFailure(action nodeplan.Action, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f := &failure{action: action.Kind, step: action.Step, text: strings.Join(strings.Fields(err.Error()), " ")}
	if a.failure != nil && a.failure.action == action.Kind {
		f.attempts = a.failure.attempts
	}
	f.retryAt = time.Now().Add(backoff.Delay(firstRetryDelay, maxRetryDelay, f.attempts))
	f.attempts++
	f.impossible = errors.Is(err, ErrImpossible)
	changed := a.failure == nil || a.failure.text != f.text
	a.failure = f
	if changed {
		signal(a.reportSignal)
	}
}

// recordObserveFailure records that the host could not be observed.
func (a *Agent) recordObserveFailure(err error) {
	a.recordFailure(nodeplan.Action{Kind: nodeplan.ActFail}, err)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failure != nil { // a new assignment may have removed it in the meantime
		a.failure.observing = true
	}
}

// clearObserveFailure clears a recorded observation failure after a successful observation. On a node without an
// assignment, nothing else would clear it.
func (a *Agent) clearObserveFailure() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failure != nil && a.failure.observing {
		a.failure = nil
		signal(a.reportSignal)
	}
}

// clearFailureOf removes the failure of an action that has now succeeded.
func (a *Agent) clearFailureOf(action nodeplan.Action) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failure != nil && (a.failure.action == action.Kind || a.failure.action == nodeplan.ActFail) {
		a.failure = nil
	}
}

// clearFailure removes any failure, because nothing is left to do.
func (a *Agent) clearFailure() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failure != nil {
		a.failure = nil
		signal(a.reportSignal)
	}
}

// inBackoff reports whether the action has failed and its next attempt is not due yet.
func (a *Agent) inBackoff(action nodeplan.Action) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.failure != nil && a.failure.action == action.Kind && time.Now().Before(a.failure.retryAt)
}
