package activity

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func at(seconds int) time.Time { return time.Date(2027, 1, 1, 0, 0, seconds, 0, time.UTC) }

func TestRecorder(t *testing.T) {
	c := &spec.Cluster{Nodes: []spec.Node{{Name: "a"}, {Name: "b"}, {Name: "late", Delay: spec.Duration(time.Hour)}}}
	sample := func(seconds int, commits int64, sessions ...pg.Backend) contention.Sample {
		own := pg.Backend{Type: pg.BackendClient, Application: "ramd", State: "active", StateChanged: at(seconds)}
		return contention.Sample{
			Node: "a", Commits: commits, Activity: pg.Activity{At: at(seconds), Backends: append(sessions, own)},
		}
	}
	idleSince := func(seconds int) pg.Backend {
		return pg.Backend{Type: pg.BackendClient, State: "idle", StateChanged: at(seconds)}
	}
	locked := pg.Backend{Type: pg.BackendClient, State: "active", WaitType: "Lock", WaitEvent: "relation"}
	standby := sample(0, 0)
	standby.Server.Recovery = true
	lagging := sample(10, 0)
	lagging.Server = pg.Server{LSN: 1000, Senders: []pg.WALSender{
		{Application: pg.ApplicationName("b"), ReplayLSN: 900},
		{Application: pg.ApplicationName("late"), ReplayLSN: 1},
		{Application: "consumer", ReplayLSN: 1},
	}}
	for _, test := range []struct {
		name    string
		samples []contention.Sample
		want    []string
	}{
		{
			"an idle span grows",
			[]contention.Sample{sample(0, 0, idleSince(-5)), sample(10, 20, idleSince(-5)), sample(20, 60, idleSince(-5))},
			[]string{"0-10 idle=true commits=2 lag=-1 sessions=1 map[]", "0-20 idle=true commits=3 lag=-1 sessions=1 map[]"},
		},
		{
			"a statement between two samples ends it",
			[]contention.Sample{sample(0, 0, idleSince(-5)), sample(10, 0, idleSince(-5)), sample(20, 0, idleSince(15))},
			[]string{"0-10 idle=true commits=0 lag=-1 sessions=1 map[]", "10-20 idle=false commits=0 lag=-1 sessions=1 map[]"},
		},
		{
			"the commits of short sessions are not averaged away",
			[]contention.Sample{sample(0, 0), sample(10, 0), sample(20, 5000)},
			[]string{"0-10 idle=true commits=0 lag=-1 sessions=0 map[]", "10-20 idle=true commits=500 lag=-1 sessions=0 map[]"},
		},
		{
			"a long wait is not idle, and frequent samples are ignored",
			[]contention.Sample{sample(0, 0, locked), sample(1, 0, locked), sample(10, 0, locked, locked)},
			[]string{"0-10 idle=false commits=0 lag=-1 sessions=2 map[Lock:relation:2]"},
		},
		{
			"commits are unknown after a reset",
			[]contention.Sample{sample(0, 50), sample(10, 3)},
			[]string{"0-10 idle=true commits=-1 lag=-1 sessions=0 map[]"},
		},
		{
			"a time without samples is a gap",
			[]contention.Sample{sample(0, 0), sample(10, 0), sample(100, 0), sample(110, 0)},
			[]string{"0-10 idle=true commits=0 lag=-1 sessions=0 map[]", "100-110 idle=true commits=0 lag=-1 sessions=0 map[]"},
		},
		{"no span covers a promotion", []contention.Sample{standby, sample(10, 0)}, nil},
		{
			"the samples continue after the clock was set back",
			[]contention.Sample{sample(100, 0), sample(0, 0), sample(10, 0)},
			[]string{"0-10 idle=true commits=0 lag=-1 sessions=0 map[]"},
		},
		{
			"only standbys without a delay have a lag",
			[]contention.Sample{sample(0, 0), lagging},
			[]string{"0-10 idle=true commits=0 lag=100 sessions=0 map[]"},
		},
	} {
		var r Recorder
		var got []string
		for _, sample := range test.samples {
			next, s, ok := r.Next(c, sample)
			r = next
			if ok {
				got = append(got, fmt.Sprintf("%v-%v idle=%t commits=%v lag=%d sessions=%d %v", s.From.Sub(at(0)).Seconds(),
					s.To.Sub(at(0)).Seconds(), s.Idle, s.Commits, s.LagBytes, s.Connections, s.Waits))
			}
		}
		if diff := cmp.Diff(test.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", test.name, diff)
		}
	}
}

func checkJSON(t *testing.T, name string, value any, want string) {
	t.Helper()
	if got, err := json.Marshal(value); err != nil || string(got) != want {
		t.Errorf("%s:\n got %s, %v\nwant %s", name, got, err, want)
	}
}

func TestChartsAcrossAFailover(t *testing.T) {
	busy := Span{
		From: at(5), To: at(15), Node: "a", Primary: true, Commits: 100, LagBytes: 7, Connections: 4,
		Waits: map[string]int{"CPU": 1, "Lock:tuple": 3},
	}
	onA := []Span{busy, {From: at(-500), To: at(5), Node: "a", Primary: true, Idle: true}}
	// Node b has copied one span twice, and lacks the other.
	onB := []Span{
		{From: at(40), To: at(50), Node: "b", Primary: true, LagBytes: Unknown},
		{From: at(0), To: at(30), Node: "b", Commits: 9, LagBytes: Unknown},
		busy, busy,
	}
	chartsOf := func(node string, now time.Time) Charts {
		g := GridOf(at(61), time.Minute, node)
		return ChartsOf(&state.Record{}, g, g.MostComplete([][]Point{g.Points(onB), g.Points(onA)}), now)
	}
	got := chartsOf("", at(61))
	checkJSON(t, "commits", got.Commits, `{"values":[50,100,null,null,0,null,null],"latest":0,"peak":100}`)
	checkJSON(t, "lag", got.LagBytes, `{"values":[7,7,null,null,null,null,null],"latest":null,"peak":7}`)
	checkJSON(t, "connections", got.Connections.Values, `[4,4,null,null,0,null,null]`)
	checkJSON(t, "active", got.Active.Values, `[2,4,null,null,0,null,null]`)
	checkJSON(t, "top wait", got.Waits[0],
		`{"name":"Lock:tuple","share":0.75,"values":[1.5,3,null,null,0,null,null],"latest":0,"peak":3}`)
	checkJSON(t, "one node", chartsOf("b", at(61)).Commits.Values, `[9,9,9,null,0,null,null]`)
	checkJSON(t, "an old value", chartsOf("", at(90)).Commits.Latest, `null`)
	if got.Empty || !chartsOf("c", at(61)).Empty {
		t.Error("only the charts of a node without samples must be empty")
	}
}

func TestRareWaitEventsAreCombined(t *testing.T) {
	waits := map[string]float64{"a": 80, "b": 70, "c": 60, "d": 50, "e": 40, "f": 30, "g": 20, "h": 10}
	charts := ChartsOf(&state.Record{}, Grid{Step: 10 * time.Second, Steps: 1}, []Point{{Seconds: 10, Waits: waits}}, at(0))
	var got []string
	for _, w := range charts.Waits {
		got = append(got, fmt.Sprint(w.Name, w.Peak))
	}
	checkJSON(t, "waits", got, `["a8","b7","c6","d5","e4","f3","Other3"]`)
}

func TestAGridCoversItsPeriodWithFewSteps(t *testing.T) {
	for period := MinPeriod; period <= MaxPeriod; period += time.Minute {
		g := GridOf(at(77), period, "")
		if g.Steps > maxSteps+1 || !g.startOf(g.Steps).After(at(77)) || g.Start.After(at(77).Add(g.Step-period)) {
			t.Fatalf("%s: %+v", period, g)
		}
	}
}

func TestMarks(t *testing.T) {
	rec := &state.Record{
		Events: []state.Event{
			{At: at(1), Kind: state.EventPrimary, Node: "a", Planned: true},
			{At: at(2), Kind: state.EventFailover},
			{At: at(3), Kind: state.EventPrimary, Node: "b"},
			{At: at(5), Kind: state.EventFailover, Planned: true},
			{At: at(6), Kind: state.EventPrimary, Node: "a", Planned: true},
			{At: at(7), Kind: state.EventRestore, Severity: state.Warning, Node: "b"},
			{At: at(8), Kind: state.EventRestore, Severity: state.Info, Node: "b"},
			{At: at(9), Kind: state.EventRestore, Severity: state.Info},
			{At: at(9), Kind: state.EventRestore, Severity: state.Info, Node: "b", Topic: "isolated"},
		},
		History: []state.Revision{{Number: 1, At: at(-1)}, {Number: 2, At: at(4), Message: "Raise work_mem\n\nBecause."}},
	}
	want := []Mark{
		{At: at(3), Kind: MarkFailover, Text: "Failover to b"},
		{At: at(4), Kind: MarkChange, Text: "Revision 2: Raise work_mem", Revision: 2},
		{At: at(6), Kind: MarkSwitchover, Text: "Switchover to a"},
		{At: at(8), Kind: MarkRestore, Text: "Restore, with primary b"},
	}
	if diff := cmp.Diff(want, marksSince(rec, at(0))); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
