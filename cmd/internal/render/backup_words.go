package render

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// Age formats an age in a single unit: 42s, 5m, 3h, 12d.
func Age(d time.Duration) string {
	d = max(d, 0)
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", int(d.Hours()))
	}
	return fmt.Sprintf("%dd", int(d.Hours()/24))
}

// ago formats t relative to s.Now, or as a timestamp if s.Now is zero.
func (s Style) ago(t time.Time) string {
	if s.Now.IsZero() {
		return s.stamp(t)
	}
	return Age(s.Now.Sub(t)) + " ago"
}

// dated formats t as a timestamp with its age.
func (s Style) dated(t time.Time) string {
	if t.IsZero() || s.Now.IsZero() {
		return s.stamp(t)
	}
	return fmt.Sprintf("%s (%s)", s.stamp(t), s.ago(t))
}

// upcoming formats a future time with the time remaining.
func (s Style) upcoming(t time.Time) string {
	if s.Now.IsZero() {
		return s.stamp(t)
	}
	return fmt.Sprintf("in %s (%s)", Age(t.Sub(s.Now)), s.stamp(t))
}

// Moment formats an operator-supplied time in UTC and, if it differs, in the reader's time zone.
func (s Style) Moment(t time.Time) string {
	const layout = "2006-01-02 15:04:05.999999"
	text := t.UTC().Format(layout) + " UTC"
	if s.Zone == nil {
		return text
	}
	if _, offset := t.In(s.Zone).Zone(); offset == 0 {
		return text
	}
	return fmt.Sprintf("%s (%s on this machine)", text, t.In(s.Zone).Format(layout+" MST"))
}

// Target describes a recovery target.
func (s Style) Target(t state.RecoveryTarget) string {
	if !t.Time.IsZero() {
		return s.Moment(t.Time)
	}
	return t.String()
}

// Transfer formats the progress of a data transfer, such as "412 MB of 1.2 GB, 53 MB/s, 15s left". rate is in bytes per
// second, or zero if unknown.
func Transfer(done, total pg.Bytes, rate float64) string {
	if done == 0 && total == 0 {
		return ""
	}
	text := done.Human()
	if total > 0 {
		text += " of " + total.Human()
	}
	if rate < 1 {
		return text
	}
	text += ", " + pg.Bytes(rate).Human() + "/s"
	if total > done {
		text += ", " + Elapsed(timeLeft(total-done, rate)) + " left"
	}
	return text
}

// timeLeft estimates the time to transfer rest at rate bytes per second, rounded up to whole seconds.
func timeLeft(rest pg.Bytes, rate float64) time.Duration {
	seconds := float64(rest)/rate + 1
	return time.Duration(min(seconds, float64(1000*time.Hour/time.Second))) * time.Second
}

// phaseWords holds the display names of verification and restore phases.
var phaseWords = map[string]string{
	"fetch":      "restoring",
	"recover":    "recovering",
	"flush":      "flushing to disk",
	"pages":      "checking pages",
	phaseIndexes: "checking indexes",
}

// phaseIndexes is the only phase whose progress counts indexes, not bytes.
const phaseIndexes = "indexes"

// JobPhase describes a job's current phase, such as "backing up, 412 MB of 1.2 GB, 53 MB/s, 15s left".
func JobPhase(r *state.JobReport, rate float64) string {
	if r == nil {
		return "not started yet"
	}
	text := phase(r.Phase)
	if r.Stall != nil {
		text, rate = text+", "+r.Stall.String(), 0
	}
	if r.Phase == phaseIndexes && r.Total > 0 {
		return fmt.Sprintf("%s, %d of %d", text, int64(r.Done), int64(r.Total))
	}
	if transfer := Transfer(r.Done, r.Total, rate); transfer != "" {
		text += ", " + transfer
	}
	return text
}

// JobPhaseDone describes a completed phase. rate is its mean in bytes per second, or zero if unknown.
func JobPhaseDone(name string, rate float64) string {
	text := phase(name)
	if name == phaseIndexes || rate < 1 {
		return text
	}
	return fmt.Sprintf("%s, at %s/s", text, pg.Bytes(rate).Human())
}

func phase(name string) string {
	name = oneLine(name)
	return cmp.Or(phaseWords[name], name, "starting")
}

// stored formats the size of a backup in its repository with the compression ratio, such as "412 MB (2.9 : 1)".
func stored(size, kept pg.Bytes) string {
	if kept <= 0 || size <= 0 {
		return kept.Human()
	}
	return fmt.Sprintf("%s (%.1f : 1)", kept.Human(), float64(size)/float64(kept))
}

// ResultVolume formats the size of a job's backup. For an incremental backup, the form is "1.2 GB, 4 MB added".
func ResultVolume(r state.JobResult) string {
	if r.Added == 0 || r.Added == r.Stored {
		return Volume(r.Size, r.Stored)
	}
	return r.Size.Human() + ", " + r.Added.Human() + " added"
}

// Volume formats the size of a backup, such as "1.2 GB, stored as 412 MB (2.9 : 1)".
func Volume(size, kept pg.Bytes) string {
	return size.Human() + ", stored as " + stored(size, kept)
}
