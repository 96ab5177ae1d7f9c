package logs

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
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
	text  string
	since time.Time
}

// Update records the result of an attempt: an error opens the problem, and nil resolves it. problem is a constant that
// states the effect and identifies the warning, and remedy is the next action. A new error is logged once.
func (w *Warnings) Update(log zerolog.Logger, err error, problem, remedy string) {
	if w == nil {
		w = &Warnings{}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil {
		delete(w.open, problem)
		return
	}
	current, isOpen := w.open[problem]
	if !isOpen {
		current.since = time.Now()
	}
	if text := fmt.Sprintf("%s: %v; %s", problem, err, remedy); text != current.text {
		current.text = text
		log.Warn().Err(err).Msg(problem + "; " + remedy)
	}
	if w.open == nil {
		w.open = map[string]warning{}
	}
	w.open[problem] = current
}

// Lasting returns the sorted descriptions of the problems that have been open for some seconds.
func (w *Warnings) Lasting() (texts []string) {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, open := range w.open {
		if time.Since(open.since) >= lastsAfter {
			texts = append(texts, open.text)
		}
	}
	slices.Sort(texts)
	return texts
}
