package daemon

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/round"
	"github.com/ramhq/ram/reconcile/state"
)

var errNoLeader = errors.New("no leader is known")

// Report implements agent.LeaderClient. The report goes to the leader, which may be this ramd.
func (m *membership) Report(ctx context.Context, r state.Report) (agent.Instructions, error) {
	n := m.start.Node
	r.ClusterID, r.WatchesSpec = m.identity.Get().ClusterID, m.opts.Watch
	r.SpecFileEdit = m.specFileEdit.Load()
	r.ListenAddress = state.RamdAddress{Host: n.Host, APIPort: n.Ports.API, RaftPort: n.Ports.Raft}
	resp, err := m.sendReport(ctx, r)
	if err != nil {
		return resp, err
	}
	// The response also has data for other components than the agent: which WAL a witness must keep, how recent the
	// leader's cluster state and spec are, and the primary's WAL positions.
	if m.witness != nil {
		m.witness.SetRetention(resp.Assignment.Term, resp.Retention)
	}
	if m.host != nil {
		m.host.CatchUp.SetLeaderVersion(resp.Version)
		m.host.PrimaryWAL.Set(resp.PrimarySlots, resp.PrimaryLSN)
		m.host.Objects.SetLeaderRevision(resp.Revision)
	}
	return resp, nil
}

// sendReport delivers a report to the leader, either directly or through another node. It ends the
// membership if the response shows that this node was removed.
func (m *membership) sendReport(ctx context.Context, r state.Report) (agent.Instructions, error) {
	r, _ = state.InFormat(r, m.store.Record().Format) // the leader may be older, and copies from reports to the cluster state
	if m.leader.Leads() {
		return m.handleReport(ctx, r)
	}
	name, _, _ := m.raft.Leader()
	leader, leaderKnown := m.link.ramd()
	to, ok := m.link.reportReceiver(leader)
	if !ok {
		return agent.Instructions{}, errNoLeader
	}
	ctx, cancel := m.link.whileLeader(ctx, name)
	defer cancel()
	var resp agent.Instructions
	wasMember := m.joiner.wasMember.Load() // the response to an earlier request may arrive after this node has joined
	err := m.client.CallMember(ctx, to, peer.PathReport, r, &resp)
	_, responded := errors.AsType[*api.Error](err)
	rejectedByLeader := responded && to == leader
	if err != nil && !rejectedByLeader {
		m.link.route.Failed(time.Now())
	}
	if api.HasStatus(err, http.StatusGone) && wasMember {
		m.log.Warn().Str("reason", err.Error()).Msg("this node was removed from the cluster")
		m.remove(errRemoved)
	}
	// A node that was removed while it was down can no longer authenticate after a rotation, and gets no status 410.
	mayBeRemoved := err != nil && !leaderKnown && wasMember
	if mayBeRemoved && m.missedRotation(ctx, to.Addr) {
		m.log.Warn().Msg("this node was removed from the cluster, which has since rotated its tokens")
		m.remove(errRemoved)
	}
	return resp, err
}

// checkSender returns an error if a member made a call on behalf of another node.
func checkSender(ctx context.Context, node string) error {
	if sender := peer.CallerOf(ctx).Node; sender != "" && sender != node {
		return api.Errorf(http.StatusForbidden, "node %s sent a request on behalf of node %s", sender, node)
	}
	return nil
}

// missedRotation reports whether the node at addr lists this node's peer token as replaced. A token is listed only
// after all members have its successor, so a node whose token is listed is no longer a member. The list of a group that
// this node's has superseded proves nothing. The marks identify the groups that takeovers have superseded.
func (m *membership) missedRotation(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	info, err := m.client.NodeInfo(ctx, addr)
	lacks := func(mark string) bool { return !slices.Contains(info.Superseded, mark) }
	superseded := slices.ContainsFunc(m.store.Record().SupersededMarks(), lacks)
	return err == nil && !superseded && slices.Contains(info.Replaced, state.ReplacedMark(m.identity.Token()))
}

// handleReport handles an agent's report on the leader.
func (m *membership) handleReport(ctx context.Context, r state.Report) (agent.Instructions, error) {
	if err := checkSender(ctx, r.Node); err != nil {
		return agent.Instructions{}, err
	}
	rec := m.store.Record()
	switch round.SenderOf(rec, r) {
	case round.OtherGroup:
		// Status 410 would make the node retire its data.
		return agent.Instructions{}, api.Errorf(http.StatusConflict, "node %s belongs to another Raft group", r.Node)
	case round.NonMember:
		// The response makes the node retire its data, so it must not come from a deposed leader's outdated state.
		if err := m.raft.VerifyLeader(ctx); err != nil {
			return agent.Instructions{}, errNoLeader
		}
		return agent.Instructions{}, api.Errorf(http.StatusGone,
			"node %s (incarnation %s) is not a member of cluster %q", r.Node, r.Incarnation, rec.Cluster)
	}
	// A report of the leader's own agent has no address. Any other must come from an authenticated member.
	if caller := peer.CallerOf(ctx); caller.Addr != "" && caller.Node == "" {
		return agent.Instructions{}, api.Errorf(http.StatusUnauthorized, "the report of node %s is not authenticated", r.Node)
	}
	// Report stores it, and returns false if this node is no longer the leader.
	if !m.leader.Report(r) {
		return agent.Instructions{}, errNoLeader
	}
	rec = m.store.Record()
	resp := m.instructionsFor(rec, r.Node, round.IsAssigned(r))
	resp.Epoch = m.leader.Epoch()
	resp.Retention = failover.RetentionFor(rec, r.Node, m.leader.Observed)
	if r.Server.Recovery || r.Node == rec.Primary {
		resp.PrimarySlots, resp.PrimaryLSN = m.leader.PrimaryWAL()
	}
	if !round.NeedsQuorum(r, resp.Assignment) {
		return resp, nil
	}
	if err := m.raft.VerifyLeader(ctx); err != nil {
		return agent.Instructions{}, errNoLeader
	}
	return resp, nil
}

// instructionsFor returns the instructions for a node. isAssigned is as in round.PauseFor.
func (m *membership) instructionsFor(rec *state.Record, node string, isAssigned bool) agent.Instructions {
	in := m.instructions(rec, node, rec.Assignments[node], isAssigned)
	in.LatestRun = rec.LastRun
	in.Revision = rec.Revision
	in.Version = rec.Version
	in.Jobs = slices.DeleteFunc(rec.ActiveJobs(), func(op state.Operation) bool { return op.Job.Node != node })
	return in
}

// instructions wraps an assignment for a node. isAssigned is as in round.PauseFor.
func (m *membership) instructions(rec *state.Record, node string, a state.Assignment, isAssigned bool) agent.Instructions {
	pause := round.PauseFor(rec, node, isAssigned, m.leader)
	return agent.Instructions{Assignment: a, Timeouts: rec.Timeouts(), Paused: pause.Paused, OtherPrimary: pause.OtherPrimary}
}

// pushPause sends the pause state to every agent, and waits for the calls to finish.
func (m *membership) pushPause(ctx context.Context) {
	rec := m.store.Record()
	var calls sync.WaitGroup
	for node := range rec.Members {
		calls.Go(func() { m.sendAssignment(ctx, node, m.instructionsFor(rec, node, true)) })
	}
	calls.Wait()
}

// pushJobs notifies the node of a job when the job begins or is canceled, until ctx is done. The node would otherwise
// receive the job with the response to its next periodic report.
func (m *membership) pushJobs(ctx context.Context) {
	var pushed map[uint64]string // phases, by operation
	for {
		changed := m.store.Changed()
		rec := m.store.Record()
		phases := map[uint64]string{}
		for _, op := range rec.ActiveJobs() {
			phases[op.ID] = op.Phase.Name
			if pushed[op.ID] != op.Phase.Name {
				m.sendAssignment(ctx, op.Job.Node, m.instructionsFor(rec, op.Job.Node, true))
			}
		}
		pushed = phases
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// sendAssignment pushes an assignment to a node. If that fails, the node receives it in the response to its next
// report.
func (m *membership) sendAssignment(ctx context.Context, node string, a agent.Instructions) {
	if node == m.start.Node.Name {
		m.agent.Assign(a)
		return
	}
	member, ok := m.store.Record().Members[node]
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	a.Receiver = member.Incarnation
	if err := m.client.CallMember(ctx, ramdOf(member), peer.PathAssign, a, nil); err != nil {
		m.log.Debug().Err(err).Str("to", node).Msg("could not send the assignment; the node gets it with its next report")
	}
}

// handleAssignment handles PathAssign.
func (m *membership) handleAssignment(_ context.Context, a agent.Instructions) (struct{}, error) {
	if err := peer.CheckReceiver(a.Receiver, m.raft.Incarnation()); err != nil {
		return struct{}{}, err
	}
	m.agent.Assign(a)
	return struct{}{}, nil
}
