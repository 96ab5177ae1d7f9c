package main

import (
	"math"
	"strconv"
)

// chart is a horizontal bar chart of benchmark results.
type chart struct {
	file, title, note string
	// logarithmic puts all groups on one logarithmic scale. Otherwise each group has a linear scale from zero to its
	// largest value.
	logarithmic bool
	groups      []group
}

type group struct {
	name string
	// unit is printed after each value. Benchmark results are divided by per.
	unit string
	per  float64
	rows []row
}

// row is one bar. Each key is a benchmark name and a unit, separated by a space.
type row struct {
	label string
	keys  []string
	color int // the number of a color class in style
}

const (
	chartWidth = 860.0
	barsLeft   = 250.0
	barsWidth  = 500.0
	rowHeight  = 21.0
)

// draw returns the chart as SVG, or "" if there are no results for it.
func (c chart) draw(measured results) string {
	var to canvas
	to.text("title", "start", 20, 30, c.title)
	to.text("quiet", "start", 20, 49, c.note)
	y, drawn := 62.0, 0
	for _, g := range c.groups {
		rows := g.measured(measured)
		if len(rows) == 0 {
			continue
		}
		drawn++
		y += 24
		to.text("strong", "start", 20, y, g.name)
		y += 8
		position := g.linear(measured, rows)
		if c.logarithmic {
			position = logarithmic
		}
		for _, r := range rows {
			lowest, highest, _ := measured.span(r.keys)
			lowest, highest = lowest/g.per, highest/g.per
			end := barsLeft + barsWidth*position(highest)
			to.text("quiet", "end", barsLeft-10, y+14, r.label)
			to.rect("c"+strconv.Itoa(r.color), barsLeft, y+3, end-barsLeft, rowHeight-6)
			to.text("", "start", end+8, y+14, formatRange(lowest, highest)+" "+g.unit)
			y += rowHeight
		}
	}
	if drawn == 0 {
		return ""
	}
	return to.picture(chartWidth, y+16, c.title)
}

func (g group) measured(measured results) []row {
	var rows []row
	for _, r := range g.rows {
		if _, _, ok := measured.span(r.keys); ok {
			rows = append(rows, r)
		}
	}
	return rows
}

// linear returns a scale that maps zero to 0 and the rows' largest value to 1.
func (g group) linear(measured results, rows []row) func(float64) float64 {
	largest := 0.0
	for _, r := range rows {
		_, highest, _ := measured.span(r.keys)
		largest = max(largest, highest/g.per)
	}
	return func(value float64) float64 { return value / largest }
}

// logarithmic maps 0.05 to about 0 and 100 to 1.
func logarithmic(value float64) float64 {
	return max(0.005, math.Log(value/0.05)/math.Log(100/0.05))
}

// formatRange formats a range, or a single number if both ends round to the same value.
func formatRange(lowest, highest float64) string {
	if low, high := formatValue(lowest), formatValue(highest); low != high {
		return low + " to " + high
	}
	return formatValue(highest)
}

// formatValue formats a value with up to two decimals, and fewer for larger values.
func formatValue(value float64) string {
	digits := 2
	switch {
	case value >= 10 && value == math.Trunc(value), value >= 100:
		digits = 0
	case value >= 2:
		digits = 1
	}
	return strconv.FormatFloat(value, 'f', digits, 64)
}
