package faults

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Outcome is the result of a write as seen by its client. The zero value is Maybe.
type Outcome int

const (
	// Maybe is a write that got no response or got a WARNING. PostgreSQL sends a WARNING if a commit may not have
	// reached the synchronous standbys.
	Maybe Outcome = iota
	// Acknowledged is a write that must never be lost.
	Acknowledged
	// Rejected is a write that must never appear.
	Rejected
)

// Write is a transaction that inserts one number.
type Write struct {
	Number      int64
	Sent, Ended time.Time
	Outcome     Outcome
	// Tenure identifies the server that acknowledged the write by its address, start time and timeline. A server is
	// continuously primary between any two writes of one tenure, because demotion requires a restart.
	Tenure string
	// Missing is the number of the client's previous acknowledged write, if the server that acknowledged this write
	// lacked it. Otherwise it is zero. This checks each promoted primary at its first commit, even if that primary is
	// replaced before the end of the test.
	Missing int64
	// Reason is the error or warning of a write that is not acknowledged.
	Reason string
}

// Ledger is one client's writes in order of completion, and the times at which the client started and stopped.
type Ledger struct {
	// Table is the table into which the numbers are inserted.
	Table      string
	Writes     []Write
	Begun, End time.Time
}

// Acknowledged returns the numbers of the acknowledged writes.
func (l *Ledger) Acknowledged() []int64 { return l.numbers(Acknowledged) }

func (l *Ledger) numbers(o Outcome) []int64 {
	var numbers []int64
	for _, w := range l.Writes {
		if w.Outcome == o {
			numbers = append(numbers, w.Number)
		}
	}
	return numbers
}

// Tenures returns the servers that acknowledged writes, in order of their first write. A restarted server appears
// again.
func (l *Ledger) Tenures() []string {
	var tenures []string
	for _, w := range l.Writes {
		if w.Outcome == Acknowledged && !slices.Contains(tenures, w.Tenure) {
			tenures = append(tenures, w.Tenure)
		}
	}
	return tenures
}

// PrimaryChanges returns how often another server began to acknowledge writes, or the same one after a restart.
func (l *Ledger) PrimaryChanges() int {
	servers := map[string]bool{}
	for _, tenure := range l.Tenures() {
		_, server, _ := strings.Cut(tenure, " ") // the address may be that of a pooler
		servers[server] = true
	}
	return max(len(servers)-1, 0)
}

// Check compares the ledger with the numbers present on a server. The error lists lost acknowledged writes, rejected
// writes that are present, duplicates, and numbers that were never written.
func (l *Ledger) Check(present []int64) error {
	counts := make(map[int64]int, len(present))
	for _, n := range present {
		counts[n]++
	}
	var problems []string
	for _, w := range l.Writes {
		times := counts[w.Number]
		delete(counts, w.Number)
		if w.Missing != 0 {
			problems = append(problems, fmt.Sprintf("%s accepted writes at %s without the acknowledged write %d",
				w.Tenure, timeOfDay(w.Ended), w.Missing))
		}
		switch {
		case w.Outcome == Acknowledged && times == 0:
			problems = append(problems,
				fmt.Sprintf("write %d, acknowledged at %s by %s, is lost", w.Number, timeOfDay(w.Ended), w.Tenure))
		case w.Outcome == Rejected && times > 0:
			problems = append(problems,
				fmt.Sprintf("write %d, refused at %s (%s), is present", w.Number, timeOfDay(w.Ended), w.Reason))
		case times > 1:
			problems = append(problems, fmt.Sprintf("write %d is present %d times", w.Number, times))
		}
	}
	for n := range counts {
		problems = append(problems, fmt.Sprintf("number %d is present, but no client wrote it", n))
	}
	return summarizeErrors(l.Table, problems)
}

// summarizeErrors returns an error that lists up to 20 of the problems, or nil if there are none.
func summarizeErrors(subject string, problems []string) error {
	const limit = 20
	if len(problems) == 0 {
		return nil
	}
	slices.Sort(problems)
	return fmt.Errorf("%s: %d violations:\n  %s", subject, len(problems),
		strings.Join(problems[:min(limit, len(problems))], "\n  "))
}

func timeOfDay(t time.Time) string { return t.Format("15:04:05.000000") }

// Outage is an interval without an acknowledgement.
type Outage struct{ From, To time.Time }

// Length returns the duration of the outage.
func (o Outage) Length() time.Duration { return o.To.Sub(o.From) }

// LongestOutage returns the longest interval without an acknowledgement between the start and end of the ledger.
func (l *Ledger) LongestOutage() Outage { return l.LongestOutageSince(l.Begun) }

// LongestOutageSince returns the longest outage that ended after begin.
func (l *Ledger) LongestOutageSince(begin time.Time) Outage {
	longest, last := Outage{}, l.Begun
	observe := func(t time.Time) {
		if t.After(begin) && t.Sub(last) > longest.Length() {
			longest = Outage{last, t}
		}
		last = t
	}
	for _, w := range l.Writes {
		if w.Outcome == Acknowledged {
			observe(w.Ended)
		}
	}
	observe(l.End)
	return longest
}

// String returns a one-line summary of the ledger.
func (l *Ledger) String() string {
	return fmt.Sprintf("%s: %d acknowledged, %d refused, %d maybe, longest outage %s",
		l.Table, len(l.Acknowledged()), len(l.numbers(Rejected)), len(l.numbers(Maybe)),
		l.LongestOutage().Length().Round(time.Millisecond))
}

// tenure is an interval during which a server certainly accepted writes: it began no later than first and ended no
// earlier than last.
type tenure struct {
	name        string
	first, last time.Time
}

// CheckOnePrimary returns an error if the ledgers show that two servers accepted writes at the same time.
func CheckOnePrimary(ledgers ...*Ledger) error {
	var writes []Write
	for _, l := range ledgers {
		for _, w := range l.Writes {
			if w.Outcome == Acknowledged && w.Tenure != "" {
				writes = append(writes, w)
			}
		}
	}
	var problems []string
	tenures := tenuresOf(writes)
	for i, r := range tenures {
		for _, other := range tenures[:i] {
			if other.last.After(r.first) && r.last.After(other.first) {
				problems = append(problems, fmt.Sprintf("%s accepted writes from %s to %s, and %s from %s to %s",
					other.name, timeOfDay(other.first), timeOfDay(other.last), r.name, timeOfDay(r.first), timeOfDay(r.last)))
			}
		}
		for _, w := range writes {
			if w.Tenure != r.name && w.Sent.After(r.first) && w.Ended.Before(r.last) {
				problems = append(problems, fmt.Sprintf("%s accepted writes from %s to %s, and %s accepted one at %s",
					r.name, timeOfDay(r.first), timeOfDay(r.last), w.Tenure, timeOfDay(w.Ended)))
			}
		}
	}
	return summarizeErrors("two concurrent primaries", problems)
}

// tenuresOf returns the tenures implied by writes, earliest first.
func tenuresOf(writes []Write) []tenure {
	found := map[string]tenure{}
	for _, w := range writes {
		r, known := found[w.Tenure]
		if !known {
			r = tenure{w.Tenure, w.Ended, w.Sent}
		}
		if w.Ended.Before(r.first) {
			r.first = w.Ended
		}
		if w.Sent.After(r.last) {
			r.last = w.Sent
		}
		found[w.Tenure] = r
	}
	var tenures []tenure
	for _, r := range found {
		tenures = append(tenures, r)
	}
	slices.SortFunc(tenures, func(a, b tenure) int {
		return cmp.Or(a.first.Compare(b.first), cmp.Compare(a.name, b.name))
	})
	return tenures
}
