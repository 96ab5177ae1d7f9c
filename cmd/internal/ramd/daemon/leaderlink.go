package daemon

import (
	"context"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/leader"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// leading combines the leader's loop with a flag that is set while the loop runs on this node.
type leading struct {
	*leader.Leader
	active atomic.Bool
}

// Leads reports whether this node is the Raft leader and has applied all earlier decisions.
func (l *leading) Leads() bool { return l.active.Load() }

// leaderLink finds the Raft leader and forwards requests to it. It implements api.Forwarder for
// the calls of other ramds.
type leaderLink struct {
	start    Start
	store    statestore.Store
	raft     *raftstore.Store
	leader   *leading
	client   peer.Client
	identity *peer.IdentityFile

	route agent.Route
}

// Leads implements api.Forwarder.
func (l *leaderLink) Leads() bool { return l.leader.Leads() }

// StillLeads implements api.Forwarder.
func (l *leaderLink) StillLeads() bool { return l.leader.Leads() && l.leader.IsRunning() }

// ramdOf returns the name and API address of a member.
func ramdOf(m state.Member) peer.Node {
	return peer.Node{Name: m.Name, Addr: transport.Address(m.Host, m.APIPort)}
}

// ramdIn returns the name and API address of a node in the spec.
func ramdIn(n spec.Node) peer.Node {
	return peer.Node{Name: n.Name, Addr: transport.Address(n.Host, n.Ports.API)}
}

// ramd returns the name and API address of the leader. The second result is false while no leader is known.
func (l *leaderLink) ramd() (peer.Node, bool) {
	name, _, ok := l.raft.Leader()
	if !ok {
		return peer.Node{}, false
	}
	if m, ok := l.store.Record().Members[name]; ok {
		return ramdOf(m), true
	}
	if n, ok := l.start.Spec.Node(name); ok {
		return ramdIn(n), true
	}
	return peer.Node{}, false
}

const (
	leaderTimeout      = 3 * time.Second
	leaderPollInterval = 50 * time.Millisecond
)

// await waits for a leader for up to leaderTimeout: there is none for a moment while
// leadership changes.
func (l *leaderLink) await(ctx context.Context) (peer.Node, bool) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for {
		changed := l.raft.Changed()
		name, _, known := l.raft.Leader()
		ramd, ok := l.ramd()
		// Raft may have elected this node before its leader's loop has begun.
		isStarting := name == l.start.Node.Name && !l.Leads()
		if ok && known && !isStarting {
			return ramd, true
		}
		select {
		case <-changed:
		case <-time.After(leaderPollInterval):
		case <-ctx.Done():
			return peer.Node{}, false
		}
	}
}

// reportReceiver returns the ramd to which the next report goes: the leader's, or that of another node, which forwards it.
// The second result is false if there is none.
//
// A node that was removed from the Raft group no longer learns of a leader. The leader's response to its forwarded report
// informs it of its removal.
func (l *leaderLink) reportReceiver(leader peer.Node) (peer.Node, bool) {
	receivers := slices.DeleteFunc(l.otherNodes(), func(n peer.Node) bool { return n == leader })
	if leader.Name != "" {
		receivers = slices.Insert(receivers, 0, leader)
	}
	if len(receivers) == 0 {
		return peer.Node{}, false
	}
	return receivers[l.route.Next(leader.Name, len(receivers), time.Now())], true
}

// otherNodes returns the ramds of the other nodes.
func (l *leaderLink) otherNodes() []peer.Node {
	if l.identity.Token() == "" {
		return nil // this node has not joined the cluster yet
	}
	var others []peer.Node
	for _, n := range l.start.Spec.Nodes {
		if n.Name != l.start.Node.Name {
			others = append(others, ramdIn(n))
		}
	}
	for _, m := range l.store.Record().Members {
		if ramd := ramdOf(m); m.Name != l.start.Node.Name && !slices.Contains(others, ramd) {
			others = append(others, ramd)
		}
	}
	return others
}

// whileLeader returns a context that is canceled when a node other than name becomes the leader, so that calls to a
// lost leader do not linger.
func (l *leaderLink) whileLeader(ctx context.Context, name string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		for {
			changed := l.raft.Changed()
			if now, _, ok := l.raft.Leader(); ok && now != name {
				cancel()
				return
			}
			select {
			case <-ctx.Done():
				return
			case <-changed:
			}
		}
	}()
	return ctx, cancel
}

// Forward implements api.Forwarder. A GET request is retried on the new leader if the leader changes meanwhile. It
// returns false without writing a response if there is no leader, or if the request has already been forwarded once.
func (l *leaderLink) Forward(w http.ResponseWriter, r *http.Request) bool {
	leader, ok := l.await(r.Context())
	alreadyForwarded := r.Header.Get(peer.ForwardedHeader) != ""
	if !ok || alreadyForwarded {
		return false
	}
	ctx := r.Context()
	if r.Method == http.MethodGet {
		var cancel context.CancelFunc
		ctx, cancel = l.whileLeader(ctx, leader.Name)
		defer cancel()
	}
	proxy := httputil.ReverseProxy{
		Transport: l.client.Transport(leader),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(&url.URL{Scheme: transport.MemberScheme, Host: leader.Addr})
			peer.SetForwarded(p.Out, l.start.Node.Name, p.In)
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			isReplaced := ctx.Err() != nil && r.Context().Err() == nil
			if isReplaced && l.Forward(w, r) {
				return
			}
			api.WriteError(w, api.Errorf(http.StatusServiceUnavailable,
				"the leader at %s does not respond (%s): try again in a few seconds", leader.Addr, err))
		},
	}
	proxy.ServeHTTP(w, r.WithContext(ctx))
	return true
}

// informedLink forwards the requests of operators. A newly elected leader first waits briefly for the nodes' reports,
// without which its responses would be incomplete.
type informedLink struct{ *leaderLink }

const (
	informedTimeout      = 2 * time.Second
	informedPollInterval = 10 * time.Millisecond
)

// Leads implements api.Forwarder. On a new leader, it first waits until the active site's members have reported, for up
// to informedTimeout.
func (l informedLink) Leads() bool {
	leads := false
	clock.PollFor(context.Background(), informedTimeout, informedPollInterval, func() bool {
		leads = l.leader.Leads()
		return !leads || l.leader.ReadyToDecide()
	})
	return leads
}
