package daemon

import (
	"context"
	"errors"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/clusterkey"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// newKeyFile returns the path of a new cluster key.
func newKeyFile(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "demo.key")
	if err := clusterkey.Create(path); err != nil {
		t.Fatal(err)
	}
	return path
}

// Each case is tested twice: two nodes form a cluster, and one node joins the cluster of the other.
func TestOnlyHostsWithTheClusterKeyBecomeMembers(t *testing.T) {
	key, other := newKeyFile(t), newKeyFile(t)
	for _, c := range []struct {
		rule, a, b string
		// form and join are the expected blockers for forming a cluster and for b joining a; empty for none.
		form, join string
	}{
		{"both have the key", key, key, "", ""},
		{"neither has a key", "", "", "", ""},
		{"two keys", key, other, "could not be authenticated with this cluster key", "from the host that is a member to the other host"},
		{"only a has a key", key, "", "could not be authenticated with this cluster key", "this host has no cluster key, but the host of node a has one"},
		{"only b has a key", "", key, "this host has no cluster key, but the host of node b has one", "could not be authenticated with this cluster key"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			a, _ := openTwo(t, c.a, c.b)
			reason, err := joinWithRetries(t, a)
			if err != nil || !matchesReason(reason, c.form) {
				t.Errorf("forming a cluster: %q, %v", reason, err)
			}
			a, b := openTwo(t, c.a, c.b)
			form(t, a)
			reason, err = joinWithRetries(t, b)
			if err != nil || !matchesReason(reason, c.join) {
				t.Errorf("joining: %q, %v", reason, err)
			}
			if joined := b.identity.Token() != ""; joined != (c.join == "") {
				t.Errorf("b was given the identity of the cluster: %v; %s", joined, reason)
			}
		})
	}
}

// joinWithRetries retries joining or forming a cluster after a timeout, as ramd does.
func joinWithRetries(t *testing.T, m *membership) (reason string, err error) {
	t.Helper()
	pgtest.WaitFor(t, "an attempt without a transient failure", func() bool {
		reason, err = m.joiner.joinOrBootstrap(t.Context())
		transient := strings.HasPrefix(reason, "waiting for ramd") || reason == "the cluster has no leader yet" ||
			strings.HasPrefix(reason, "waiting to be admitted") && !strings.Contains(reason, "key") // the leader calls back
		return err != nil || !transient
	})
	return reason, err
}

// matchesReason reports whether text contains want or, if want is empty, does not mention a key.
func matchesReason(text, want string) bool {
	return want != "" && strings.Contains(text, want) || want == "" && !strings.Contains(text, "key")
}

func TestMemberReportsWhichKeyIsWrong(t *testing.T) {
	a, b := openTwo(t, newKeyFile(t), newKeyFile(t))
	form(t, a)
	_, err := a.joiner.addMember(t.Context(), peer.JoinRequest{Cluster: "demo", Node: "b", Incarnation: b.raft.Incarnation(), Nonce: b.joiner.nonce})
	if err == nil || !strings.Contains(err.Error(), "copy the key file of node a, usually /etc/ram/demo.key, to the host of node b") {
		t.Errorf("unexpected error: %v", err)
	}
}

// No operator action is needed, because the key authenticates the host.
func TestNodeWithTheKeyRejoinsAfterLosingItsDisk(t *testing.T) {
	key := newKeyFile(t)
	a, b := openTwo(t, key, key)
	form(t, a)
	for range 2 {
		request := peer.JoinRequest{Cluster: "demo", Node: "b", Incarnation: b.raft.Incarnation(), Nonce: b.joiner.nonce}
		if err := b.peers.client.Call(t.Context(), apiAddress(a), http.MethodPost, peer.PathJoin, request, nil); err != nil {
			t.Error(err)
		}
	}
}

func TestNonLoopbackAddressesRequireAKey(t *testing.T) {
	c := spec.NewCluster("demo")
	c.Nodes = []spec.Node{{Name: "a", Host: "192.0.2.1"}, {Name: "b", Host: "127.0.0.1"}}
	for _, o := range []Options{{Node: "a"}, {Node: "b"}, {Node: "a", KeyFile: newKeyFile(t)}, {Node: "b", KeyFile: "/nonexistent/key"}} {
		_, err := o.findKey(Start{Spec: c, Node: c.Nodes[strings.Index("ab", o.Node)]})
		wantError := o.Node == "a" && o.KeyFile == "" || o.KeyFile == "/nonexistent/key"
		if (err != nil) != wantError {
			t.Errorf("%+v: %v", o, err)
		}
		if wantError && o.KeyFile == "" && !strings.Contains(err.Error(), "run ramctrl secrets keygen /etc/ram/demo.key") {
			t.Errorf("the error lacks the next action: %v", err)
		}
	}
}

func TestAMemberStartsWithoutItsKey(t *testing.T) {
	c := spec.NewCluster("demo")
	c.Nodes = []spec.Node{{Name: "a", Host: "192.0.2.1"}}
	o, start := Options{Node: "a", DataDir: t.TempDir(), KeyFile: filepath.Join(t.TempDir(), "demo.key")}, Start{Spec: c, Node: c.Nodes[0]}
	if _, err := o.findKey(start); err == nil {
		t.Error("a host that belongs to no cluster starts without the key")
	}
	if err := (peer.Identity{PeerToken: "token"}).Save(o.DataDir); err != nil {
		t.Fatal(err)
	}
	s, err := o.findKey(start)
	if err != nil || s.key == nil {
		t.Fatalf("the member does not start: %v", err)
	}
	if _, err := transport.NewJoining(transport.Member{Cluster: "demo", Node: "a"}, s.key.Keys).CAID(); err == nil {
		t.Error("the member authenticates without the key")
	}
	if err := clusterkey.Create(o.KeyFile); err != nil {
		t.Fatal(err)
	}
	if len(s.key.Keys()) != 1 {
		t.Error("the restored key file is not loaded")
	}
}

func TestOldKeyIsRejectedOnceEveryMemberHasTheLatest(t *testing.T) {
	latest, old := strings.Repeat("a", 64), strings.Repeat("b", 64)
	id, err := transport.CAIDOf(latest)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		members string
		want    int
	}{{id, 1}, {"of another key", 2}} {
		if got := acceptedKeys([]string{latest, old}, func(key string) bool { return key == c.members }); len(got) != c.want || got[0] != latest {
			t.Errorf("when the members have the key %s, %d keys are valid", c.members, len(got))
		}
	}
}

func TestAJoiningNodeRejectsAnIdentityOfAnotherCluster(t *testing.T) {
	key := newKeyFile(t)
	a, b := openTwo(t, key, key)
	form(t, a)
	responses := map[string]peer.NodeInfo{"a": {HasState: true, CAID: "of another cluster"}}
	reason := b.joiner.join(t.Context(), a.joiner.start.Node, responses)
	if b.identity.Token() != "" || !strings.Contains(reason, "identity that does not match") {
		t.Errorf("b joins: %s", reason)
	}
	responses["a"] = a.joiner.nodeInfo()
	if reason := b.joiner.join(t.Context(), a.joiner.start.Node, responses); b.identity.Get() != a.identity.Get() {
		t.Errorf("b does not join: %s", reason)
	}
}

func TestALeaderWithoutAKeyAdmitsOnlyLoopbackAddresses(t *testing.T) {
	a, b := openTwo(t)
	form(t, a)
	remote := *a.joiner.start.Spec
	remote.Nodes = slices.Clone(remote.Nodes)
	remote.Nodes[1].Host = "192.0.2.1"
	a.joiner.start.Spec = &remote
	request := peer.JoinRequest{Cluster: "demo", Node: "b", Incarnation: b.raft.Incarnation(), Nonce: b.joiner.nonce}
	if _, err := a.joiner.addMember(t.Context(), request); err == nil || !strings.Contains(err.Error(), "ramctrl secrets keygen") {
		t.Errorf("got %v, want an error that requires a key", err)
	}
}

func TestSilentServerIsNotBlamedOnTheClusterKey(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts connections, as for a frozen ramd
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	keys := func() []string { return []string{strings.Repeat("k", 64)} }
	joining := transport.NewJoining(transport.Member{Cluster: "demo", Node: "a"}, keys)
	_, err = joining.DialMember(ctx, listener.Addr().String(), "b")
	if timeout, ok := errors.AsType[net.Error](err); !ok || !timeout.Timeout() || isAuthenticationError(err) {
		t.Errorf("got %v, want a timeout", err)
	}
}

func TestAKeyFileNeedsTheRetiredKeysWhileThePasswordsDo(t *testing.T) {
	rec := &state.Record{Secrets: state.Secrets{PasswordKey: "new", RetiredPasswordKeys: "old"}}
	for _, c := range []struct {
		inFile, retiredPasswords string
		want                     bool
	}{{"", "", true}, {"old", "", true}, {"new", "", false}, {"new", "app", true}, {"old new", "app", false}} {
		if got := lacksPasswordKey(strings.Fields(c.inFile), rec, strings.Fields(c.retiredPasswords)); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
