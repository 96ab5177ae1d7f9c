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

// recordedRun is one failover as seen by a client: the fault, the affected primary, and the times of each node's
// acknowledged writes in milliseconds after the fault. testscripts/plot draws it.
type recordedRun struct {
	Event   string               `json:"event"`
	Primary string               `json:"primary"`
	Writes  map[string][]float64 `json:"writes"`
}

// TestRecordFailover records failovers for the chart in README.md, in the file named by RAM_PICTURE; "make picture"
// runs it. For each fault, it makes five runs and keeps the one with the median outage.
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

// writesByNode returns the times of each node's acknowledged writes, in milliseconds after begin, from -550 to 2050.
func (c *Cluster) writesByNode(l *Ledger, begin time.Time) map[string][]float64 {
	writes := map[string][]float64{}
	for _, w := range l.Writes {
		at := w.Ended.Sub(begin)
		if w.Outcome != Acknowledged || at < -550*time.Millisecond || at > 2050*time.Millisecond {
			continue
		}
		for _, name := range c.Nodes() {
			if strings.HasPrefix(w.Tenure, c.Host(name)+":") {
				writes[name] = append(writes[name], float64(at.Round(100*time.Microsecond).Microseconds())/1000)
			}
		}
	}
	return writes
}
