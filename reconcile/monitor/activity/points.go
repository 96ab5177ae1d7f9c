package activity

import (
	"slices"
	"time"
)

// The limits of a chart's period.
const (
	MinPeriod = time.Minute
	MaxPeriod = 24 * time.Hour
)

// maxSteps limits the steps in a period.
const maxSteps = 300

// Grid divides a period into equal steps, and selects the spans of a chart.
type Grid struct {
	Start time.Time     `json:"start"`
	Step  time.Duration `json:"step_ns"`
	Steps int           `json:"steps"`
	// Node selects the spans of one node. If it is empty, it selects those of each primary.
	Node string `json:"node,omitempty"`
}

// GridOf returns the grid whose last step includes now. The period must be within MinPeriod and MaxPeriod. The steps
// begin at multiples of their length, so that a point keeps its value when a chart is refreshed.
func GridOf(now time.Time, period time.Duration, node string) Grid {
	var step time.Duration
	for _, seconds := range []time.Duration{10, 15, 30, 60, 120, 300} {
		step = seconds * time.Second
		if period/step <= maxSteps {
			break
		}
	}
	steps := period / step
	return Grid{Start: now.UTC().Truncate(step).Add(-steps * step), Step: step, Steps: int(steps) + 1, Node: node}
}

// startOf returns the start of a step. For Steps, that is the end of the grid.
func (g Grid) startOf(step int) time.Time { return g.Start.Add(time.Duration(step) * g.Step) }

func (g Grid) selects(s Span) bool {
	if g.Node == "" {
		return s.Primary
	}
	return s.Node == g.Node
}

// Point is the load in one step of a grid. The zero value is a gap.
type Point struct {
	// Seconds is the part of the step that spans cover. CommitSeconds is the part in which the commits are known, and
	// Commits is their number.
	Seconds       float64 `json:"seconds,omitempty"`
	CommitSeconds float64 `json:"commit_seconds,omitempty"`
	Commits       float64 `json:"commits,omitempty"`
	// LagBytes and Connections are the highest values of those spans. HasLag is set if any has a lag.
	HasLag      bool  `json:"has_lag,omitempty"`
	LagBytes    int64 `json:"lag_bytes,omitempty"`
	Connections int   `json:"connections,omitempty"`
	// Waits has the seconds that sessions have spent in each wait event.
	Waits map[string]float64 `json:"waits,omitempty"`
}

// Points returns a point for each step. The spans may be in any order. Where they overlap, as a span and its copy do,
// the one that begins first counts.
func (g Grid) Points(spans []Span) []Point {
	spans = slices.DeleteFunc(slices.Clone(spans), func(s Span) bool { return !g.selects(s) })
	slices.SortStableFunc(spans, func(a, b Span) int { return a.From.Compare(b.From) })
	points := make([]Point, g.Steps)
	// The time before position has been counted, or is a gap.
	position := g.Start
	for _, s := range spans {
		if s.From.After(position) {
			position = s.From
		}
		for position.Before(s.To) && position.Before(g.startOf(g.Steps)) {
			step := int(position.Sub(g.Start) / g.Step)
			end := g.startOf(step + 1)
			if s.To.Before(end) {
				end = s.To
			}
			points[step].add(s, end.Sub(position).Seconds())
			position = end
		}
	}
	return points
}

// add adds the given seconds of a span.
func (p *Point) add(s Span, seconds float64) {
	p.Seconds += seconds
	p.Connections = max(p.Connections, s.Connections)
	if s.Commits != Unknown {
		p.CommitSeconds += seconds
		p.Commits += s.Commits * seconds
	}
	if s.LagBytes != Unknown {
		p.HasLag = true
		p.LagBytes = max(p.LagBytes, s.LagBytes)
	}
	for event, sessions := range s.Waits {
		if p.Waits == nil {
			p.Waits = map[string]float64{}
		}
		p.Waits[event] += float64(sessions) * seconds
	}
}

// MostComplete returns, for each step, the point that covers the most time among the results of Points on several nodes.
// A node lacks the spans of a time in which it was down.
func (g Grid) MostComplete(ofNodes [][]Point) []Point {
	best := make([]Point, g.Steps)
	for _, points := range ofNodes {
		for step, p := range points[:min(len(points), g.Steps)] {
			if p.Seconds > best[step].Seconds {
				best[step] = p
			}
		}
	}
	return best
}
