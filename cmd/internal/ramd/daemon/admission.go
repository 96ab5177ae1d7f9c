package daemon

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/spec"
)

// admissions decides whether a ramd that has lost its state may take the place of a member. While the member's ramd
// is stopped, any user of its host can listen on its port, and would be given the cluster's secrets. The
// leader remembers in memory who asks and who may join. Its methods may be called concurrently.
type admissions struct {
	mu sync.Mutex // guards what follows
	// admitted are the fingerprints of the nonces of those who may join, by node.
	admitted map[string]string
	refused  map[string]refusedJoin // by node
}

// refusedJoin is the latest request that was refused for a node.
type refusedJoin struct {
	from string // host
	at   time.Time
}

// refusalAge is how long a refusal is remembered. The ramd asks again several times a second.
const refusalAge = 3 * time.Second

// joinProof is what speaks for a ramd that asks to take the place of a member.
type joinProof struct {
	Token    bool // it knows the peer token: it has only lost its Raft directory
	Root     bool // root of the node's host asks, and not another user
	Admitted bool // an operator has said so, or it was admitted when it first joined and the answer was lost
}

// Suffices reports whether the ramd may join.
func (p joinProof) Suffices() bool { return p.Token || p.Root || p.Admitted }

// check returns an error if a ramd must not take the place of the member n.
func (a *admissions) check(ctx context.Context, r peer.JoinRequest, n spec.Node, tokens []string) error {
	caller, fingerprint := peer.CallerOf(ctx), peer.Fingerprint(r.Nonce)
	proof := joinProof{Token: r.ProvesAnyOf(tokens), Root: transport.IsReserved(ctx, caller.Addr, n.Host)}
	a.mu.Lock()
	defer a.mu.Unlock()
	proof.Admitted = a.admitted[n.Name] == fingerprint
	if proof.Suffices() {
		delete(a.refused, n.Name)
		return nil
	}
	if a.refused == nil {
		a.refused = map[string]refusedJoin{}
	}
	a.refused[n.Name] = refusedJoin{cmp.Or(caller.Host(), "an unknown address"), time.Now()}
	return api.Errorf(http.StatusForbidden, "node %s is a member already, and this ramd does not prove to be the same: if its disk was lost, run ramctrl nodes admit %[1]s", n.Name)
}

// admit lets the ramd join that has a nonce with this fingerprint.
func (a *admissions) admit(node, fingerprint string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.admitted == nil {
		a.admitted = map[string]string{}
	}
	a.admitted[node] = fingerprint
}

// Admit implements operator.Joins. The operator speaks of the ramd that runs now, and not of whoever asked before.
func (j *joiner) Admit(ctx context.Context, node string) error {
	n, ok := j.specInForce().Node(node)
	if !ok {
		return api.Errorf(http.StatusNotFound, "node %s is not in the spec", node)
	}
	info, err := j.askNode(ctx, n)
	if err != nil || info.Node != node || info.HasState || info.JoinFingerprint == "" {
		return api.Errorf(http.StatusConflict, "no ramd at %s asks to take the place of node %s: start it on that host, and see what ramd status says there", ramdIn(n).Addr, node)
	}
	j.admissions.admit(node, info.JoinFingerprint)
	return nil
}

// specInForce returns the accepted spec, or before there is one, the spec that ramd was started with.
func (j *joiner) specInForce() *spec.Cluster {
	if c := j.store.Record().Spec; c != nil {
		return c
	}
	return j.start.Spec
}

// Warnings implements operator.Joins.
func (j *joiner) Warnings() []string { return j.admissions.warnings() }

// warnings says which members' places others ask for.
func (a *admissions) warnings() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var texts []string
	for _, node := range slices.Sorted(maps.Keys(a.refused)) {
		if r := a.refused[node]; time.Since(r.at) <= refusalAge {
			texts = append(texts, fmt.Sprintf("a ramd at %s asks to take the place of node %s, and does not prove to be the same: if the node has lost its disk and you have started this ramd, run ramctrl nodes admit %[2]s", r.from, node))
		}
	}
	return texts
}

// isAuthorityOfMost reports whether more members show this authority than another one. An impostor who has the port of
// a stopped ramd could otherwise give a node that joins the identity of a cluster of its own, and a spec. Ramds of
// earlier versions show none.
func isAuthorityOfMost(authority string, answers map[string]peer.NodeInfo) bool {
	same, other := 0, 0
	for _, info := range answers {
		switch {
		case !info.HasState || info.Authority == "":
		case info.Authority == authority:
			same++
		default:
			other++
		}
	}
	return same > other || other == 0
}
