package contention

import (
	"cmp"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
)

// Work describes the working sessions of a server in one sample, or in a period. It has no literals.
type Work struct {
	// At is the time of the first sample, on the server's clock.
	At time.Time `json:"at"`
	// Sessions is the highest number of sessions in a sample.
	Sessions   int  `json:"sessions"`
	Overloaded bool `json:"overloaded,omitempty"`
	// Statement is the most frequent statement, and Database is where it ran.
	Statement string `json:"statement"`
	Database  string `json:"database"`
	// Wait is the most frequent wait event, such as "IO:DataFileRead". "CPU" stands for none.
	Wait string `json:"wait_event"`
}

const (
	// maxExamined limits the statements that one sample parses.
	maxExamined = 30
	// maxStatementLength limits Work.Statement, in characters.
	maxStatementLength = 200
	// maxPeriods limits the result of Periods, so that it fits on a screen.
	maxPeriods = 30
)

// workOf summarizes the working sessions of one sample.
func workOf(at time.Time, working []pg.Backend) Work {
	if len(working) == 0 {
		return Work{}
	}
	var each []Work
	stride := 1 + len(working)/maxExamined
	for i := 0; i < len(working); i += stride {
		b := working[i]
		statement := WithoutLiterals(b.Statement, maxStatementLength)
		each = append(each, Work{At: at, Sessions: len(working), Statement: statement, Database: b.Database, Wait: WaitOf(b)})
	}
	return periodOf(each)
}

// WaitOf returns the wait event of a working session, in the form of Work.Wait.
func WaitOf(b pg.Backend) string {
	if b.WaitEvent == "" {
		return "CPU"
	}
	return b.WaitType + ":" + b.WaitEvent
}

// Periods summarizes consecutive samples in periods of a minute or more.
func Periods(samples []Work) (periods []Work) {
	if len(samples) == 0 {
		return nil
	}
	length := time.Minute + (samples[len(samples)-1].At.Sub(samples[0].At).Abs() / maxPeriods).Truncate(time.Minute)
	first := 0
	for i, w := range samples {
		if w.At.Sub(samples[first].At).Abs() >= length {
			periods = append(periods, periodOf(samples[first:i]))
			first = i
		}
	}
	return append(periods, periodOf(samples[first:]))
}

// periodOf summarizes at least one sample. If some are overloaded, only those count, so that the ordinary work of a long
// period does not hide them.
func periodOf(samples []Work) Work {
	if slices.ContainsFunc(samples, func(w Work) bool { return w.Overloaded }) {
		samples = slices.DeleteFunc(slices.Clone(samples), func(w Work) bool { return !w.Overloaded })
	}
	period := topBy(samples, func(w Work) string { return w.Database + "\x00" + w.Statement })
	period.At = samples[0].At
	period.Wait = topBy(samples, func(w Work) string { return w.Wait }).Wait
	for _, w := range samples {
		period.Sessions = max(period.Sessions, w.Sessions)
	}
	return period
}

// topBy returns the first sample with the key that has the most sessions.
func topBy(samples []Work, key func(Work) string) Work {
	sessions := map[string]int{}
	for _, w := range samples {
		sessions[key(w)] += w.Sessions
	}
	return slices.MaxFunc(samples, func(a, b Work) int { return cmp.Compare(sessions[key(a)], sessions[key(b)]) })
}
