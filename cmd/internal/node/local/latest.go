package local

import (
	"sync"

	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// Latest publishes the agent's most recent assignment and observation to the other goroutines. Only the agent's
// goroutine calls the setters, but any may call Notify.
type Latest struct {
	mu sync.Mutex // guards the fields below
	// assignment is the last assignment that the agent acted on, and lastObserved is the observation on which its next
	// action is based.
	assignment   state.Assignment
	lastObserved nodeplan.HostState
	stopping     bool // set while the agent stops the server
	// changed is closed by the next call of Notify. It is nil while no goroutine waits.
	changed chan struct{}
}

// Observation returns the latest observation, or the zero value before the first one.
func (l *Latest) Observation() nodeplan.HostState {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastObserved
}

// Assignment returns the last assignment that the agent acted on, or the zero value before the first one.
func (l *Latest) Assignment() state.Assignment {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.assignment
}

// Activity returns the assignment and whether the agent is stopping the server, both as of the same instant.
func (l *Latest) Activity() (a state.Assignment, stopping bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.assignment, l.stopping
}

// SetObservation publishes the observation on which the agent's next action is based.
func (l *Latest) SetObservation(observed nodeplan.HostState) {
	defer l.Notify()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastObserved = observed
}

// Notify ends the current calls of Environment.AwaitChange.
func (l *Latest) Notify() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

func (l *Latest) nextChange() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.changed == nil {
		l.changed = make(chan struct{})
	}
	return l.changed
}

// SetAssignment publishes the assignment that the agent acts on.
func (l *Latest) SetAssignment(a state.Assignment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.assignment = a
}

// SetStopping publishes whether the agent is stopping the server.
func (l *Latest) SetStopping(stopping bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopping = stopping
}
