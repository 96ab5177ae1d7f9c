package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// joiner makes this node a member, either by joining the cluster that the other nodes of its spec have formed or by
// forming a new one. It also handles the corresponding requests of other nodes.
type joiner struct {
	start    Start
	raft     *raftstore.Store
	store    statestore.Store
	client   peer.Client
	identity *peer.IdentityFile
	log      zerolog.Logger
	dataDir  string // ramd's own directory

	nonce string // see peer.JoinRequest
	key   peer.JoinKey
	// credentials are for the calls between members.
	credentials *transport.Credentials
	// joining are the credentials of this host's cluster key; nil if it has none.
	joining *transport.Credentials
	// joinRequests counts the join requests; see attemptsPerMember.
	joinRequests int
	// otherHasKey reports whether another member has reported a cluster key. It is meaningful only on the leader.
	otherHasKey func() bool
	// listenProblem returns state.Report.ListenProblem.
	listenProblem func() string
	// bootstrapFingerprint is the fingerprint of the peer token with which this node bootstraps the
	// cluster; empty if it does not.
	bootstrapFingerprint atomicString
	// waitsFor is the reason why this node is not yet a member; empty once it is one.
	waitsFor atomicString
	// superseded is zero unless this node has left its previous Raft group because of a takeover.
	superseded supersession
	// wasMember is set once this node has been a member. Until then it cannot have been removed.
	wasMember atomic.Bool
	// wasRemoved is set if an earlier membership has ended with the removal of this node, until the node has joined again.
	wasRemoved atomic.Bool
}

// register registers the calls of nodes that form or join the cluster.
func (j *joiner) register(server *peer.Server) {
	server.HandleNodeInfo(j.nodeInfo)
	peer.Handle(server, peer.PathBootstrap, j.acceptBootstrap)
	peer.HandleAtLeader(server, peer.PathJoin, j.addMember)
}

// nodeInfo returns the public description of this ramd.
func (j *joiner) nodeInfo() peer.NodeInfo {
	hasState, _ := j.raft.HasState()
	ca, _ := j.credentials.CAID()
	var replaced []string
	if j.raft.HasQuorum() { // a node that finds its token in this list retires its data, so require a quorum
		replaced = j.store.Record().Rotation.Replaced
	}
	return peer.NodeInfo{
		Cluster: j.start.Spec.Name, Node: j.start.Node.Name, Incarnation: j.raft.Incarnation(),
		HasState: hasState, Formed: j.store.Record().Formed(), HasKey: j.joining != nil, Voters: j.start.Spec.Topology().Voters(),
		RecordFormat: state.RecordFormat, Replaced: replaced, CAID: ca,
		BootstrapFingerprint: j.bootstrapFingerprint.Load(), JoinFingerprint: peer.Fingerprint(j.nonce), JoinKey: j.key.Public(),
		WaitsFor: j.waitsFor.Load(), Superseded: j.publishedMarks(),
	}
}

const (
	joinInterval = 300 * time.Millisecond
	// attemptsPerMember is the number of join requests sent to one member before the next member is tried. Members are
	// tried in turn because an impostor may be listening on a member's port.
	attemptsPerMember = 10
	// discoveryTimeout limits a request to a node that is likely to be down.
	discoveryTimeout = time.Second
)

// run repeats joinOrBootstrap until this node is a member of the Raft group, and meanwhile publishes what it waits for.
// It returns nil when the node is a member or ctx is done.
func (j *joiner) run(ctx context.Context) error {
	for first := true; !j.raft.IsMember(); first = false {
		if !first && !clock.Sleep(ctx, joinInterval) {
			return nil
		}
		hasState, err := j.raft.HasState()
		if err != nil {
			return err
		}
		if hasState {
			j.wasMember.Store(true)
			continue // The leader has added this node, and the log will confirm it.
		}
		reason, err := j.joinOrBootstrap(ctx)
		if ctx.Err() != nil {
			return nil // a shutdown has interrupted the attempt, and the next start repeats it
		}
		if err != nil {
			return err
		}
		if hasState, err = j.raft.HasState(); err != nil {
			return err
		}
		if !hasState { // otherwise the reason is out of date: the node has been added in the meantime
			j.setWaitsFor(cmp.Or(j.listenProblem(), reason))
		}
	}
	j.wasMember.Store(true)
	if j.waitsFor.Load() != "" {
		j.log.Info().Msg("this node is a member of the cluster now")
	}
	j.setWaitsFor("")
	j.wasRemoved.Store(false)
	if err := forgetRemoval(j.dataDir); err != nil {
		j.log.Warn().Err(err).Msg("could not delete the removal marker of this node")
	}
	return nil
}

func (j *joiner) setWaitsFor(reason string) {
	if reason != "" && reason != j.waitsFor.Load() {
		j.log.Info().Str("reason", reason).Msg("this node is not a member of the cluster yet")
	}
	j.waitsFor.Store(reason)
}

// joinOrBootstrap queries all other nodes once. If one of them belongs to the cluster, this node requests to join. If
// none does and all initial voters respond, the first voter bootstraps a new cluster. The reason describes what still
// blocks the membership.
func (j *joiner) joinOrBootstrap(ctx context.Context) (reason string, err error) {
	responses, silent := j.queryAll(ctx)
	if reason := j.missingKey(responses); reason != "" {
		return reason, nil
	}
	members := slices.DeleteFunc(slices.Clone(j.start.Spec.Nodes), func(n spec.Node) bool { return !responses[n.Name].HasState })
	wasSuperseded := j.superseded.Mark != ""
	if len(members) > 0 || wasSuperseded {
		// A cluster exists. A node that has left a superseded group must not form another, even if no member responds.
		// A group is superseded when one site has taken over and founded a new one. Nodes of the old group may still
		// respond, and must not be joined.
		members = j.inNewestGroup(members, responses)
		if len(members) == 0 {
			return "a site has taken over, and none of its nodes responds", nil
		}
		// The members take turns, with attemptsPerMember requests each.
		n := members[j.joinRequests/attemptsPerMember%len(members)]
		j.joinRequests++
		if cluster := responses[n.Name].Cluster; cluster != j.start.Spec.Name {
			return fmt.Sprintf("node %s at %s belongs to cluster %q: correct the spec", n.Name, n.Host, cluster), nil
		}
		if responses[n.Name].RecordFormat < state.OldestFormat {
			return fmt.Sprintf("node %s runs ram 0.1: %s", n.Name, state.OldFormatRemedy), nil
		}
		return j.join(ctx, n, responses), nil
	}
	voters := j.start.Spec.Topology().Voters()
	if reason := j.awaited(silent); reason != "" {
		return reason, nil
	}
	// Voters that disagree on the list of voters could form two groups. They must also write the same format.
	for name, info := range responses {
		if slices.Contains(voters, name) && !slices.Equal(info.Voters, voters) {
			return fmt.Sprintf("node %s was started with a spec whose voters are %s, here they are %s: "+
				"start all nodes with the same spec", name, strings.Join(info.Voters, ", "), strings.Join(voters, ", ")), nil
		}
		if slices.Contains(voters, name) && info.RecordFormat != state.RecordFormat {
			return fmt.Sprintf("node %s supports cluster version %d, and this node version %d: install the same version of "+
				"ram on all nodes", name, info.RecordFormat, state.RecordFormat), nil
		}
	}
	// Only the first voter bootstraps, so that two nodes cannot form a group each.
	if founder := voters[0]; founder != j.start.Node.Name {
		return fmt.Sprintf("waiting for node %s to form the cluster", founder), nil
	}
	return j.bootstrap(ctx, responses)
}

// queryAll fetches the NodeInfo of all other nodes in the spec concurrently. The silent map holds an error for each node
// that did not respond, or responded under another name.
func (j *joiner) queryAll(ctx context.Context) (responses map[string]peer.NodeInfo, silent map[string]error) {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	var others []string
	for _, n := range j.start.Spec.Nodes {
		if n.Name != j.start.Node.Name {
			others = append(others, n.Name)
		}
	}
	query := func(name string) (peer.NodeInfo, error) {
		n, _ := j.start.Spec.Node(name)
		return j.queryNode(ctx, n)
	}
	responses, silent = map[string]peer.NodeInfo{}, map[string]error{}
	for _, r := range peer.FanOut(others, query) {
		switch {
		case r.Err != nil:
			silent[r.Node] = r.Err
		case r.Value.Node != r.Node:
			silent[r.Node] = fmt.Errorf("it is node %s", r.Value.Node)
		default:
			responses[r.Node] = r.Value
		}
	}
	return responses, silent
}

// bootstrap creates a Raft group of all initial voters, after sending each of them the cluster's identity. A voter
// rejects the identity if it already belongs to a cluster or was started with a different spec.
func (j *joiner) bootstrap(ctx context.Context, responses map[string]peer.NodeInfo) (reason string, err error) {
	id := j.identity.Get()
	// An identity that an interrupted attempt has saved is reused.
	if id.ClusterID == "" {
		id = peer.Identity{ClusterID: peer.NewSecret()[:16], PeerToken: peer.NewSecret()}
	}
	// Each voter queries this node for the fingerprint, to verify that the request has come from this address.
	j.bootstrapFingerprint.Store(peer.Fingerprint(id.PeerToken))
	voters := j.start.Spec.Topology().Voters()
	var members []raftstore.Member
	for _, name := range voters {
		n, _ := j.start.Spec.Node(name)
		m := raftstore.Member{
			Name: name, Incarnation: responses[name].Incarnation,
			Address: transport.Address(n.Host, n.Ports.Raft), Voter: true,
		}
		if name == j.start.Node.Name {
			m = j.raft.Self()
			m.Voter = true
		} else {
			// The identity contains the peer token, so it is encrypted with the voter's public key.
			given, err := peer.SealIdentity(id, responses[name].JoinKey)
			if err != nil {
				return fmt.Sprintf("node %s presented an invalid key: %s", name, err), nil
			}
			request := peer.BootstrapRequest{Cluster: j.start.Spec.Name, Founder: j.start.Node.Name, Voters: voters, Sealed: given.Sealed}
			if err := j.client.Call(ctx, ramdIn(n).Addr, http.MethodPost, peer.PathBootstrap, request, nil); err != nil {
				return fmt.Sprintf("node %s does not take part in the new cluster yet: %s", name, err), nil
			}
		}
		members = append(members, m)
	}
	if err := j.identity.Set(id); err != nil {
		return "", err
	}
	if err := j.raft.Bootstrap(ctx, members); err != nil && !errors.Is(err, raftstore.ErrHasState) {
		return "", fmt.Errorf("bootstrap the Raft group: %w", err)
	}
	j.log.Info().Strs("voters", voters).Msg("formed the Raft group of a new cluster")
	return "", nil
}

// acceptBootstrap receives the identity of a new cluster from the node that bootstraps it.
func (j *joiner) acceptBootstrap(ctx context.Context, r peer.BootstrapRequest) (struct{}, error) {
	var none struct{}
	voters := j.start.Spec.Topology().Voters()
	hasState, err := j.raft.HasState()
	switch {
	case err != nil:
		return none, err
	case hasState:
		return none, api.Errorf(http.StatusConflict, "node %s already belongs to a cluster", j.start.Node.Name)
	case r.Cluster != j.start.Spec.Name || r.Founder != voters[0] || !slices.Equal(r.Voters, voters):
		return none, api.Errorf(http.StatusConflict, "node %s was started with a different spec", j.start.Node.Name)
	}
	id, err := j.key.Open(peer.JoinResponse{Sealed: r.Sealed})
	if err != nil {
		return none, api.Errorf(http.StatusConflict, "%s", err)
	}
	// As for a join, the ramd at the founder's address in the spec must confirm that it made the request.
	founder, _ := j.start.Spec.Node(r.Founder)
	info, err := j.queryNode(ctx, founder)
	if err != nil || info.Node != r.Founder || info.BootstrapFingerprint != peer.Fingerprint(id.PeerToken) {
		return none, api.Errorf(http.StatusForbidden, "node %s does not confirm that it forms the cluster", r.Founder)
	}
	return none, j.identity.Set(id)
}

// join sends a join request to a member. With a cluster key, the returned identity must match the member's
// authenticated NodeInfo. The reason describes what the node now waits for, and is set on success too.
func (j *joiner) join(ctx context.Context, member spec.Node, responses map[string]peer.NodeInfo) (reason string) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var resp peer.JoinResponse
	r := peer.JoinRequest{Cluster: j.start.Spec.Name, Node: j.start.Node.Name, Incarnation: j.raft.Incarnation(), Nonce: j.nonce}
	err := j.client.Call(ctx, ramdIn(member).Addr, http.MethodPost, peer.PathJoin, r, &resp)
	if api.HasStatus(err, http.StatusServiceUnavailable) || api.HasStatus(err, http.StatusMisdirectedRequest) {
		return "the cluster has no leader yet"
	}
	// A removed node is rejected until the spec contains it again.
	if removed := describeRemoval(j.dataDir, j.start.Node.Host); removed != "" && api.HasStatus(err, http.StatusForbidden) {
		return fmt.Sprintf("waiting to be admitted again: %s", removed)
	}
	if err != nil {
		return fmt.Sprintf("waiting to be admitted: %s", err)
	}
	id, err := j.key.Open(resp)
	if err != nil {
		return err.Error()
	}
	// The response itself is not authenticated. The members' CA is derived from the peer token, so its ID verifies it.
	ca, err := transport.CAIDOf(id.PeerToken)
	hasClusterKey := j.joining != nil
	hasOtherCA := hasClusterKey && ca != responses[member.Name].CAID
	if err != nil || hasOtherCA {
		return fmt.Sprintf("node %s at %s returned a cluster identity that does not match its CA: "+
			"check that ramd listens on ports.api of each node", member.Name, member.Host)
	}
	if err := j.identity.Set(id); err != nil {
		return err.Error()
	}
	j.log.Info().Msg("admitted to the cluster")
	return "waiting for the leader to send the Raft log"
}

// addMember handles a JoinRequest on the leader. The node must be in the spec, and the ramd at the node's address must
// confirm that it made the request. addMember adds the node to the Raft group as a non-voter, and to the cluster state.
// It returns the cluster's identity, encrypted for that ramd.
func (j *joiner) addMember(ctx context.Context, r peer.JoinRequest) (resp peer.JoinResponse, err error) {
	rec := j.store.Record()
	if !rec.Formed() {
		return resp, peer.ErrStarting
	}
	n, ok := j.currentSpec().Node(r.Node)
	if !ok || r.Cluster != rec.Cluster {
		return resp, api.Errorf(http.StatusForbidden,
			"node %s is not in revision %d of the spec of cluster %q: apply a spec that contains it", r.Node,
			rec.Revision, rec.Cluster)
	}
	if err := j.checkKeyless(n); err != nil {
		return resp, err
	}
	addr := ramdIn(n).Addr
	info, err := j.queryNode(ctx, n)
	if isAuthenticationError(err) {
		return resp, api.Errorf(http.StatusForbidden, "%s", keyRejectedMessage(j.start.Node.Name, r.Node, rec.Cluster))
	}
	if err != nil {
		return resp, api.Errorf(http.StatusForbidden, "the leader gets no response from %s, "+
			"the address of node %s in the spec (%s): if this persists, check host and ports.api of the node, "+
			"and the firewall", addr, r.Node, err)
	}
	isRequester := info.Node == r.Node && info.Incarnation == r.Incarnation &&
		info.JoinFingerprint == peer.Fingerprint(r.Nonce)
	// A ramd with Raft state already belongs to a group, and has no reason to join.
	if !isRequester || info.HasState {
		return resp, api.Errorf(http.StatusForbidden, "the ramd at %s, the address of node %s in the spec, "+
			"does not confirm the join request: if this persists, check host and ports.api of the node", addr, r.Node)
	}
	// The node could not read the cluster state, whose format is newer than any that it supports.
	if info.RecordFormat < rec.Format {
		return resp, api.Errorf(http.StatusConflict,
			"the ramd of node %s is too old for this cluster: install version %s on it", r.Node, buildinfo.Short())
	}
	// The node may have been down, and could not connect as a member since. Raft would back off for up to ten seconds.
	j.credentials.ForgetRefusals(n.Name)
	m := raftstore.Member{Name: n.Name, Incarnation: r.Incarnation, Address: transport.Address(n.Host, n.Ports.Raft)}
	if err := j.raft.AddNonvoter(ctx, m); err != nil {
		return resp, err
	}
	if err := j.recordMember(ctx, n, info); err != nil {
		return resp, err
	}
	return peer.SealIdentity(j.identity.Get(), info.JoinKey)
}

// recordMember adds a node to the members of the cluster state, unless it is listed there. A node repeats its join
// request until it has received the Raft log, and an initial voter may send one for the same reason.
func (j *joiner) recordMember(ctx context.Context, n spec.Node, info peer.NodeInfo) error {
	now := time.Now().UTC()
	member := MemberOf(n, info.Incarnation, now)
	listed := j.store.Record().Members[n.Name]
	if listed.Incarnation == member.Incarnation && listed.Address() == member.Address() {
		return nil
	}
	// The command checks the format again, because the cluster's may have risen since the caller checked it.
	add := state.AddMember{Member: member, Format: info.RecordFormat}
	return j.store.Propose(ctx, state.Command{At: now, By: j.start.Node.Name, AddMember: &add})
}

// MemberOf returns a node of the spec as a member of the cluster.
func MemberOf(n spec.Node, incarnation string, at time.Time) state.Member {
	return state.Member{
		Name: n.Name, Incarnation: incarnation, Host: n.Host,
		APIPort: n.Ports.API, RaftPort: n.Ports.Raft, JoinedAt: at,
	}
}

// createRecord creates the initial cluster state. The first leader does this, because the node that bootstrapped the
// Raft group may have failed in the meantime.
func (j *joiner) createRecord(ctx context.Context) error {
	if j.store.Record().Formed() {
		return nil
	}
	id, now := j.identity.Get(), time.Now().UTC()
	first := state.Bootstrap{
		Cluster: j.start.Spec.Name, ClusterID: id.ClusterID,
		Secrets: state.Secrets{
			AdminToken: peer.NewSecret(), PeerToken: id.PeerToken, Superuser: peer.NewSecret(), Replication: peer.NewSecret(),
			PasswordKey: cmp.Or(j.start.key.PasswordKey(), password.NewKey()), CA: deriveCA(j.start.key),
			RetiredPasswordKeys: strings.Join(j.start.key.RetiredPasswordKeys(), " "),
		},
	}
	for _, m := range j.raft.Members() {
		if n, ok := j.start.Spec.Node(m.Name); ok {
			first.Members = append(first.Members, MemberOf(n, m.Incarnation, now))
		}
	}
	return j.store.Propose(ctx, state.Command{At: now, By: j.start.Node.Name, Bootstrap: &first})
}

// currentSpec returns the applied spec, or the startup spec until there is one.
func (j *joiner) currentSpec() *spec.Cluster { return cmp.Or(j.store.Record().Spec, j.start.Spec) }
