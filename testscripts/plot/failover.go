package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/testscripts/plot/svg"
)

// failover is the recording made by "make picture": failovers as seen by a client that writes every 5 ms.
type failover struct {
	Note string        `json:"note"` // where and when it was recorded
	Runs []recordedRun `json:"runs"`
}

type recordedRun struct {
	Event   string `json:"event"`
	Primary string `json:"primary"` // the node that failed at time zero
	// Writes has the times of acknowledged writes, in milliseconds, by the node that
	// acknowledged them.
	Writes map[string][]float64 `json:"writes"`
}

const (
	from, until = -500.0, 2000.0 // the plotted interval, in ms
	bin         = 25.0           // the width of one bar, in ms
	plotLeft    = 40.0
	plotWidth   = 790.0
	plotHeight  = 90.0
)

func xOf(ms float64) float64 { return plotLeft + plotWidth*(ms-from)/(until-from) }

// drawFailover plots the acknowledged writes and the primary over time, for each run.
func drawFailover(record []byte) (string, error) {
	var f failover
	if err := json.Unmarshal(record, &f); err != nil {
		return "", err
	}
	if len(f.Runs) == 0 {
		return "", errors.New("the recording has no runs")
	}
	var to svg.Canvas
	to.Text("title", "start", 20, 30, "Acknowledged writes of a client that writes every 5 ms, while its primary dies")
	to.Text("quiet", "start", 20, 49, f.Note)
	y := 62.0
	var outages []string
	for _, r := range f.Runs {
		outage, err := r.draw(&to, y)
		if err != nil {
			return "", fmt.Errorf("%s: %w", r.Event, err)
		}
		outages = append(outages, fmt.Sprintf("%s: %s s", r.Event, outage))
		y += plotHeight + 82
	}
	return to.Picture(y+8,
		"Acknowledged writes while a primary is lost. Without a write: "+strings.Join(outages, "; ")), nil
}

// draw plots one run and returns its outage in seconds.
func (r recordedRun) draw(to *svg.Canvas, top float64) (outage string, err error) {
	begin, end := r.gap()
	if math.IsInf(end, 0) || math.IsInf(begin, 0) {
		return "", errors.New("there are no writes before or after the outage")
	}
	outage = strconv.FormatFloat((end-begin)/1000, 'f', 2, 64)
	bottom := top + 30 + plotHeight
	to.Text("strong", "start", 20, top+20, r.Event)
	to.Rect("gap", xOf(begin), top+30, xOf(end)-xOf(begin), plotHeight)
	for i, node := range slices.Sorted(maps.Keys(r.Writes)) {
		writes := r.Writes[node]
		for at := from; at < until; at += bin {
			count := 0
			for _, ms := range writes {
				if ms >= at && ms < at+bin {
					count++
				}
			}
			if height := plotHeight * float64(count) / 7; count > 0 {
				to.Rect("c"+strconv.Itoa(i), xOf(at)+0.5, bottom-height, plotWidth*bin/(until-from)-1, height)
			}
		}
		if len(writes) > 0 {
			first, last := max(from, writes[0]), min(until, writes[len(writes)-1])
			to.Rect("c"+strconv.Itoa(i), xOf(first), bottom+4, xOf(last)-xOf(first), 4)
			to.Text("quiet", "middle", (xOf(first)+xOf(last))/2, bottom+23, "primary "+node)
		}
	}
	to.Line("line", plotLeft, bottom, plotLeft+plotWidth, bottom)
	to.Line("badline", xOf(0), top+24, xOf(0), bottom)
	middle := (xOf(begin) + xOf(end)) / 2
	to.Text("strong", "middle", middle, top+30+plotHeight/2, outage+" s")
	for ms := from; ms <= until; ms += 500 {
		to.Text("quiet", "middle", xOf(ms), bottom+42, strconv.FormatFloat(ms/1000, 'f', 1, 64)+" s")
	}
	return outage, nil
}

// gap returns the longest interval between acknowledged writes that ends after time zero, in milliseconds.
func (r recordedRun) gap() (begin, end float64) {
	var all []float64
	for _, writes := range r.Writes {
		all = append(all, writes...)
	}
	slices.Sort(all)
	begin, end = math.Inf(-1), math.Inf(1)
	longest := 0.0
	for i := 1; i < len(all); i++ {
		if all[i] > 0 && all[i]-all[i-1] > longest {
			longest, begin, end = all[i]-all[i-1], all[i-1], all[i]
		}
	}
	return begin, end
}
