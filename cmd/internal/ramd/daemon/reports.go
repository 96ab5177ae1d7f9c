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
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

var errNoLeader = errors.New("no leader is known")

// Report implements agent.LeaderClient. The report goes to the leader, which may be this ramd.
func (m *membership) Report(ctx context.Context, r state.Report) (agent.Instructions, error) {
	n := m.start.Node
	r.WatchesSpec = m.opts.Watch
	r.SpecFileEdit, _ = m.specFileEdit.Load().(string)
	r.ListenAddress = state.RamdAddress{Host: n.Host, APIPort: n.Ports.API, RaftPort: n.Ports.Raft}
	resp, err := m.sendReport(ctx, r)
	if err == nil && m.host != nil {
		m.host.PrimaryWAL.Set(resp.PrimarySlots, resp.PrimaryLSN)
		m.host.Objects.SetLeaderRevision(resp.Revision)
	}
	return resp, err
}

func (m *membership) sendReport(ctx context.Context, r state.Report) (agent.Instructions, error) {
	if m.leader.Leads() {
		return m.handleReport(ctx, r)
	}
	name, _, _ := m.raft.Leader()
	to, known := m.link.ramd()
	ok := known
	if !known {
		to, ok = m.link.otherNode()
	}
	if !ok {
		return agent.Instructions{}, errNoLeader
	}
	ctx, cancel := m.link.whileLeader(ctx, name)
	defer cancel()
	var resp agent.Instructions
	err := m.client.CallMember(ctx, to, peer.PathReport, r, &resp)
	if peer.HasStatus(err, http.StatusGone) && m.joiner.wasMember.Load() {
		m.log.Warn().Str("reason", err.Error()).Msg("this node was removed from the cluster")
		m.remove(errRemoved)
	}
	if err != nil && !known && m.joiner.wasMember.Load() && m.missedRotation(ctx, to.Addr) {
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
// after all members have the new one.
func (m *membership) missedRotation(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	info, err := m.client.NodeInfo(ctx, addr)
	return err == nil && slices.Contains(info.Replaced, state.ReplacedMark(m.identity.Token()))
}

// handleReport handles an agent's report on the leader.
func (m *membership) handleReport(ctx context.Context, r state.Report) (agent.Instructions, error) {
	if err := checkSender(ctx, r.Node); err != nil {
		return agent.Instructions{}, err
	}
	rec := m.store.Record()
	member, known := rec.Members[r.Node]
	if rec.Formed() && (!known || member.Incarnation != r.Incarnation) {
		if err := m.raft.VerifyLeader(ctx); err != nil {
			return agent.Instructions{}, errNoLeader
		}
		return agent.Instructions{}, api.Errorf(http.StatusGone,
			"node %s (incarnation %s) is not a member of cluster %q", r.Node, r.Incarnation, rec.Cluster)
	}
	if caller := peer.CallerOf(ctx); caller.Addr != "" && caller.Node == "" {
		return agent.Instructions{}, api.Errorf(http.StatusUnauthorized, "the report of node %s is not authenticated", r.Node)
	}
	if !m.leader.Report(r) {
		return agent.Instructions{}, errNoLeader
	}
	rec = m.store.Record()
	resp := m.instructionsFor(rec, r.Node, r.Serial > 0)
	if r.Server.Recovery {
		resp.PrimarySlots, resp.PrimaryLSN = m.leader.PrimarySlots(), m.leader.PrimaryLSN()
	}
	if r.Serial == resp.Assignment.Serial && r.Serial > 0 {
		return resp, nil // The agent has this assignment already.
	}
	// An agent acts on a new assignment only if a majority follows the leader (S4).
	if err := m.raft.VerifyLeader(ctx); err != nil {
		return agent.Instructions{}, errNoLeader
	}
	return resp, nil
}

// instructionsFor returns the instructions for a node. isAssigned is set if its agent has received an assignment since it
// started.
func (m *membership) instructionsFor(rec *state.Record, node string, isAssigned bool) agent.Instructions {
	in := m.instructions(rec, node, rec.Assignments[node], isAssigned)
	in.Paused, in.LatestRun, in.Revision = in.Paused || rec.Pause != nil, rec.LastRun, rec.Revision
	if rec.Job != nil && rec.Job.Node == node {
		in.Job = rec.Job
	}
	return in
}

// instructions wraps an assignment for a node. The node must not start the primary of an existing cluster if another
// node may also be running a primary. A newly started agent therefore waits until this leader has received the other
// nodes' reports, or has waited long enough for them.
func (m *membership) instructions(rec *state.Record, node string, a state.Assignment, isAssigned bool) agent.Instructions {
	in := agent.Instructions{Assignment: a}
	if rec.SystemID != 0 || rec.Assignments[node].Role != state.RolePrimary || state.ExistingData(rec.Spec) == nil {
		return in
	}
	other, certain := adopt.OtherPrimary(rec, m.leader.Observed(), node)
	in.Paused, in.OtherPrimary = other != "" || !isAssigned && !m.leader.ReadyToDecide(), certain
	return in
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
	var pushed state.Job
	for {
		changed := m.store.Changed()
		rec := m.store.Record()
		if job := rec.Job; job != nil && (job.ID != pushed.ID || job.Canceled != pushed.Canceled) {
			pushed = *job
			m.sendAssignment(ctx, job.Node, m.instructionsFor(rec, job.Node, true))
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// poolers controls the poolers of all nodes, which hold their clients during a planned change of the primary.
type poolers struct{ *membership }

// checkpointTimeout is how long a planned change waits for the primary's checkpoint; a hung disk may be the very reason
// for the change. Its sum with the longest hold_timeout must be less than both requestTimeout and api.Client's timeout
// for a switchover.
const checkpointTimeout = 45 * time.Second

// CheckpointPrimary implements leader.Poolers.
func (p poolers) CheckpointPrimary(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, checkpointTimeout)
	defer cancel()
	rec := p.store.Record()
	var err error
	if rec.Primary == p.start.Node.Name {
		_, err = p.checkpoint(limited, struct{}{})
	} else {
		err = p.client.CallNode(limited, ramdOf(rec.Members[rec.Primary]), peer.PathCheckpoint, struct{}{}, nil)
	}
	if err != nil && ctx.Err() == nil {
		p.log.Warn().Err(err).Str("primary", rec.Primary).Msg("could not checkpoint the primary before a planned " +
			"change; the change may take long enough for pooler clients to notice")
		// If the server has exited, give the leader time to notice, so that it does not hold clients for it.
		clock.Sleep(limited, reportInterval)
	}
}

// checkpoint handles PathCheckpoint.
func (m *membership) checkpoint(ctx context.Context, _ struct{}) (struct{}, error) {
	if m.host == nil {
		return struct{}{}, nil
	}
	inst, err := m.host.Server.Instance(ctx)
	if err != nil {
		return struct{}{}, err
	}
	return struct{}{}, inst.Replication.PrepareShutdown(ctx)
}

// Hold implements leader.Poolers.
func (p poolers) Hold(ctx context.Context) []pooling.OpenTransaction {
	if ctx.Err() != nil {
		return nil
	}
	rec := p.store.Record()
	open := p.setHold(ctx, rec, true)
	if len(open) > 0 && pooling.AbortReason(*rec.Spec.Pooler, rec.Primary, open) != "" {
		p.addStarts(ctx, rec, open)
	}
	return open
}

// startsTimeout limits the query for transaction start times, during which clients are held.
const startsTimeout = time.Second

// addStarts fills in the start times of open transactions from the primary.
func (p poolers) addStarts(ctx context.Context, rec *state.Record, open []pooling.OpenTransaction) {
	ctx, cancel := context.WithTimeout(ctx, startsTimeout)
	defer cancel()
	pids := make([]int, len(open))
	for i, t := range open {
		pids[i] = t.PID
	}
	var starts map[int]time.Time
	var err error
	if rec.Primary == p.start.Node.Name {
		starts, err = p.transactionStarts(ctx, pids)
	} else {
		err = p.client.CallNode(ctx, ramdOf(rec.Members[rec.Primary]), peer.PathTransactions, pids, &starts)
	}
	if err != nil {
		p.log.Debug().Err(err).Msg("could not read transaction start times from the primary")
	}
	for i := range open {
		open[i].Since = starts[open[i].PID]
	}
}

// transactionStarts handles PathTransactions.
func (m *membership) transactionStarts(ctx context.Context, pids []int) (map[int]time.Time, error) {
	if m.host == nil {
		return nil, nil
	}
	inst, err := m.host.Server.Instance(ctx)
	if err != nil {
		return nil, err
	}
	return inst.Clients.TransactionStarts(ctx, pids)
}

// Resume implements leader.Poolers.
func (p poolers) Resume(ctx context.Context) { p.setHold(ctx, p.store.Record(), false) }

// holdResponse is the response to PathHoldClients.
type holdResponse struct {
	// Open lists the transactions that did not finish in time.
	Open []pooling.OpenTransaction `json:"open,omitempty"`
}

// openTimeout is how long after hold_timeout a node may take to report its open transactions. It applies if open
// transactions abort the change, because without the node's response they would be terminated instead.
const openTimeout = 5 * time.Second

// setHold makes every pooler hold or resume its clients, and returns the transactions that did not finish in time. A
// node that does not respond is skipped, and its clients notice the change. No hold request is sent to an unreachable
// node, because the clients of the others would have to wait for its response.
func (p poolers) setHold(ctx context.Context, rec *state.Record, hold bool) (open []pooling.OpenTransaction) {
	if rec.Spec == nil || rec.Spec.Pooler == nil {
		return nil
	}
	responseTimeout := time.Second
	if hold && rec.Spec.Pooler.HoldTimeoutAction == spec.HoldFail {
		responseTimeout = openTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, rec.Spec.Pooler.HoldTimeout.Std()+responseTimeout)
	defer cancel()
	var calls sync.WaitGroup
	var mu sync.Mutex // guards open
	views := p.leader.Observed().Nodes
	for node, member := range rec.Members {
		if n, ok := rec.Spec.Node(node); !ok || n.Witness || hold && !views[node].Reachable {
			continue
		}
		calls.Go(func() {
			var held holdResponse
			var err error
			if node == p.start.Node.Name {
				held, err = p.holdClients(ctx, hold)
			} else {
				err = p.client.CallNode(ctx, ramdOf(member), peer.PathHoldClients, hold, &held)
			}
			mu.Lock()
			defer mu.Unlock()
			open = append(open, held.Open...)
			if err != nil {
				p.log.Warn().Err(err).Str("pooler", node).Bool("hold", hold).
					Msg("a pooler does not take part in a planned change of the primary, and its clients may notice it")
			}
		})
	}
	calls.Wait()
	return open
}

// holdClients holds or resumes the clients of this node's pooler.
func (m *membership) holdClients(ctx context.Context, hold bool) (holdResponse, error) {
	switch {
	case m.pooler == nil:
		return holdResponse{}, nil
	case hold:
		open, err := m.pooler.Hold(ctx)
		if ctx.Err() != nil { // the leader failed before it began the change
			return holdResponse{}, m.pooler.Resume(context.WithoutCancel(ctx))
		}
		return holdResponse{open}, err
	}
	return holdResponse{}, m.pooler.Resume(ctx)
}

// stopPooler stops PgBouncer before PostgreSQL is stopped together with ramd.
func (m *membership) stopPooler(ctx context.Context) {
	if err := m.pooler.Stop(ctx); err != nil {
		m.log.Warn().Err(err).Msg("could not stop PgBouncer")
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
