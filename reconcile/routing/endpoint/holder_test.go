package endpoint

import (
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// record returns a cluster whose primary a holds the endpoint in term 5.
func record() *state.Record {
	c := spec.NewCluster("demo")
	for i, name := range []string{"a", "b", "c"} {
		c.Nodes = append(c.Nodes, spec.NewNode(name, i+1))
	}
	c.Endpoint = &spec.Endpoint{Address: "10.0.0.10"}
	return &state.Record{Spec: c, Revision: 2, Primary: "a", Endpoint: state.EndpointHolder{Node: "a", Term: 5}}
}

func TestDecide(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	soon, later, past := now.Add(time.Second), now.Add(2*time.Second), now.Add(-time.Second)
	grant := func(node string, term, revision uint64, until time.Time) Grant {
		return Grant{state.EndpointHolder{Node: node, Term: term}, revision, until}
	}
	for _, c := range []struct {
		rule   string
		host   Host
		action Action
		until  time.Time
	}{
		{"the stored state alone does not suffice", Host{Node: "a"}, Expire, time.Time{}},
		{"the leader confirms the holder", Host{Node: "a", Grant: grant("a", 5, 2, soon)}, Hold, soon},
		{"the primary's lease suffices", Host{Node: "a", PrimaryLease: soon}, Hold, soon},
		{"the later lease counts", Host{Node: "a", Grant: grant("a", 5, 2, later), PrimaryLease: soon}, Hold, later},
		{"both leases have ended", Host{Node: "a", Grant: grant("a", 5, 2, past), PrimaryLease: past}, Expire, time.Time{}},
		{"a grant of an earlier term is void", Host{Node: "a", Grant: grant("a", 3, 2, soon)}, Expire, time.Time{}},
		{"an outdated spec may have another address", Host{Node: "a", Grant: grant("a", 5, 3, soon)}, Expire, time.Time{}},
		{"a new revision does not interrupt", Host{Node: "a", Grant: grant("a", 5, 1, soon), Served: 5}, Hold, soon},
		{"a later holder overrides the lease", Host{Node: "a", Grant: grant("b", 6, 2, soon), PrimaryLease: soon}, Release, time.Time{}},
		{"an earlier holder does not", Host{Node: "a", Grant: grant("b", 4, 2, soon), PrimaryLease: soon}, Hold, soon},
		{"an old holder awaits its successor", Host{Node: "b", Grant: grant("a", 5, 2, soon), Served: 4, Replaced: 3}, Expire, time.Time{}},
		{"and releases when that serves", Host{Node: "b", Grant: grant("b", 4, 2, soon), Served: 4, Replaced: 5}, Release, time.Time{}},
		{"a holder that returns holds again", Host{Node: "a", Grant: grant("a", 5, 2, soon), Served: 3, Replaced: 4}, Hold, soon},
		{"a new process may replay an earlier holder", Host{Node: "b"}, Expire, time.Time{}},
		{"and releases when the leader agrees", Host{Node: "b", Grant: grant("a", 5, 2, soon)}, Release, time.Time{}},
	} {
		if action, until := Decide(record(), c.host, now); action != c.action || !until.Equal(c.until) {
			t.Errorf("%s: %s until %s, want %s until %s", c.rule, action, until, c.action, c.until)
		}
	}
}

func TestAnAddressThatNoSuccessorTakesIsReleasedAtOnce(t *testing.T) {
	rec := record()
	rec.Spec.Nodes[1].Site, rec.Spec.Endpoint.SiteAddresses = "west", map[string]string{"west": "10.1.0.10"}
	for node, want := range map[string]Action{"b": Release, "c": Expire} {
		if action, _ := Decide(rec, Host{Node: node, Served: 4}, time.Time{}); action != want {
			t.Errorf("node %s: got %s, want %s", node, action, want)
		}
	}
}

func TestSuccessorHasAWorkingPooler(t *testing.T) {
	for _, c := range []struct {
		rule, want string
		change     func(*state.Record, *state.NodeView)
	}{
		{"the primary is preferred", "c", func(*state.Record, *state.NodeView) {}},
		{"there is no primary", "b", func(rec *state.Record, _ *state.NodeView) { rec.Primary = "" }},
		{"it is unreachable", "b", func(_ *state.Record, v *state.NodeView) { v.Reachable = false }},
		{"its pooler fails", "b", func(_ *state.Record, v *state.NodeView) { v.Report.Pooler.Problem = "port" }},
		{"it lacks privileges", "b", func(_ *state.Record, v *state.NodeView) { v.Report.Endpoint.Problem = "denied" }},
		{"the others are passive", "", func(rec *state.Record, _ *state.NodeView) {
			rec.Primary, rec.ActiveSite = "a", "east"
			rec.Spec.Nodes[0].Site, rec.Spec.Nodes[1].Site, rec.Spec.Nodes[2].Site = "east", "west", "west"
		}},
	} {
		rec, obs := record(), state.Observed{Nodes: map[string]state.NodeView{}}
		rec.Primary = "c"
		for _, n := range rec.Spec.Nodes {
			view := state.NodeView{Reachable: true, Report: state.Report{
				NetworkFacts: state.NetworkFacts{Pooler: &state.PoolerReport{}, Endpoint: &state.EndpointReport{}},
			}}
			if n.Name == "c" {
				c.change(rec, &view)
			}
			obs.Nodes[n.Name] = view
		}
		if got := Successor(rec, obs); got != c.want {
			t.Errorf("%s: node %q, want %q", c.rule, got, c.want)
		}
	}
}

func TestEndpointFollowsThePrimaryUnlessItIsPooled(t *testing.T) {
	apply := func(rec *state.Record, cmd state.Command) (state.EndpointHolder, error) {
		rec.Format, rec.Cluster, rec.ClusterID = state.RecordFormat, "demo", "id"
		next, err := state.Transition(rec, cmd)
		return next.Endpoint, err
	}
	pool := func(rec *state.Record) { rec.Spec.Pooler = new(spec.NewPooler()) }
	for _, c := range []struct {
		rule   string
		change func(*state.Record)
		want   state.EndpointHolder
	}{
		{"a new primary", func(rec *state.Record) { rec.Primary, rec.Term = "b", 9 }, state.EndpointHolder{Node: "b", Term: 9}},
		{"no primary", func(rec *state.Record) { rec.Primary = "" }, state.EndpointHolder{Node: "a", Term: 5}},
		{"pooled", func(rec *state.Record) { pool(rec); rec.Primary = "b" }, state.EndpointHolder{Node: "a", Term: 5}},
		{"the pooled holder is removed", func(rec *state.Record) {
			pool(rec)
			rec.Primary, rec.Spec.Nodes = "b", rec.Spec.Nodes[1:]
		}, state.EndpointHolder{Node: "b", Term: 6}},
		{"another site is active", func(rec *state.Record) {
			pool(rec)
			rec.Primary, rec.Spec.Nodes[0].Site, rec.Spec.Nodes[1].Site, rec.Spec.Nodes[2].Site = "b", "east", "west", "west"
		}, state.EndpointHolder{Node: "b", Term: 6}},
		{"the block is removed", func(rec *state.Record) { rec.Spec.Endpoint = nil }, state.EndpointHolder{Term: 5}},
	} {
		rec := record()
		c.change(rec)
		if got, err := apply(rec, state.Command{DeferSpec: &state.DeferSpec{}}); err != nil || got != c.want {
			t.Errorf("%s: %+v, %v; want %+v", c.rule, got, err, c.want)
		}
	}

	rec := record()
	move := state.Command{MoveEndpoint: &state.MoveEndpoint{From: rec.Endpoint, To: "c"}}
	if _, err := apply(rec, move); err == nil || MayMove(rec) {
		t.Error("an endpoint without poolers moves away from the primary")
	}
	pool(rec)
	if got, err := apply(rec, move); err != nil || !MayMove(rec) || got != (state.EndpointHolder{Node: "c", Term: 6}) {
		t.Errorf("a pooled endpoint has moved to %+v: %v", got, err)
	}
	rec.Endpoint.Term++
	if _, err := apply(rec, move); err == nil {
		t.Error("a move from an earlier term is accepted")
	}
}

func TestAContestedPooledEndpointNeedsTheLeader(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	host := Host{Node: "a", PrimaryLease: now.Add(time.Second), Served: 5, Contested: true}
	rec := record()
	if action, _ := Decide(rec, host, now); action != Hold {
		t.Errorf("an endpoint that moves only with the primary: got %s, want %s", action, Hold)
	}
	rec.Spec.Pooler = &spec.Pooler{}
	if action, _ := Decide(rec, host, now); action != Expire {
		t.Errorf("a pooled endpoint: got %s, want %s", action, Expire)
	}
}
