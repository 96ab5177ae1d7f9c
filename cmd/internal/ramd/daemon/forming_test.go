package daemon

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/clusterkey"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// openTwo opens memberships for the witnesses a and b. Both serve requests; neither belongs to a Raft group, and
// neither runs. keyFiles are the optional cluster key files of their hosts.
func openTwo(t testing.TB, keyFiles ...string) (a, b *membership) {
	t.Helper()
	c := spec.NewCluster("demo")
	daemons := make([]*Daemon, 2)
	for i, name := range []string{"a", "b"} {
		d := &Daemon{dataDir: t.TempDir(), log: zerolog.Nop(), transport: transport.New()}
		self := transport.Member{Cluster: "demo", Node: name}
		d.credentials = transport.NewCredentials(self, d.secrets)
		if i < len(keyFiles) && keyFiles[i] != "" {
			var err error
			if d.start.key, err = clusterkey.Open(keyFiles[i]); err != nil {
				t.Fatal(err)
			}
			d.joining = transport.NewJoining(self, d.keys)
		}
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { d.requestHandler().ServeHTTP(w, r) }))
		server.Listener, server.Config.ConnContext = d.credentials.WithTLS(server.Listener, d.joining), transport.WithConn
		server.Start()
		t.Cleanup(server.Close)
		t.Cleanup(d.transport.CloseIdleConnections)
		at := netip.MustParseAddrPort(server.Listener.Addr().String())
		d.start.Node = spec.Node{Name: name, Host: at.Addr().String(), Witness: true, Ports: spec.Ports{API: int(at.Port()), Raft: pgtest.FreePort(t)}}
		c.Nodes = append(c.Nodes, d.start.Node)
		daemons[i] = d
	}
	for _, d := range daemons {
		d.start.Spec = c
		ctx, remove := context.WithCancelCause(context.Background())
		m, err := d.openMembership(ctx, remove)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { remove(nil); m.close(zerolog.Nop()) })
		d.membership.Store(m)
	}
	return daemons[0].membership.Load(), daemons[1].membership.Load()
}

func apiAddress(m *membership) string {
	return transport.Address(m.joiner.start.Node.Host, m.joiner.start.Node.Ports.API)
}

// serveAs starts a server that authenticates as a node of m's cluster. The caller closes it.
func serveAs(m *membership, node string, handler http.Handler) *httptest.Server {
	server := httptest.NewUnstartedServer(handler)
	credentials := transport.NewCredentials(transport.Member{Cluster: "demo", Node: node}, m.identity.Accepted)
	server.Listener = credentials.OnlyTLS(server.Listener)
	server.Start()
	return server
}

// linkTo returns a link of m that reaches the given servers instead of the nodes' ramds. It has its own cluster state,
// which no late Raft entry can replace, and its own client, which does not also dial the addresses in the spec.
func linkTo(t *testing.T, m *membership, servers map[string]*httptest.Server) *leaderLink {
	rec := *m.store.Record()
	rec.Members = map[string]state.Member{}
	for name, server := range servers {
		at := netip.MustParseAddrPort(server.Listener.Addr().String())
		rec.Members[name] = state.Member{Name: name, Host: at.Addr().String(), APIPort: int(at.Port())}
	}
	link := &leaderLink{
		start: m.joiner.start, store: statestore.Store{FSM: statestore.NewFSM()}, raft: m.raft, leader: m.link.leader,
		client: peer.NewClient(http.DefaultClient, m.identity, m.joiner.credentials.DialMember), identity: m.identity,
	}
	t.Cleanup(link.client.Close)
	link.store.Set(&rec)
	return link
}

// form makes a node the only member, and the leader, of a cluster.
func form(t testing.TB, m *membership) {
	t.Helper()
	if m.identity.Token() == "" {
		if err := m.identity.Set(peer.Identity{ClusterID: "id", PeerToken: peer.NewSecret()}); err != nil {
			t.Fatal(err)
		}
	}
	if err := m.raft.Bootstrap(t.Context(), []raftstore.Member{m.raft.Self()}); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); !m.store.Record().Formed(); time.Sleep(10 * time.Millisecond) {
		if err := m.joiner.createRecord(t.Context()); err != nil && (!errors.Is(err, raftstore.ErrNotLeader) || time.Now().After(deadline)) {
			t.Fatal(err)
		}
	}
	m.leader.active.Store(true)
}

func TestOnlyTheJoiningNodeReceivesThePeerToken(t *testing.T) {
	a, b := openTwo(t)
	form(t, a)
	for name, nonce := range map[string]string{
		"without a nonce":                       "",
		"with another nonce":                    peer.NewSecret(),
		"with the fingerprint that b publishes": peer.Fingerprint(b.joiner.nonce),
	} {
		t.Run(name, func(t *testing.T) {
			shown, err := b.peers.client.NodeInfo(t.Context(), apiAddress(b))
			if err != nil {
				t.Fatal(err)
			}
			var response peer.JoinResponse
			r := peer.JoinRequest{Cluster: "demo", Node: "b", Incarnation: shown.Incarnation, Nonce: nonce}
			err = b.peers.client.Call(t.Context(), apiAddress(a), http.MethodPost, peer.PathJoin, r, &response)
			if !api.HasStatus(err, http.StatusForbidden) || response.Sealed != nil {
				t.Errorf("an impostor of b got %v, %v", response.Sealed, err)
			}
		})
	}
	b.joiner.join(t.Context(), a.joiner.start.Node, nil)
	if b.identity.Get() != a.identity.Get() {
		t.Error("the real node b did not receive the identity")
	}
	if _, ok := a.store.Record().Members["b"]; !ok {
		t.Error("b is not a member")
	}
}

// fixedResponse responds to every request with a value in the API's envelope.
type fixedResponse struct{ value any }

func (f fixedResponse) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(map[string]any{"success": true, "data": f.value})
	return w.Result(), err
}

// An initial voter requests to join if it learns of the new cluster before it has received the Raft log.
func TestVoterThatRequestsToJoinKeepsItsVote(t *testing.T) {
	a, b := formWithTwo(t)
	info := b.joiner.nodeInfo()
	info.HasState = false
	a.joiner.client.HTTP = &http.Client{Transport: fixedResponse{info}}
	pgtest.WaitFor(t, "b to become a voter", func() bool { return a.raft.Promote(t.Context(), "b") == nil })
	joinedAt := a.store.Record().Members["b"].JoinedAt

	request := peer.JoinRequest{Cluster: "demo", Node: "b", Incarnation: info.Incarnation, Nonce: b.joiner.nonce}
	pgtest.WaitFor(t, "a to accept the request", func() bool {
		if b.raft.IsLeader() { // as on a busy machine
			_ = b.raft.TransferLeadership(t.Context(), "a")
		}
		_, err := a.joiner.addMember(t.Context(), request)
		return err == nil
	})
	if voters := a.voter.Names(); !slices.Equal(voters, []string{"a", "b"}) {
		t.Errorf("the voters are %q, want a and b", voters)
	}
	if now := a.store.Record().Members["b"].JoinedAt; !now.Equal(joinedAt) {
		t.Errorf("b has joined again at %s", now)
	}
}

func TestOnlyTheFounderCanGiveAVoterItsPeerToken(t *testing.T) {
	a, b := openTwo(t)
	id := peer.Identity{ClusterID: "id", PeerToken: peer.NewSecret()}
	a.joiner.bootstrapFingerprint.Store(peer.Fingerprint(id.PeerToken))
	offer := func(id peer.Identity) error {
		given, err := peer.SealIdentity(id, b.joiner.key.Public())
		if err != nil {
			return err
		}
		r := peer.BootstrapRequest{Cluster: "demo", Founder: "a", Voters: b.joiner.start.Spec.Topology().Voters(), Sealed: given.Sealed}
		return a.peers.client.Call(t.Context(), apiAddress(b), http.MethodPost, peer.PathBootstrap, r, nil)
	}
	if err := offer(peer.Identity{ClusterID: id.ClusterID, PeerToken: peer.NewSecret()}); !api.HasStatus(err, http.StatusForbidden) || b.identity.Token() != "" {
		t.Errorf("an impostor of the founder got %v", err)
	}
	if err := offer(id); err != nil || b.identity.Get() != id {
		t.Errorf("the real founder got %v", err)
	}
}

// recorder records the requests that are sent.
type recorder struct {
	http.RoundTripper
	sent strings.Builder
}

func (r *recorder) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Body != nil {
		text, err := io.ReadAll(request.Body)
		if err != nil {
			return nil, err
		}
		r.sent.Write(text)
		request.Body = io.NopCloser(bytes.NewReader(text))
	}
	return r.RoundTripper.RoundTrip(request)
}

func TestPeerTokenOfANewClusterIsSealed(t *testing.T) {
	a, b := openTwo(t)
	info, err := a.peers.client.NodeInfo(t.Context(), apiAddress(b))
	if err != nil {
		t.Fatal(err)
	}
	network := &recorder{RoundTripper: a.joiner.client.HTTP.Transport}
	a.joiner.client.HTTP = &http.Client{Transport: network}
	if reason, err := a.joiner.bootstrap(t.Context(), map[string]peer.NodeInfo{"b": info}); reason != "" || err != nil {
		t.Fatalf("bootstrap = %q, %v; want no reason and no error", reason, err)
	}
	token := a.identity.Token()
	if token == "" || b.identity.Token() != token || network.sent.Len() == 0 || strings.Contains(network.sent.String(), token) {
		t.Errorf("a has %q, b has %q, and this was sent: %s", token, b.identity.Token(), network.sent.String())
	}
}

func TestForwardedRequestIncludesItsOrigin(t *testing.T) {
	a, _ := openTwo(t)
	form(t, a)
	var client string
	leader := serveAs(a, "a", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { client = r.Header.Get(api.ClientHeader) }))
	defer leader.Close()
	link := linkTo(t, a, map[string]*httptest.Server{"a": leader})
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/api/v1/pause", nil)
	r.RemoteAddr = "10.0.0.99:4711"
	r.Header.Set(api.ClientHeader, "forged")
	if !link.Forward(httptest.NewRecorder(), r) || client != r.RemoteAddr {
		t.Errorf("the leader received the client address %q", client)
	}
}

// The leader's host is lost, and its connections stay open without a response.
func TestReadIsRetriedOnTheNextLeader(t *testing.T) {
	a, b := openTwo(t)
	form(t, a)
	b.joiner.join(t.Context(), a.joiner.start.Node, nil)
	requested := make(chan struct{})
	lost := serveAs(a, "a", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(requested)
		<-r.Context().Done()
	}))
	defer lost.Close()
	next := serveAs(a, "b", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "from the next leader") }))
	defer next.Close()
	pgtest.WaitFor(t, "b to follow a", func() bool { _, _, known := b.raft.Leader(); return known })
	link := linkTo(t, b, map[string]*httptest.Server{"a": lost, "b": next})
	b.leader.active.Store(true) // so that it acts as the leader as soon as it is elected
	resp := httptest.NewRecorder()
	done := make(chan bool)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	go func() {
		done <- link.Forward(resp, httptest.NewRequestWithContext(ctx, http.MethodGet, "/api/v1/status", nil))
	}()
	<-requested
	for !b.raft.IsLeader() { // on a busy machine, b may respond too late, and a may be elected again
		if err := errors.Join(a.raft.Promote(t.Context(), "b"), a.raft.TransferLeadership(t.Context(), "b")); err != nil {
			t.Logf("retrying: %v", err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	if !<-done || resp.Body.String() != "from the next leader" {
		t.Errorf("HTTP %d: %s", resp.Code, resp.Body)
	}
}

// raftstore's error for a damaged Raft directory advises moving it away, which leaves the identity file in place.
func TestNodeWithoutRaftDirectoryIsNotRemoved(t *testing.T) {
	a, b := openTwo(t)
	form(t, a)
	if err := b.identity.Set(a.identity.Get()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	b.reporter.remove = cancel
	_, err := b.reporter.sendReport(t.Context(), state.Report{Node: "b", Incarnation: b.raft.Incarnation()})
	if !api.HasStatus(err, http.StatusGone) || context.Cause(ctx) != nil {
		t.Errorf("the report got %v, and the node would remove its PostgreSQL: %v", err, context.Cause(ctx))
	}
	b.joiner.join(t.Context(), a.joiner.start.Node, nil)
	if m := a.store.Record().Members["b"]; m.Incarnation != b.raft.Incarnation() {
		t.Errorf("the node does not rejoin: %+v", m)
	}
	b.joiner.wasMember.Store(true)
	// A report is canceled when the node learns of a new leader, and b has just joined.
	for err = context.Canceled; errors.Is(err, context.Canceled); {
		_, err = b.reporter.sendReport(t.Context(), state.Report{Node: "b", Incarnation: "an earlier one"})
	}
	if !api.HasStatus(err, http.StatusGone) || !errors.Is(context.Cause(ctx), errRemoved) {
		t.Errorf("a removed member does not detect its removal: %v, %v", err, context.Cause(ctx))
	}
}

// The cluster rotated its tokens after the node was removed, while its ramd was down.
func TestRemovalIsDetectedAfterRotation(t *testing.T) {
	a, b := openTwo(t)
	form(t, a)
	if err := b.identity.Set(a.identity.Get()); err != nil {
		t.Fatal(err)
	}
	b.joiner.wasMember.Store(true)
	ctx, cancel := context.WithCancelCause(t.Context())
	b.reporter.remove = cancel
	next := state.Secrets{AdminToken: "x", PeerToken: peer.NewSecret(), Superuser: "x", Replication: "x"}
	for _, cmd := range []state.Command{
		{Operate: &state.StateChange{NextSecrets: &next}},
		{BeginStep: &state.BeginStep{Change: state.StateChange{SecretsVersion: 1}}},
		{BeginStep: &state.BeginStep{Change: state.StateChange{SecretsVersion: 2}}},
	} {
		if b.reporter.missedRotation(t.Context(), apiAddress(a)) {
			t.Error("the node considers itself removed while its token is valid")
		}
		if err := a.store.Propose(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
		if err := a.secrets.saveIdentity(a.store.Record()); err != nil {
			t.Fatal(err)
		}
	}
	var err error
	pgtest.WaitFor(t, "a report during which the machine does not stall", func() bool {
		begun := time.Now()
		_, err = b.reporter.sendReport(t.Context(), state.Report{Node: "b", Incarnation: b.raft.Incarnation()})
		return ctx.Err() != nil || time.Since(begun) < discoveryTimeout
	})
	if !isAuthenticationError(err) {
		t.Errorf("the report got %v", err)
	}
	if a.identity.Token() != next.PeerToken || len(a.identity.Accepted()) != 1 {
		t.Error("the member must accept only the new token")
	}
	if !errors.Is(context.Cause(ctx), errRemoved) {
		t.Errorf("the node does not detect its removal: %v", context.Cause(ctx))
	}
}

func TestNodeWithoutAMembershipServesHealthChecksOnly(t *testing.T) {
	d := &Daemon{log: zerolog.Nop()}
	d.start.Node.Name, d.start.Spec = "a", spec.NewCluster("shop")
	for path, want := range map[string]int{
		"/liveness": http.StatusOK, "/api/v1/health": http.StatusOK, "/api/v1/node/health": http.StatusOK,
		"/health": http.StatusServiceUnavailable, "/api/v1/status": http.StatusServiceUnavailable,
		peer.PathNodeInfo: http.StatusServiceUnavailable,
	} {
		w := httptest.NewRecorder()
		d.requestHandler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
		if w.Code != want {
			t.Errorf("%s: %d, want %d", path, w.Code, want)
		}
	}
}
