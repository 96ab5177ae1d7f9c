package daemon

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile/state"
)

func TestWhoTakesThePlaceOfAMemberProvesToBeTheSame(t *testing.T) {
	a, b := openTwo(t)
	form(t, a)
	encrypt := func(id *peer.Identity) { id.Encrypted = true }
	if err := a.identity.Update(encrypt); err != nil {
		t.Fatal(err)
	}
	rec := *a.store.Record()
	rec.Members = map[string]state.Member{"a": rec.Members["a"], "b": {Name: "b", Incarnation: "of a lost disk"}}
	a.store.Set(&rec)
	// ask joins as another user of b's host would, who has taken the port of b's ramd.
	ask := func(token string) error {
		request := peer.JoinRequest{Cluster: "demo", Node: "b", Incarnation: b.raft.Incarnation(), Nonce: b.joiner.nonce}
		request.Prove(token)
		return b.client.Call(t.Context(), apiAddress(a), http.MethodPost, peer.PathJoin, request, nil)
	}
	for _, token := range []string{"", peer.NewSecret()} {
		if err := ask(token); !peer.HasStatus(err, http.StatusForbidden) || !strings.Contains(err.Error(), "ramctrl nodes admit b") {
			t.Errorf("with the token %q: %v", token, err)
		}
	}
	if w := a.joiner.Warnings(); len(w) != 1 || !strings.Contains(w[0], "a ramd at 127.0.0.1 asks to take the place of node b") {
		t.Errorf("status says %q", w)
	}
	if err := a.joiner.Admit(t.Context(), "b"); err != nil {
		t.Error(err)
	}
	if err := ask(""); err != nil {
		t.Errorf("after the operator's word: %v", err)
	}
	if w := a.joiner.Warnings(); len(w) != 0 {
		t.Errorf("status still says %q", w)
	}
}

func TestAnOperatorAdmitsTheRamdThatRunsNow(t *testing.T) {
	a, b := formEncrypted(t)
	node := b.start.Node
	request := func(nonce string) error {
		return a.joiner.admissions.check(t.Context(), peer.JoinRequest{Node: "b", Nonce: nonce}, node, nil)
	}
	impostor := peer.NewSecret()
	if request(impostor) == nil {
		t.Error("a ramd joins without a proof")
	}
	proven := peer.JoinRequest{Node: "b", Nonce: impostor}
	if proven.Prove("token"); a.joiner.admissions.check(t.Context(), proven, node, []string{"new", "token"}) != nil {
		t.Error("a ramd that knows the peer token is refused")
	}
	if err := a.joiner.Admit(t.Context(), "a"); err == nil {
		t.Error("a member that has its state is admitted")
	}
	a.joiner.admissions.admit("b", peer.Fingerprint(b.joiner.nonce))
	if request(impostor) == nil {
		t.Error("another ramd joins than the one that was admitted")
	}
	for range 2 { // the first answer may be lost
		if err := request(b.joiner.nonce); err != nil {
			t.Error(err)
		}
	}
}

func TestAnImpostorGivesNobodyTheIdentityOfAnotherCluster(t *testing.T) {
	member := func(authority string) peer.NodeInfo { return peer.NodeInfo{HasState: true, Authority: authority} }
	for _, c := range []struct {
		rule    string
		answers map[string]peer.NodeInfo
		want    bool
	}{
		{"all members show it", map[string]peer.NodeInfo{"a": member("own"), "b": member("own")}, true},
		{"an impostor beside one member", map[string]peer.NodeInfo{"a": member("other"), "b": member("own")}, false},
		{"an impostor among others", map[string]peer.NodeInfo{"a": member("own"), "b": member("other"), "c": member("own")}, true},
		{"an impostor that shows nothing", map[string]peer.NodeInfo{"a": member("other"), "b": member("")}, false},
		{"members of an earlier version", map[string]peer.NodeInfo{"a": member(""), "b": member("")}, true},
		{"a node that belongs to no cluster does not count", map[string]peer.NodeInfo{"a": member("own"), "b": {Authority: "other"}}, true},
	} {
		if got := isAuthorityOfMost("own", c.answers); got != c.want {
			t.Errorf("%s: %t", c.rule, got)
		}
	}
}

func TestANodeThatJoinsComparesTheMembers(t *testing.T) {
	a, b := openTwo(t)
	form(t, a)
	info, err := b.client.NodeInfo(t.Context(), apiAddress(a))
	if err != nil || info.Authority == "" {
		t.Fatalf("a shows no authority: %+v, %v", info, err)
	}
	answers := map[string]peer.NodeInfo{"c": {HasState: true, Authority: "of another cluster"}}
	if reason := b.joiner.join(t.Context(), a.start.Node, answers); b.identity.Token() != "" || !strings.Contains(reason, "gives another identity") {
		t.Errorf("b joins: %s", reason)
	}
	answers["a"], answers["d"] = info, info
	if reason := b.joiner.join(t.Context(), a.start.Node, answers); b.identity.Get() != a.identity.Get() {
		t.Errorf("b does not join: %s", reason)
	}
}
