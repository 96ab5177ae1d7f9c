package endpoint

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/state"
)

// path is one that a node reports as lossy.
type path struct {
	from, to string
	service  state.Service
}

const postgres, pooler = state.ServiceReplication, state.ServicePooler

// pooled returns the cluster of record with the given holder, and reports that have no fault other than lossy paths.
func pooled(holder string, lossy ...path) (*state.Record, state.Observed) {
	rec, obs := record(), state.Observed{Nodes: map[string]state.NodeView{}}
	rec.Format = state.RecordFormat
	rec.Endpoint.Node = holder
	for _, n := range rec.Spec.Nodes {
		r := state.Report{NetworkFacts: state.NetworkFacts{Pooler: &state.PoolerReport{}, Endpoint: &state.EndpointReport{}}}
		for _, p := range lossy {
			if p.from == n.Name {
				r.Paths = append(r.Paths, state.PathResult{Link: state.Link{To: p.to, Service: p.service}, Quality: state.PathLossy})
			}
		}
		obs.Nodes[n.Name] = state.NodeView{Reachable: true, Report: r}
	}
	return rec, obs
}

// heartbeating is the evidence of a holder whose heartbeats arrive, and name the current primary.
var heartbeating = Evidence{Primary: "a"}

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func destination(move *state.MoveEndpoint) string {
	if move == nil {
		return ""
	}
	return move.To
}

func TestPooledEndpointLeavesAPoorNetwork(t *testing.T) {
	for _, c := range []struct {
		rule, holder, want string
		lossy              []path
	}{
		{"all paths are good", "b", "", nil},
		{"the holder reaches the primary poorly", "b", "a", []path{{"b", "a", postgres}}},
		{"all nodes do", "b", "", []path{{"b", "a", postgres}, {"c", "a", postgres}}},
		{"the primary's pooler is no better", "b", "c", []path{{"b", "a", postgres}, {"b", "a", pooler}, {"c", "a", pooler}}},
		{"no pooler is better", "b", "", []path{
			{"b", "a", postgres}, {"b", "a", pooler}, {"c", "a", pooler}, {"a", "c", pooler}, {"b", "c", pooler},
		}},
		{"the others reach its pooler poorly", "b", "a", []path{{"a", "b", pooler}, {"c", "b", pooler}}},
		{"only one does", "b", "", []path{{"c", "b", pooler}}},
		{"the holder is a lossy primary", "a", "b", []path{
			{"b", "a", pooler}, {"c", "a", pooler}, {"b", "a", postgres}, {"c", "a", postgres},
		}},
		{"a firewall separates all poolers", "b", "", []path{
			{"a", "b", pooler}, {"c", "b", pooler}, {"b", "a", pooler}, {"c", "a", pooler}, {"a", "c", pooler}, {"b", "c", pooler},
		}},
	} {
		rec, obs := pooled(c.holder, c.lossy...)
		var w Watch
		w.Next(rec, obs, heartbeating, start)
		if got := destination(w.Next(rec, obs, heartbeating, start.Add(time.Minute)).Move); got != c.want {
			t.Errorf("%s: node %q, want %q", c.rule, got, c.want)
		}
	}
}

func TestTheHolderMayOnlyBeTheFirstToNoticeASlowNetwork(t *testing.T) {
	rec, first := pooled("b", path{"b", "a", postgres})
	_, all := pooled("b", path{"b", "a", postgres}, path{"c", "a", postgres})
	var w Watch
	for second, obs := range []state.Observed{first, first, first, first, all, all, first, first} {
		if move := w.Next(rec, obs, heartbeating, start.Add(time.Duration(second)*time.Second)).Move; move != nil {
			t.Errorf("after %d s: got %+v, want no move", second, move)
		}
	}
}

func TestOnlyASuspicionCausesAComparison(t *testing.T) {
	silent := func(_ *state.Record, holder *state.NodeView, _ *Evidence) { holder.Reachable = false }
	unchanged := func(*state.Record, *state.NodeView, *Evidence) {}
	poorlyReached := []path{{"a", "b", postgres}, {"c", "b", postgres}}
	for _, c := range []struct {
		rule   string
		lossy  []path
		change func(*state.Record, *state.NodeView, *Evidence)
		want   bool
	}{
		{"the cluster is healthy", nil, unchanged, false},
		{"the holder sends heartbeats, but no reports", nil, silent, true},
		{"it follows another primary", nil, func(_ *state.Record, _ *state.NodeView, e *Evidence) { e.Primary = "b" }, true},
		{"its own session fails", nil, func(_ *state.Record, v *state.NodeView, _ *Evidence) {
			v.Report.Endpoint.SessionError = "timeout"
		}, true},
		{"it reaches the primary poorly", []path{{"b", "a", postgres}}, unchanged, true},
		{"the others reach its server poorly", poorlyReached, unchanged, true},
		{"a load explains that", poorlyReached, func(_ *state.Record, v *state.NodeView, _ *Evidence) {
			v.Report.Saturated = true
		}, false},
		{"the cluster is paused", poorlyReached, func(r *state.Record, _ *state.NodeView, _ *Evidence) { r.Pause = &state.Pause{} }, false},
		{"there is no primary", poorlyReached, func(r *state.Record, _ *state.NodeView, _ *Evidence) { r.Primary = "" }, false},
		{"a member may lack the call", poorlyReached, func(r *state.Record, _ *state.NodeView, _ *Evidence) { r.Format = 8 }, false},
	} {
		rec, obs := pooled("b", c.lossy...)
		holder, evidence := obs.Nodes["b"], heartbeating
		c.change(rec, &holder, &evidence)
		obs.Nodes["b"] = holder
		var want Step
		if c.want {
			want.Compare = &Comparison{Holder: "b", Candidates: []string{"a", "c"}, Timeout: rec.Timeouts().Lease}
		}
		var w Watch
		if diff := cmp.Diff(want, w.Next(rec, obs, evidence, start)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.rule, diff)
		}
		if got := w.Next(rec, obs, evidence, start.Add(time.Second)); got.Compare != nil {
			t.Errorf("%s: got %+v a second later, want no further comparison", c.rule, got.Compare)
		}
	}
}

func TestConclude(t *testing.T) {
	comparison := Comparison{Holder: "b", Candidates: []string{"a", "c"}}
	only := func(passed ...string) Finding { return Finding{HolderError: "timeout", Passed: passed} }
	type findings = map[string]Finding
	for _, c := range []struct {
		rule, want string
		findings   findings
	}{
		{"both candidates pass", "a", findings{"a": only("a", "c"), "c": only("a", "c")}},
		{"the first works only for itself", "c", findings{"a": only("a", "c"), "c": only("c")}},
		{"each works only for itself", "", findings{"a": only("a"), "c": only("c")}},
		{"no pooler works", "", findings{"a": only(), "c": only()}},
		{"only one observer responds", "", findings{"a": only("a", "c")}},
		{"the holder works for another node", "", findings{"a": only("a"), "b": only("a"), "c": {}}},
		{"the holder works only for itself", "a", findings{"a": only("a"), "b": {}, "c": only("a")}},
		{"the holder is the second observer", "a", findings{"a": only("a"), "b": only("a")}},
	} {
		rec, obs := pooled("b")
		if got := destination(Conclude(rec, rec, obs, comparison, c.findings)); got != c.want {
			t.Errorf("%s: node %q, want %q", c.rule, got, c.want)
		}
	}
	for event, change := range map[string]func(*state.Record, *state.PoolerReport){
		"a new term":   func(rec *state.Record, _ *state.PoolerReport) { rec.Term++ },
		"a pause":      func(rec *state.Record, _ *state.PoolerReport) { rec.Pause = &state.Pause{} },
		"another move": func(rec *state.Record, _ *state.PoolerReport) { rec.Endpoint.Term++ },
		"a hold":       func(_ *state.Record, holder *state.PoolerReport) { holder.Held = true },
	} {
		began, obs := pooled("b")
		rec := *began
		change(&rec, obs.Nodes["b"].Report.Pooler)
		if got := Conclude(began, &rec, obs, comparison, findings{"a": only("a"), "c": only("a")}); got != nil {
			t.Errorf("after %s: got %+v, want no move", event, got)
		}
	}
}
