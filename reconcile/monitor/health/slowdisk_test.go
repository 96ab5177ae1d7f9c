package health_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestSlowDisks(t *testing.T) {
	const stay = "another primary would not help"
	for _, rule := range []struct {
		name string
		// wal is the flush time of each node's WAL disk, in milliseconds. The first node is the primary.
		wal        []time.Duration
		want, text string
	}{
		{"rotating disks", []time.Duration{12, 11, 12}, "", ""},
		{"the primary", []time.Duration{50, 1, 1}, "a error", "the disk with WAL (/wal) is slow"},
		{"the primary stands out", []time.Duration{12, 1, 1}, "a error", "run ramctrl switchover --to b"},
		{"a standby that commits do not need", []time.Duration{1, 50, 1}, "b warning", ""},
		{"all standbys", []time.Duration{1, 50, 500}, "b error, c error", "commits wait for it"},
		{"all nodes", []time.Duration{50, 50, 50}, "a error, b error, c error", stay},
		{"the next primary would have only slow standbys", []time.Duration{50, 50, 1}, "a error, b warning", stay},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b c")
			obs := w.Observed()
			for i, name := range []string{"a", "b", "c"} {
				took := rule.wal[i] * time.Millisecond
				v := obs.Nodes[name]
				v.Report.DiskSpeeds = []state.DiskSpeed{
					{Path: "/data", Contents: []state.DiskUse{state.UseData}, Latest: 1, Sustained: 1},
					{Path: "/wal", Contents: []state.DiskUse{state.UseWAL}, Latest: took, Sustained: took},
				}
				obs.Nodes[name] = v
			}
			found := health.Of(w.Record, obs, planner.Plan{}, true).Select("slow_disk")
			var got []string
			for _, c := range found {
				got = append(got, fmt.Sprint(c.Node, " ", c.Severity))
			}
			if strings.Join(got, ", ") != rule.want || !strings.Contains(fmt.Sprint(found.Texts()), rule.text) {
				t.Errorf("got %q with %q, want %q with %q", got, found.Texts(), rule.want, rule.text)
			}
		})
	}
}
