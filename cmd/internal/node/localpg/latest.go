package localpg

import (
	"sync"

	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// latest publishes the agent's most recent assignment and observation to the other goroutines. Only the agent's
// goroutine calls the setters.
type latest struct {
	mu sync.Mutex // guards the fields below
	// assignment is the last assignment that the agent acted on, and lastObserved is the observation on which its next
	// action is based.
	assignment   state.Assignment
	lastObserved nodeplan.HostState
	stopping     bool // set while the agent stops the server
}

func (l *latest) observation() nodeplan.HostState {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastObserved
}

func (l *latest) currentAssignment() state.Assignment {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.assignment
}

func (l *latest) activity() (a state.Assignment, stopping bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.assignment, l.stopping
}

func (l *latest) setObservation(observed nodeplan.HostState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastObserved = observed
}

func (l *latest) setAssignment(a state.Assignment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.assignment = a
}

func (l *latest) setStopping(stopping bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopping = stopping
}
