package endpoint

import (
	"context"
	"encoding/hex"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/routing/endpoint"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// pooledCluster returns a cluster whose primary is a, and whose pooled endpoint is on b.
func pooledCluster() *state.Record {
	c := spec.NewCluster("demo")
	c.Nodes = []spec.Node{spec.NewNode("a", 1), spec.NewNode("b", 2)}
	c.Endpoint, c.Pooler = &spec.Endpoint{Address: "192.0.2.10"}, new(spec.NewPooler())
	return &state.Record{
		Format: state.RecordFormat, Spec: c, Primary: "a", Endpoint: state.EndpointHolder{Node: "b", Term: 2},
		Members: map[string]state.Member{"a": {}, "b": {}},
	}
}

// member returns a Node with a constant cluster state. Node a is the leader.
func member(name string, rec *state.Record) *Node {
	return NewNode(Config{
		Node: name, Logger: zerolog.Nop(),
		Record:       func() *state.Record { return rec },
		Changed:      func() <-chan struct{} { return nil },
		Leads:        func() bool { return name == "a" },
		PrimaryLease: func(uint64) time.Time { return time.Time{} },
	})
}

func TestWhenTheLeaderMovesAPooledEndpoint(t *testing.T) {
	for _, rule := range []struct {
		name string
		// follows is the primary in the holder's heartbeats. If silent is set, it sends only one.
		follows                           string
		silent, responds, leaving, paused bool
		// failing are the nodes whose poolers let clients wait. The holder's report always has a failed link.
		failing []string
		want    state.MoveCause
	}{
		{name: "not from a working holder", follows: "a"},
		{name: "from a lost one", follows: "a", silent: true, want: state.HolderFailed},
		{name: "but not in a pause", follows: "a", silent: true, paused: true},
		{name: "not while only its ramd is stopped", follows: "a", silent: true, responds: true},
		{name: "unless the primary has changed", follows: "b", silent: true, responds: true, want: state.HolderOutdated},
		{name: "not while its ramd is about to follow", follows: "b"},
		{name: "on request, even in a pause", follows: "a", leaving: true, paused: true, want: state.HolderStops},
		{name: "if it cannot reach the primary", follows: "a", failing: []string{"b"}, want: state.HolderUnusable},
		{name: "without waiting for a comparison", follows: "a", silent: true, failing: []string{"b"}, want: state.HolderFailed},
		{name: "unless the primary is at fault", follows: "a", failing: []string{"a", "b"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			rec := pooledCluster()
			if rule.paused {
				rec.Pause = &state.Pause{}
			}
			view := state.NodeView{Reachable: true, Report: state.Report{
				Server: pg.Server{State: pg.ServerRunning},
				NetworkFacts: state.NetworkFacts{
					Pooler:   &state.PoolerReport{},
					Endpoint: &state.EndpointReport{},
					Links:    []state.LinkResult{{Link: state.Link{To: "a", Service: state.ServiceReplication}, Error: "refused"}},
				},
			}}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var got state.MoveCause
			leader := Leader{
				Observed: func() state.Observed { return state.Observed{Nodes: map[string]state.NodeView{"a": view, "b": view}} },
				Responds: func(context.Context, string) bool { return rule.responds },
				Compare: func(ctx context.Context, _ string, c endpoint.Comparison) (endpoint.Finding, error) {
					return compare(ctx, c, func(ctx context.Context, node string) error {
						if !slices.Contains(rule.failing, node) {
							return nil
						}
						<-ctx.Done()
						return ctx.Err()
					}), ctx.Err()
				},
				Propose: func(_ context.Context, cmd state.Command) error {
					got = cmd.MoveEndpoint.Cause
					cancel()
					return nil
				},
			}
			n := member("a", rec)
			var loop sync.WaitGroup
			loop.Go(func() { n.Lead(ctx, leader) })
			for sends := true; sends && ctx.Err() == nil; sends = !rule.silent {
				_, _ = n.Receive(ctx, Heartbeat{Holder: rec.Endpoint, Serving: true, Primary: rule.follows, Leaving: rule.leaving})
				time.Sleep(200 * time.Millisecond)
			}
			loop.Wait()
			if got != rule.want {
				t.Errorf("%s: the cause is %q, want %q", rule.name, got, rule.want)
			}
		})
	}
}

func TestLeaveWaitsUntilASuccessorServes(t *testing.T) {
	for serving, want := range map[bool]error{true: nil, false: context.DeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			n := member("b", pooledCluster())
			time.AfterFunc(time.Second, func() {
				_, _ = n.Receive(t.Context(), Heartbeat{Holder: state.EndpointHolder{Node: "a", Term: 3}, Serving: serving})
			})
			if err := n.Leave(t.Context()); !errors.Is(err, want) {
				t.Errorf("the successor serves: %t; got %v, want %v", serving, err, want)
			}
		})
	}
}

func TestHeartbeatsCarryTheLeaseAndNewConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rec := pooledCluster()
		holder := member("b", rec)
		members, lists := map[string]*Node{"a": member("a", rec), "b": holder}, 0
		holder.cfg.Send = func(ctx context.Context, to string, h Heartbeat) (Reply, error) {
			if h.Connections != nil {
				lists++
			}
			time.Sleep(500 * time.Millisecond)
			return members[to].Receive(ctx, h)
		}
		connections := []Connection{{netip.MustParseAddrPort("192.0.2.1:40000"), 6432}}
		holder.held = rec.Spec.Endpoint.AddressIn("")
		holder.sent.Version, holder.sent.Connections = 1, connections

		for starts := 1; starts <= 2; starts++ {
			members["a"] = member("a", rec)
			for range 3 {
				want := time.Now().Add(rec.Timeouts().Lease)
				holder.sendHeartbeats(t.Context(), rec, true)
				holder.calls.Wait()
				if got := holder.host(rec).Grant.Until; !got.Equal(want) {
					t.Errorf("the lease ends at %s, but must count from before the request (S5): %s", got, want)
				}
			}
			if got := members["a"].connectionsOfOthers(); !slices.Equal(got, connections) || lists != starts {
				t.Errorf("after %d starts and %d lists, the receiver has %v", starts, lists, got)
			}
		}
	})
}

func TestAnOldHolderLearnsOfItsSuccessorFromAThirdNode(t *testing.T) {
	for serving, want := range map[bool]endpoint.Action{true: endpoint.Release, false: endpoint.Expire} {
		outdated, current := pooledCluster(), pooledCluster()
		current.Endpoint = state.EndpointHolder{Node: "c", Term: 3}
		leader, old := member("a", current), member("b", outdated)
		old.served = outdated.Endpoint.Term
		old.cfg.Send = func(ctx context.Context, _ string, h Heartbeat) (Reply, error) { return leader.Receive(ctx, h) }

		_, _ = leader.Receive(t.Context(), Heartbeat{Holder: current.Endpoint, Serving: serving})
		old.sendHeartbeats(t.Context(), outdated, true)
		old.calls.Wait()
		if got, _ := endpoint.Decide(outdated, old.host(outdated), time.Now()); got != want {
			t.Errorf("the successor serves: %t; the old holder's action is %s, want %s", serving, got, want)
		}
	}
}

func TestEmptySegment(t *testing.T) {
	for _, c := range []struct {
		from, to string
		flags    byte
		want     string
	}{
		{"192.0.2.10", "192.0.2.1:40000", flagACK, "15389c4000000000000000005010040076500000"},
		{"2001:db8::10", "[2001:db8::1]:40000", flagSYN | flagACK, "15389c400000000000000000501204009ed70000"},
	} {
		segment := emptySegment(netip.MustParseAddr(c.from), Connection{netip.MustParseAddrPort(c.to), 5432}, c.flags)
		if got := hex.EncodeToString(segment); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
