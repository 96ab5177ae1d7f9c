package activity

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

const (
	// maxWaits limits the wait events that have a series of their own. The others are combined as otherWaits.
	maxWaits   = 6
	otherWaits = "Other"
	// latestAge is the age from which a point is too old to be Series.Latest.
	latestAge = 30 * time.Second
)

// Charts are the series of a period. Value i of each series covers the step that begins at start + i * step_seconds.
type Charts struct {
	Start       time.Time `json:"start"`
	End         time.Time `json:"end"`
	StepSeconds int       `json:"step_seconds"`
	// Empty is set if the period has no sample.
	Empty bool `json:"empty"`
	// Commits is the mean number of transactions per second, including read-only ones and the few of ramd.
	Commits Series `json:"commits"`
	// LagBytes is the most WAL that a standby has not replayed. It considers the standbys without a delay that stream
	// directly from the primary, and is null while there is none.
	LagBytes Series `json:"lag_bytes"`
	// Connections is the highest number of the applications' sessions.
	Connections Series `json:"connections"`
	// Active is the mean number of sessions that work or wait for the server.
	Active Series `json:"active"`
	// Waits divides Active by wait event, largest first. The rare events are combined in a last series, "Other".
	Waits []WaitSeries `json:"waits"`
	// Marks are the failovers, switchovers, restores and changes of the spec in the period, oldest first.
	Marks []Mark `json:"marks"`
}

// Series is one quantity over time.
type Series struct {
	// Values has null for a step without a sample.
	Values []*float64 `json:"values"`
	// Latest is the last value; null if that is out of date.
	Latest *float64 `json:"latest"`
	// Peak is the highest value, or zero.
	Peak float64 `json:"peak"`
}

// WaitSeries is the mean number of sessions in one wait event.
type WaitSeries struct {
	// Name is the type and the name of the event, such as "IO:DataFileRead". "CPU" stands for none.
	Name string `json:"name"`
	// Share is its fraction of the active sessions in the period.
	Share float64 `json:"share"`
	Series
}

// MarkKind is the kind of a Mark.
type MarkKind string

// The values of MarkKind.
const (
	MarkFailover   MarkKind = "failover"
	MarkSwitchover MarkKind = "switchover"
	MarkRestore    MarkKind = "restore"
	MarkChange     MarkKind = "change"
)

// Mark is an event that may explain a change of the load.
type Mark struct {
	At time.Time `json:"at"`
	// Kind is "failover", "switchover", "restore" or "change".
	Kind MarkKind `json:"kind"`
	Text string   `json:"text"`
	// Revision is the revision of the spec that a change has applied.
	Revision uint64 `json:"revision,omitempty"`
}

// ChartsOf returns the charts of the points of a grid.
func ChartsOf(rec *state.Record, g Grid, points []Point, now time.Time) Charts {
	// series converts the points with a function that returns a point's value, and whether that is known.
	series := func(valueOf func(Point) (float64, bool)) Series {
		s := Series{Values: make([]*float64, len(points))}
		for step, p := range points {
			value, known := valueOf(p)
			if p.Seconds == 0 || !known {
				continue
			}
			s.Values[step] = new(round(value))
			s.Peak = max(s.Peak, round(value))
			if now.Sub(g.startOf(step+1)) < latestAge {
				s.Latest = s.Values[step]
			}
		}
		return s
	}
	charts := Charts{
		Start: g.Start, End: g.startOf(g.Steps), StepSeconds: int(g.Step.Seconds()),
		Empty:       !slices.ContainsFunc(points, func(p Point) bool { return p.Seconds > 0 }),
		Commits:     series(func(p Point) (float64, bool) { return p.Commits / p.CommitSeconds, p.CommitSeconds > 0 }),
		LagBytes:    series(func(p Point) (float64, bool) { return float64(p.LagBytes), p.HasLag }),
		Connections: series(func(p Point) (float64, bool) { return float64(p.Connections), true }),
		Waits:       []WaitSeries{},
		Marks:       marksSince(rec, g.Start),
	}
	activeIn := func(events []string) Series {
		return series(func(p Point) (float64, bool) { return sumOf(p.Waits, events) / p.Seconds, true })
	}
	seconds, ranked := rankWaits(points)
	charts.Active = activeIn(ranked)
	addWaits := func(name string, events []string) {
		share := round(sumOf(seconds, events) / sumOf(seconds, ranked))
		charts.Waits = append(charts.Waits, WaitSeries{Name: name, Share: share, Series: activeIn(events)})
	}
	for i, event := range ranked {
		if i == maxWaits {
			addWaits(otherWaits, ranked[i:])
			break
		}
		addWaits(event, ranked[i:i+1])
	}
	return charts
}

// rankWaits returns the total seconds of each wait event, and the events in descending order of those.
func rankWaits(points []Point) (seconds map[string]float64, ranked []string) {
	seconds = map[string]float64{}
	for _, p := range points {
		for _, event := range slices.Sorted(maps.Keys(p.Waits)) {
			seconds[event] += p.Waits[event]
		}
	}
	ranked = slices.Sorted(maps.Keys(seconds))
	slices.SortStableFunc(ranked, func(a, b string) int { return cmp.Compare(seconds[b], seconds[a]) })
	return seconds, ranked
}

func sumOf(seconds map[string]float64, events []string) (sum float64) {
	for _, event := range events {
		sum += seconds[event]
	}
	return sum
}

// marksSince returns Charts.Marks, as far as the cluster state still has the events and revisions.
func marksSince(rec *state.Record, start time.Time) []Mark {
	marks := []Mark{}
	// replacing is set between the first event of a failover or switchover and its choice of a primary. The first primary
	// of a cluster and that of a restore have no such event.
	replacing := false
	for _, e := range rec.Events {
		if e.Kind == state.EventFailover {
			replacing = true
		}
		if endsRestore(e) {
			marks = append(marks, Mark{At: e.At, Kind: MarkRestore, Text: "Restore, with primary " + e.Node})
		}
		if e.Kind != state.EventPrimary {
			continue
		}
		switch {
		case !e.Planned:
			marks = append(marks, Mark{At: e.At, Kind: MarkFailover, Text: "Failover to " + e.Node})
		case replacing:
			marks = append(marks, Mark{At: e.At, Kind: MarkSwitchover, Text: "Switchover to " + e.Node})
		}
		replacing = false
	}
	for _, r := range rec.History {
		text := fmt.Sprint("Revision ", r.Number)
		if subject, _, _ := strings.Cut(r.Message, "\n"); subject != "" {
			text += ": " + subject
		}
		marks = append(marks, Mark{At: r.At, Kind: MarkChange, Text: text, Revision: r.Number})
	}
	marks = slices.DeleteFunc(marks, func(m Mark) bool { return m.At.Before(start) })
	slices.SortStableFunc(marks, func(a, b Mark) int { return a.At.Compare(b.At) })
	return marks
}

// endsRestore reports whether the event is that of a restored primary that accepts writes.
func endsRestore(e state.Event) bool {
	// The start of a restore is a warning. It gets no mark, because the restore may still be canceled.
	if e.Kind != state.EventRestore || e.Severity != state.Info {
		return false
	}
	// The end of a copy's isolation has no node, and the end of its condition has a topic.
	return e.Node != "" && e.Topic == ""
}
