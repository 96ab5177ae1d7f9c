package contention

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// loadInterval is the least time between two samples of a Load. Sessions are sampled more often while commits wait.
	loadInterval = 9 * time.Second
	// A server is overloaded if lastingSamples of the last loadWindow samples are saturated.
	loadWindow     = 6
	lastingSamples = 4
	// A statement is slow if it still computes or reads after slowExecution, or waits for another session after slowWait.
	// Short transactions at full speed stay below both, although they use every processor.
	slowExecution = 10 * time.Millisecond
	slowWait      = 500 * time.Millisecond
	// collapseFactor is the fall in the rate of transactions that makes an overload an error.
	collapseFactor = 10
)

// Load holds the latest samples of a server's working sessions. The zero value has none. It is immutable.
type Load struct {
	window []loadSample
	// usualRate is the highest rate in the window before the overload began.
	usualRate float64
	// at and commits are those of the latest Sample.
	at      time.Time
	commits int64
}

type loadSample struct {
	work      Work
	saturated bool
	// rate is the number of transactions per second since the previous sample; zero if unknown.
	rate float64
}

// Next returns the load that includes a new sample, and the work in that sample. It ignores a sample that follows the
// previous one too soon, and then returns no work.
func (l Load) Next(s Sample) (Load, Work) {
	elapsed := s.At.Sub(l.at)
	if elapsed < loadInterval {
		return l, Work{}
	}
	working := slices.DeleteFunc(s.Activity.Clients(), func(b pg.Backend) bool { return !IsWorking(b) })
	latest := loadSample{work: workOf(s.Activity.At, working), saturated: s.isSaturatedBy(working)}
	if len(l.window) > 0 {
		latest.rate = float64(max(s.Commits-l.commits, 0)) / elapsed.Seconds()
	}
	kept := l.window[max(len(l.window)+1-loadWindow, 0):]
	next := Load{window: append(slices.Clone(kept), latest), at: s.At, commits: s.Commits}
	if len(next.saturated()) >= lastingSamples {
		next.usualRate = l.usualRate
		latest.work.Overloaded = latest.saturated
		return next, latest.work
	}
	for _, sample := range next.window {
		next.usualRate = max(next.usualRate, sample.rate)
	}
	return next, latest.work
}

func (l Load) saturated() []loadSample {
	return slices.DeleteFunc(slices.Clone(l.window), func(s loadSample) bool { return !s.saturated })
}

// IsWorking reports whether an application waits for the server, and not by its own choice.
func IsWorking(b pg.Backend) bool {
	waitsByChoice := b.WaitType == "Client" || b.WaitEvent == "PgSleep" || b.WaitEvent == "advisory"
	return b.State == "active" && !waitsByChoice && !IsOwn(b)
}

// IsOwn reports whether a session is ramd's. Unlike pg.Backend.OfRamd, it includes the session that ramd has opened on a
// new primary before its own role existed.
func IsOwn(b pg.Backend) bool { return b.OfRamd() || b.Application == "ramd" }

// isSaturatedBy reports whether there are more working sessions than processors, and a slow statement for each processor.
func (s Sample) isSaturatedBy(working []pg.Backend) bool {
	blockers := s.Activity.Blockers()
	slow := 0
	for _, b := range working {
		// Commits that wait, and the queue behind one long transaction, have their own conditions.
		head := pg.RootBlocker(blockers, b)
		commits := head.WaitsForStandby() || strings.HasPrefix(strings.ToUpper(head.WaitEvent), "WAL")
		inLockQueue := head.PID != b.PID && s.Activity.At.Sub(head.TransactionStarted) >= minDuration
		if commits || inLockQueue {
			continue
		}
		limit := slowExecution
		if b.WaitsForLock() {
			limit = slowWait
		}
		if s.Activity.At.Sub(b.StateChanged) >= limit {
			slow++
		}
	}
	capacity := max(s.CPUs, 2) // one long statement is no overload
	return len(working) > capacity && slow >= capacity
}

// Conditions returns the condition of an overloaded server, or nil.
func (l Load) Conditions() []state.Condition {
	saturated := l.saturated()
	if len(saturated) < lastingSamples {
		return nil
	}
	var works []Work
	var rates []float64
	for _, s := range saturated {
		works = append(works, s.work)
		rates = append(rates, s.rate)
	}
	// The first sample may include the time before the overload, which the median ignores.
	slices.Sort(rates)
	rate := rates[len(rates)/2]
	severity := state.Warning
	effect := ""
	if rate*collapseFactor < l.usualRate {
		severity = state.Failure
		effect = fmt.Sprintf(", and transactions have fallen from %.0f to %.0f per second", l.usualRate, rate)
	}
	p := periodOf(works)
	return []state.Condition{{
		Code:     Overloaded,
		Severity: severity,
		Message: fmt.Sprintf("it is overloaded by up to %d active sessions%s; the top wait event is %s, and the top "+
			"statement, in database %s, is `%s`", p.Sessions, effect, p.Wait, p.Database, p.Statement),
		Remedy: "check its plan with EXPLAIN, or reduce the load; see ramctrl sessions --since 1h",
	}}
}
