package daemon

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestANodeSupportsOneTakeoverAtATime(t *testing.T) {
	var r reservation
	began := time.Now()
	for _, step := range []struct {
		after         time.Duration
		founder, want string
	}{{0, "", ""}, {0, "d", "d"}, {time.Second, "", "d"}, {time.Second, "e", "d"}, {2 * reservationPeriod, "e", "e"}} {
		if got := r.offer(step.founder, began.Add(step.after)); got != step.want {
			t.Errorf("%+v: the node supports %q", step, got)
		}
	}
}

func TestNoNodeJoinsAGroupThatATakeoverHasSuperseded(t *testing.T) {
	j := joiner{store: statestore.New(statestore.NewFSM(), nil)}
	nodes := []spec.Node{{Name: "old"}, {Name: "new"}}
	responses := map[string]peer.NodeInfo{"old": {Superseded: []string{"1"}}, "new": {Superseded: []string{"1", "2"}}}
	if got := j.inNewestGroup(nodes, responses); len(got) != 1 || got[0].Name != "new" {
		t.Errorf("a node with an empty disk would join through %v", got)
	}
	delete(responses, "new")
	j.superseded.Mark = "2"
	if got := j.inNewestGroup(nodes[:1], responses); len(got) != 0 {
		t.Errorf("a node that has left the old group would rejoin it through %v", got)
	}
}

func TestWhichMembersAreSearchedForATakeover(t *testing.T) {
	rec := &state.Record{Primary: "a", Members: map[string]state.Member{"a": {}, "b": {}, "d": {}}}
	rec.Absent = []state.AbsentMember{{Member: state.Member{Name: "e"}}}
	views := map[string]state.NodeView{"a": {Reachable: true}}
	for rule, c := range map[string]struct {
		searcher
		want []string
	}{
		"a follower":                              {searcher{name: "b"}, nil},
		"a follower that has just started":        {searcher{name: "b", first: true}, []string{"a", "d", "e"}},
		"a voter whose leader has left the group": {searcher{name: "b", leaderSilence: takeoverInterval}, []string{"a", "d", "e"}},
		"the primary":                             {searcher{name: "a"}, []string{"b", "d", "e"}},
		"the leader":                              {searcher{name: "b", leads: true, views: views, leaderSilence: time.Hour}, []string{"d", "e"}},
	} {
		if got := slices.Sorted(maps.Keys(c.toSearch(rec))); !slices.Equal(got, c.want) {
			t.Errorf("%s queries %v, want %v", rule, got, c.want)
		}
	}
}

func TestASpecChangedAfterATakeoverHasTheNewestAddresses(t *testing.T) {
	at := func(name, host string) spec.Node { return spec.Node{Name: name, Host: host} }
	j := joiner{dataDir: t.TempDir()}
	j.start.Spec = &spec.Cluster{Nodes: []spec.Node{at("a", "outdated"), at("b", "edited"), at("d", "added")}}
	err := statedir.WriteJSON(supersessionPath(j.dataDir), supersession{
		Nodes:   []spec.Node{at("a", "applied"), at("b", "applied"), at("c", "applied")},
		Started: []spec.Node{at("a", "outdated"), at("b", "applied")},
	})
	if err := errors.Join(err, j.loadSupersession()); err != nil {
		t.Fatal(err)
	}
	want := []spec.Node{at("a", "applied"), at("b", "edited"), at("c", "applied"), at("d", "added")}
	if diff := cmp.Diff(want, j.start.Spec.Nodes); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
