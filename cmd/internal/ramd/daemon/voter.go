package daemon

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/detector"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// voter implements this node's role in renewing the primary's lease and detecting its failure. It responds to the
// primary's heartbeats, probes a silent primary, and campaigns for Raft leadership if the leader is lost together with
// the primary. It also makes the corresponding calls to other voters, for the agent (agent.Voters) and the leader's
// loop (leader.Peers).
type voter struct {
	name     string
	timeouts func() state.Timeouts
	store    statestore.Store
	raft     *raftstore.Store
	leader   *leading
	client   peer.Client
	log      zerolog.Logger

	heartbeats *detector.Heartbeats
	prober     *detector.Prober
	// lastLeader is the latest known Raft leader. It is retained while there is none.
	lastLeader   atomicString
	lastCampaign time.Time      // used by monitor only
	calls        sync.WaitGroup // campaigns in progress
	// impostors is the set of nodes whose port is held by an unauthenticated process.
	impostors sync.Map
}

func (v *voter) close() {
	v.calls.Wait()
	v.prober.Close()
}

// ticksPerDetect is how often the monitor wakes within failover.detect while no heartbeats arrive. Two missed ticks
// mean that the process was paused.
const ticksPerDetect = 6

// monitor watches for missing heartbeats until ctx is done. It also detects when this process was stopped or starved of
// CPU, because silence during that time is no evidence of a failure. It sleeps as long as heartbeats arrive.
func (v *voter) monitor(ctx context.Context) error {
	defer v.heartbeats.Stop()
	wasSilent := false
	for {
		detect := v.timeouts().Detect
		interval := max(detect/ticksPerDetect, 20*time.Millisecond)
		v.heartbeats.RecordRunning(time.Now(), 3*interval)
		wait := v.untilSilent(detect, interval)
		// The leader's loop reacts immediately when the primary falls silent or returns.
		if silent := wait <= 0; silent != wasSilent {
			wasSilent = silent
			v.leader.Wake()
		}
		if wasSilent {
			wait = v.probeSilentPrimary(detect, interval)
		}
		// Each heartbeat of the primary postpones this alarm by the second argument, so a healthy cluster causes no
		// wakeups.
		v.heartbeats.WakeAfter(wait, liveness.ProbeAfter(detect)+time.Millisecond)
		select {
		case <-ctx.Done():
			return nil
		case <-v.heartbeats.Wake():
		}
	}
}

// untilSilent returns the time after which the primary counts as silent if no heartbeat comes.
// Without a primary it returns interval.
func (v *voter) untilSilent(detect, interval time.Duration) time.Duration {
	rec := v.store.Record()
	if rec.Primary == "" {
		return interval
	}
	silent, _ := v.heartbeats.SinceLast(rec.Primary)
	return liveness.ProbeAfter(detect) + time.Millisecond - silent
}

// probeSilentPrimary starts probing a silent primary, because the leader will soon request the result. Only voters
// probe, since other nodes receive no heartbeats. probeSilentPrimary returns the time until the next check.
func (v *voter) probeSilentPrimary(detect, interval time.Duration) time.Duration {
	rec := v.store.Record()
	otherIsPrimary := rec.Primary != "" && rec.Primary != v.name
	if rec.Spec == nil || !otherIsPrimary || !slices.Contains(v.Names(), v.name) {
		return interval
	}
	server := rec.Assignments[rec.Primary].Server
	v.prober.StartProbe(transport.Address(server.Host, server.Port), liveness.ProbeTimeout(detect))
	if wait := v.campaign(rec.Primary, detect); wait > 0 {
		return min(wait, interval)
	}
	return interval
}

// campaign starts a Raft election if the leader is on the primary's host and is also silent. If the leader is
// elsewhere, this node is more likely to be partitioned itself, and an election would depose a working leader. Voters
// campaign in turn: campaign returns the time until this node's turn, or zero if there is nothing to wait for.
func (v *voter) campaign(primary string, detect time.Duration) (wait time.Duration) {
	if v.lastLeader.Load() != primary { // the current leader is unknown once another voter campaigns
		return 0
	}
	// ok is false unless this node is a voter other than the leader. received is false if it has never had a leader.
	delay, ok := liveness.CampaignDelayOf(v.Names(), v.name, primary, detect)
	contact, received := v.raft.LeaderContact()
	if !ok || !received {
		return 0
	}
	silent, _ := v.heartbeats.SinceLast(primary)
	// Both the leader's messages and the primary's heartbeats must have been missing for delay.First.
	if wait = max(delay.First-min(contact, silent), delay.Retry-time.Since(v.lastCampaign)); wait > 0 {
		return wait
	}
	v.lastCampaign = time.Now()
	v.log.Info().Str("leader", primary).Msg("starting a Raft election: the leader's host is silent")
	v.calls.Go(func() {
		if err := v.raft.StartElection(); err != nil {
			v.log.Debug().Err(err).Msg("could not start a Raft election; another voter will")
		}
	})
	return 0
}

// setLeader records the current Raft leader, and reports whether it has changed.
func (v *voter) setLeader(name string) (changed bool) {
	if name == v.lastLeader.Load() {
		return false
	}
	v.lastLeader.Store(name)
	return true
}

// grantLease handles a heartbeat, with which the primary renews its lease, the time for which it may accept writes. It
// records the heartbeat as a sign of life, and liveness.ReplyToLease decides the reply. It returns an error if the
// sender is not a current member, or the request was meant for an earlier incarnation of this voter.
func (v *voter) grantLease(ctx context.Context, r liveness.LeaseRequest) (liveness.LeaseReply, error) {
	if err := checkSender(ctx, r.Node); err != nil {
		return liveness.LeaseReply{}, err
	}
	if err := peer.CheckReceiver(r.Receiver, v.raft.Incarnation()); err != nil {
		return liveness.LeaseReply{}, err
	}
	rec := v.store.Record()
	// The incarnation identifies the node's Raft directory. A machine that was replaced has an old one.
	member, known := rec.Members[r.Node]
	isMember := known && member.Incarnation == r.Incarnation
	if rec.Formed() && !isMember {
		return liveness.LeaseReply{}, api.Errorf(http.StatusGone, "node %s (incarnation %s) is not a member", r.Node, r.Incarnation)
	}
	highestTerm := v.heartbeats.Record(r, rec.Term)
	reply, asLeader := liveness.ReplyToLease(rec, r, highestTerm, v.heartbeats.Age(), v.timeouts().Lease)
	// asLeader is set if the requester is the primary of this voter's current term. The Raft leader then adds to its
	// reply that a majority follows it, and how long ago that was confirmed.
	if asLeader && v.leader.Leads() {
		reply.Leader, reply.Age = v.verifyLeadership(ctx)
	}
	return reply, nil
}

// recentContact is the maximum age of the last contact with a majority for a leader to count as verified. A lease
// granted on that basis is shortened by the actual age of the contact.
const recentContact = time.Second

// verifyLeadership reports whether a majority still follows this leader, and how long ago that was confirmed.
func (v *voter) verifyLeadership(ctx context.Context) (verified bool, age time.Duration) {
	if age := v.raft.SinceQuorumContact(); age < recentContact {
		return true, age
	}
	// Without a recent contact, the leader must exchange a round of messages with the voters.
	if v.raft.VerifyLeader(ctx) != nil {
		return false, 0
	}
	age = v.raft.SinceQuorumContact()
	return age < recentContact, age
}

// Names implements agent.Voters.
func (v *voter) Names() []string {
	var names []string
	for _, m := range v.raft.Members() {
		if m.Voter {
			names = append(names, m.Name)
		}
	}
	return names
}

// RequestLease implements agent.Voters.
func (v *voter) RequestLease(ctx context.Context, node string, r liveness.LeaseRequest) (liveness.LeaseReply, error) {
	if node == v.name {
		return v.grantLease(ctx, r)
	}
	var reply liveness.LeaseReply
	var err error
	r.Receiver, err = v.incarnationOf(node)
	if err != nil {
		return reply, err
	}
	err = v.call(ctx, node, peer.PathLease, r, &reply)
	return reply, err
}

// incarnationOf returns the current incarnation of a voter. It uses the Raft configuration, because the cluster state
// may lag behind and still list a replaced machine.
func (v *voter) incarnationOf(node string) (string, error) {
	for _, m := range v.raft.Members() {
		if m.Name == node {
			return m.Incarnation, nil
		}
	}
	return "", api.Errorf(http.StatusNotFound, "node %s is not a member", node)
}

// LastHeartbeat implements leader.Peers.
func (v *voter) LastHeartbeat(node string) (time.Duration, pg.LSN) {
	rec := v.store.Record()
	v.heartbeats.SetPrimary(rec.Primary, rec.Term)
	return v.heartbeats.SinceLast(node)
}

// ProbePrimary implements leader.Peers.
func (v *voter) ProbePrimary(ctx context.Context, node string, server state.Upstream) (bool, error) {
	timeout := liveness.ProbeTimeout(v.timeouts().Detect)
	probe := peer.ProbeRequest{Address: transport.Address(server.Host, server.Port), WithinMS: timeout.Milliseconds()}
	if node == v.name {
		return v.probe(ctx, probe)
	}
	var responded bool
	err := v.call(ctx, node, peer.PathProbe, probe, &responded)
	return responded, err
}

// probe reports whether a PostgreSQL server responds to this node.
func (v *voter) probe(ctx context.Context, r peer.ProbeRequest) (bool, error) {
	responded := v.prober.Probe(ctx, r.Address, time.Duration(r.WithinMS)*time.Millisecond)
	if responded {
		return true, nil
	}
	return false, ctx.Err() // a probe that was interrupted has not failed
}

// RevokeLeases implements leader.Peers.
func (v *voter) RevokeLeases(ctx context.Context, node string, term uint64) error {
	r := peer.RevokeLeasesRequest{Term: term}
	if node == v.name {
		_, err := v.revokeLeases(ctx, r)
		return err
	}
	var err error
	r.Receiver, err = v.incarnationOf(node)
	if err != nil {
		return err
	}
	return v.call(ctx, node, peer.PathRevokeLeases, r, nil)
}

// revokeLeases stops this voter from granting leases for earlier terms.
func (v *voter) revokeLeases(_ context.Context, r peer.RevokeLeasesRequest) (struct{}, error) {
	if err := peer.CheckReceiver(r.Receiver, v.raft.Incarnation()); err != nil {
		return struct{}{}, err
	}
	v.heartbeats.RevokeBelow(r.Term)
	return struct{}{}, nil
}

func (v *voter) call(ctx context.Context, node, path string, in, out any) error {
	m, ok := v.store.Record().Members[node]
	if !ok {
		return api.Errorf(http.StatusNotFound, "node %s is not a member", node)
	}
	err := v.client.CallMember(ctx, ramdOf(m), path, in, out)
	v.noteImpostor(node, err)
	return err
}

// noteImpostor logs that the server on a node's port could not be authenticated. Consecutive failures are logged once.
func (v *voter) noteImpostor(node string, err error) {
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
		return // a ramd that exits closes the connections whose handshake it has not completed
	}
	if !isAuthenticationError(err) {
		v.impostors.Delete(node)
	} else if _, known := v.impostors.Swap(node, true); !known {
		v.log.Warn().Err(err).Str("of", node).Msg("could not authenticate the server on a member's port: " +
			"it may be another process, a ramd of another cluster or of an earlier version, or a clock may be wrong")
	}
}

// register registers the calls that other members make.
func (v *voter) register(server *peer.Server) {
	peer.Handle(server, peer.PathLease, v.grantLease)
	peer.Handle(server, peer.PathProbe, v.probe)
	peer.Handle(server, peer.PathRevokeLeases, v.revokeLeases)
}

// raftStatus describes the Raft group as this node sees it.
func (v *voter) raftStatus() status.RaftStatus {
	s := status.RaftStatus{Voters: []string{}, HasQuorum: v.raft.HasQuorum()}
	s.Leader, _, _ = v.raft.Leader()
	s.Voters = append(s.Voters, v.Names()...)
	return s
}
