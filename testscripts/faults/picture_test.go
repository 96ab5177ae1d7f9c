package faults

import (
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

// recordedRun is one failover as a client sees it: what happened to which primary, and when
// each node acknowledged writes, in milliseconds from then on. testscripts/plot draws it.
type recordedRun struct {
	Event   string               `json:"event"`
	Primary string               `json:"primary"`
	Writes  map[string][]float64 `json:"writes"`
}

// TestRecordFailover writes failovers to the file that RAM_PICTURE names, for the picture
// in README.md; make picture runs it. Of five runs it takes the one with the median outage.
func TestRecordFailover(t *testing.T) {
	skipIfShort(t)
	path := os.Getenv("RAM_PICTURE")
	if path == "" {
		t.Skip("optional: make picture runs it")
	}
	c := New(t, threeNodes, Defaults)
	c.Form()
	var record struct {
		Note string        `json:"note"`
		Runs []recordedRun `json:"runs"`
	}
	record.Note = fmt.Sprintf("A real run on %s: three hosts as network namespaces of one machine with %d processors, detect = \"1s\", nothing lost",
		time.Now().UTC().Format(time.DateOnly), runtime.NumCPU())
	for _, event := range []struct {
		title  string
		outage outage
	}{
		{"Everything on the primary's host is killed", outages[1]},
		{"PostgreSQL on the primary is killed", outages[0]},
	} {
		type run struct {
			recordedRun
			outage time.Duration
		}
		var runs []run
		for range 5 {
			l, primary, begin := c.recordOutage(event.outage, 2100*time.Millisecond)
			runs = append(runs, run{recordedRun{event.title, primary, c.writesByNode(l, begin)}, l.LongestOutageSince(begin).Length()})
		}
		slices.SortFunc(runs, func(a, b run) int { return int(a.outage - b.outage) })
		for _, r := range runs {
			t.Logf("%s: %s", event.title, r.outage.Round(time.Millisecond))
		}
		record.Runs = append(record.Runs, runs[len(runs)/2].recordedRun)
	}
	text, err := json.Marshal(record)
	c.must(err)
	c.must(os.WriteFile(path, append(text, '\n'), 0o644))
}

// writesByNode returns when each node acknowledged writes, in milliseconds after begin, from
// half a second before it on.
func (c *Cluster) writesByNode(l *Ledger, begin time.Time) map[string][]float64 {
	writes := map[string][]float64{}
	for _, w := range l.Writes {
		at := w.Ended.Sub(begin)
		if w.Outcome != Acknowledged || at < -550*time.Millisecond || at > 2050*time.Millisecond {
			continue
		}
		for _, name := range c.Nodes() {
			if strings.HasPrefix(w.Reign, c.Host(name)+":") {
				writes[name] = append(writes[name], float64(at.Round(100*time.Microsecond).Microseconds())/1000)
			}
		}
	}
	return writes
}
