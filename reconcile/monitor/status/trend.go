package status

import (
	"math"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// SampleInterval is the least time between two samples of one leader.
	SampleInterval = 10 * time.Second
	trendLength    = time.Hour
)

// Sample is one point of the graphs on the web page. A value is -1 if it is unknown.
type Sample struct {
	At time.Time `json:"at"`
	// Commits is the number of transactions per second that the primary has committed, including read-only ones.
	Commits float64 `json:"commits"`
	// LagBytes is the largest amount of the primary's WAL that a running standby without a delay has not replayed.
	LagBytes int64 `json:"lag_bytes"`
}

// Trend holds the samples of the last hour. The zero Trend is empty. It is not safe for concurrent use.
type Trend struct {
	samples []Sample
	// previous and latest are the last two measurements of the primary of term.
	previous, latest pg.Load
	term             uint64
}

// Samples returns a copy of the samples, oldest first.
func (t *Trend) Samples() []Sample { return slices.Clone(t.samples) }

// Add records an observation, unless the latest sample is less than ten seconds old.
func (t *Trend) Add(rec *state.Record, obs state.Observed) {
	if n := len(t.samples); n > 0 && obs.Now.Sub(t.samples[n-1].At).Abs() < SampleInterval {
		return
	}
	// Samples are in the future after the clock was set back.
	t.samples = slices.DeleteFunc(t.samples, func(s Sample) bool { return obs.Now.Sub(s.At) >= trendLength || s.At.After(obs.Now) })
	t.samples = append(t.samples, Sample{
		At: obs.Now.Truncate(time.Second), Commits: t.commitRate(rec, obs), LagBytes: largestLag(rec, obs),
	})
}

// Merge adds the samples of another node, which must be sorted by time. They replace those that are not earlier.
func (t *Trend) Merge(samples []Sample) {
	if len(samples) == 0 {
		return
	}
	first := samples[0].At
	last := samples[len(samples)-1].At
	isObsolete := func(s Sample) bool { return !s.At.Before(first) || last.Sub(s.At) >= trendLength }
	t.samples = append(slices.DeleteFunc(t.samples, isObsolete), samples...)
}

// commitRate returns the commits per second between the primary's last two measurements, rounded to one decimal. It
// returns -1 without two measurements of the same primary, or if the counter was reset in between.
func (t *Trend) commitRate(rec *state.Record, obs state.Observed) float64 {
	primary := obs.Nodes[rec.Primary]
	d := primary.Report.Diagnostics
	if !primary.Running() || d == nil || d.Error != "" {
		return -1
	}
	if t.term != rec.Term { // another server has another counter
		t.term = rec.Term
		t.latest = pg.Load{}
	}
	if !d.Load.At.Equal(t.latest.At) {
		t.previous = t.latest
		t.latest = d.Load
	}
	commits := t.latest.Commits - t.previous.Commits
	elapsed := t.latest.At.Sub(t.previous.At)
	if t.previous.At.IsZero() || commits < 0 || elapsed <= 0 {
		return -1
	}
	return math.Round(10*float64(commits)/elapsed.Seconds()) / 10
}

// largestLag returns Sample.LagBytes. It omits a standby that a major upgrade has left on the old version, which does
// not replicate.
func largestLag(rec *state.Record, obs state.Observed) int64 {
	largest := int64(-1)
	for _, declared := range health.Nodes(rec) {
		n := nodeStatus(declared, rec, obs)
		n.addReplication(rec, obs)
		if n.Role == state.RoleStandby && n.DelaySeconds == 0 && !rec.OnOldVersion(n.Name) {
			largest = max(largest, n.ReplayLagBytes)
		}
	}
	return largest
}
