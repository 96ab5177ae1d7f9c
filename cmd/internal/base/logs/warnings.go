package logs

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/reconcile/state"
)

// lastsAfter is how long a problem must persist before Warnings.Lasting returns it. A retry resolves most sooner.
const lastsAfter = 10 * time.Second

// Warnings holds the unresolved problems of a ramd that need an operator, so that they are not only in its log. The
// zero value is empty, and a nil Warnings only logs. It is safe for concurrent use.
type Warnings struct {
	mu   sync.Mutex
	open map[string]warning // by problem
}

type warning struct {
	text, remedy string
	since        time.Time
}

// Update records the result of an attempt: an error opens the problem, and nil resolves it. problem is a constant that
// states the effect and identifies the warning, and remedy is the next action. A new error is logged once.
func (w *Warnings) Update(log zerolog.Logger, err error, problem, remedy string) {
	if w == nil {
		w = &Warnings{}
	}
	// The log may be a file on a disk that hangs, so it is written without the lock, which every report needs.
	if w.store(err, problem, remedy) {
		log.Warn().Err(err).Msg(problem + "; " + remedy)
	}
}

// store records the result of an attempt, and reports whether it is a failure with a new text.
func (w *Warnings) store(err error, problem, remedy string) (isNew bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil {
		delete(w.open, problem)
		return false
	}
	current, isOpen := w.open[problem]
	if !isOpen {
		current.since = time.Now()
	}
	if text := fmt.Sprintf("%s: %v", problem, err); text != current.text {
		current.text = text
		current.remedy = remedy
		isNew = true
	}
	if w.open == nil {
		w.open = map[string]warning{}
	}
	w.open[problem] = current
	return isNew
}

// Lasting returns the problems that have been open for some seconds, sorted, for state.Report.Conditions.
func (w *Warnings) Lasting() (conditions []state.Condition) {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, problem := range slices.Sorted(maps.Keys(w.open)) {
		if open := w.open[problem]; time.Since(open.since) >= lastsAfter {
			conditions = append(conditions, state.Condition{
				Code: state.RamdWarning, Subject: problem, Severity: state.Warning, Message: open.text, Remedy: open.remedy,
			})
		}
	}
	return conditions
}
