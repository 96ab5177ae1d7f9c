package svg

import (
	"math"
	"strconv"
)

// Chart is a horizontal bar chart.
type Chart struct {
	Title, Note string
	// Logarithmic puts all groups on one logarithmic scale. Otherwise each group has a linear scale from zero to its
	// largest value.
	Logarithmic bool
	Groups      []Group
}

// Group is a set of bars under one heading. A group without bars is omitted.
type Group struct {
	Name string
	// Unit is printed after each value.
	Unit string
	Bars []Bar
}

// Bar is a value, or a range of values. It is drawn up to Highest.
type Bar struct {
	Label           string
	Lowest, Highest float64
	// Color is the number of a color class, from 0 to 4.
	Color int
}

const (
	barsLeft  = 250.0
	barsWidth = 500.0
	rowHeight = 21.0
)

// Draw returns the chart as SVG, or "" if it has no bars.
func (c Chart) Draw() string {
	var to Canvas
	to.Text("title", "start", 20, 30, c.Title)
	to.Text("quiet", "start", 20, 49, c.Note)
	y, drawn := 62.0, 0
	for _, g := range c.Groups {
		if len(g.Bars) == 0 {
			continue
		}
		drawn++
		y += 24
		to.Text("strong", "start", 20, y, g.Name)
		y += 8
		position := g.linear()
		if c.Logarithmic {
			position = logarithmic
		}
		for _, b := range g.Bars {
			end := barsLeft + barsWidth*position(b.Highest)
			to.Text("quiet", "end", barsLeft-10, y+14, b.Label)
			to.Rect("c"+strconv.Itoa(b.Color), barsLeft, y+3, end-barsLeft, rowHeight-6)
			to.Text("", "start", end+8, y+14, FormatRange(b.Lowest, b.Highest)+" "+g.Unit)
			y += rowHeight
		}
	}
	if drawn == 0 {
		return ""
	}
	return to.Picture(y+16, c.Title)
}

// linear returns a scale that maps zero to 0 and the group's largest value to 1.
func (g Group) linear() func(float64) float64 {
	largest := 0.0
	for _, b := range g.Bars {
		largest = max(largest, b.Highest)
	}
	return func(value float64) float64 { return value / largest }
}

// logarithmic maps 0.05 and less to about 0, and 100 and more to 1.
func logarithmic(value float64) float64 {
	return min(1, max(0.005, math.Log(value/0.05)/math.Log(100/0.05)))
}

// FormatRange formats a range, or a single number if both ends round to the same value.
func FormatRange(lowest, highest float64) string {
	if low, high := FormatValue(lowest), FormatValue(highest); low != high {
		return low + " to " + high
	}
	return FormatValue(highest)
}

// FormatValue formats a value with up to two decimals, and fewer for larger values.
func FormatValue(value float64) string {
	digits := 2
	switch {
	case value >= 10 && value == math.Trunc(value), value >= 100:
		digits = 0
	case value >= 2:
		digits = 1
	}
	return strconv.FormatFloat(value, 'f', digits, 64)
}
