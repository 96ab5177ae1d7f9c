package daemon

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/round"
	"github.com/ramhq/ram/reconcile/state"
)

// instructor is the leader's side of the exchange with the agents. It responds to their reports, and pushes instructions
// to them. Package round has the rules.
type instructor struct {
	node   string
	store  statestore.Store
	raft   *raftstore.Store
	leader *leading
	client peer.Client
	log    zerolog.Logger
	// assign passes instructions to this node's agent.
	assign func(agent.Instructions)

	pushes sync.WaitGroup // the pushes in progress
}

// handleReport handles an agent's report on the leader. It stores the report, and responds with the node's assignment
// and jobs. A sender that is no longer a member gets status 410, which makes it stop PostgreSQL and rename its data
// directory. errNoLeader means that this node has lost its leadership, or cannot confirm it.
func (i *instructor) handleReport(ctx context.Context, r state.Report) (agent.Instructions, error) {
	if err := checkSender(ctx, r.Node); err != nil {
		return agent.Instructions{}, err
	}
	rec := i.store.Record()
	switch round.SenderOf(rec, r) {
	case round.OtherGroup:
		// Status 410 would make the node retire its data.
		return agent.Instructions{}, api.Errorf(http.StatusConflict, "node %s belongs to another Raft group", r.Node)
	case round.NonMember:
		// The response makes the node retire its data, so it must not come from a deposed leader's outdated state.
		if err := i.raft.VerifyLeader(ctx); err != nil {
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
	if !i.leader.Report(r) {
		return agent.Instructions{}, errNoLeader
	}
	rec = i.store.Record()
	resp := i.instructionsFor(rec, r.Node, round.IsAssigned(r))
	// A new epoch makes the agent observe its host at once. Retention is the WAL that a witness must keep.
	resp.Epoch = i.leader.Epoch()
	resp.Retention = failover.RetentionFor(rec, r.Node, i.leader.Observed)
	if r.Server.Recovery || r.Node == rec.Primary {
		resp.PrimarySlots, resp.PrimaryLSN = i.leader.PrimaryWAL()
	}
	// A deposed leader may repeat the assignment that the agent already has. A new one requires that a majority
	// confirms this leader (S4 in ARCHITECTURE.md).
	if !round.NeedsQuorum(r, resp.Assignment) {
		return resp, nil
	}
	if err := i.raft.VerifyLeader(ctx); err != nil {
		return agent.Instructions{}, errNoLeader
	}
	return resp, nil
}

// instructionsFor returns the instructions for a node. isAssigned is as in round.PauseFor.
func (i *instructor) instructionsFor(rec *state.Record, node string, isAssigned bool) agent.Instructions {
	in := i.instructions(rec, node, rec.Assignments[node], isAssigned)
	in.LatestRun = rec.LastRun
	in.Revision = rec.Revision
	in.Version = rec.Version
	in.Jobs = slices.DeleteFunc(rec.ActiveJobs(), func(op state.Operation) bool { return op.Job.Node != node })
	return in
}

// instructions wraps an assignment for a node. isAssigned is as in round.PauseFor.
func (i *instructor) instructions(rec *state.Record, node string, a state.Assignment, isAssigned bool) agent.Instructions {
	pause := round.PauseFor(rec, node, isAssigned, i.leader)
	return agent.Instructions{Assignment: a, Timeouts: rec.Timeouts(), Paused: pause.Paused, OtherPrimary: pause.OtherPrimary}
}

// pushPause sends the pause state to every agent, and waits for the calls to finish.
func (i *instructor) pushPause(ctx context.Context) {
	rec := i.store.Record()
	var calls sync.WaitGroup
	for node := range rec.Members {
		calls.Go(func() { i.sendAssignment(ctx, node, i.instructionsFor(rec, node, true)) })
	}
	calls.Wait()
}

// pushJobs notifies the node of a job when the job begins or is canceled, until ctx is done. The node would otherwise
// receive the job with the response to its next periodic report.
func (i *instructor) pushJobs(ctx context.Context) {
	var pushed map[uint64]string // phases, by operation
	for {
		changed := i.store.Changed()
		rec := i.store.Record()
		phases := map[uint64]string{}
		for _, op := range rec.ActiveJobs() {
			phases[op.ID] = op.Phase.Name
			if pushed[op.ID] != op.Phase.Name {
				i.sendAssignment(ctx, op.Job.Node, i.instructionsFor(rec, op.Job.Node, true))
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
func (i *instructor) sendAssignment(ctx context.Context, node string, a agent.Instructions) {
	if node == i.node {
		i.assign(a)
		return
	}
	member, ok := i.store.Record().Members[node]
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	a.Receiver = member.Incarnation
	if err := i.client.CallMember(ctx, ramdOf(member), peer.PathAssign, a, nil); err != nil {
		i.log.Debug().Err(err).Str("to", node).Msg("could not send the assignment; the node gets it with its next report")
	}
}

// handleAssignment handles PathAssign.
func (i *instructor) handleAssignment(_ context.Context, a agent.Instructions) (struct{}, error) {
	if err := peer.CheckReceiver(a.Receiver, i.raft.Incarnation()); err != nil {
		return struct{}{}, err
	}
	i.assign(a)
	return struct{}{}, nil
}

// pusher returns a function that sends an assignment to a node in the background, unless ctx is done.
func (i *instructor) pusher(ctx context.Context) func(node string, a state.Assignment) {
	return func(node string, a state.Assignment) {
		const isAssigned = true // an agent that is not assigned yet ignores pushes
		i.pushes.Go(func() { i.sendAssignment(ctx, node, i.instructions(i.store.Record(), node, a, isAssigned)) })
	}
}

// epochPusher returns a function that sends the epoch of a barrier to a node in the background. A barrier waits for
// observations that begin after a request. The epoch is the counter that identifies them, and an agent observes its
// host immediately when it receives a new one. enterEpoch passes an epoch to this node's agent.
func (i *instructor) epochPusher(
	ctx context.Context, calls peer.Router, enterEpoch func(state.Epoch),
) func(node string, epoch state.Epoch) {
	enterOn := peer.Register(calls, "enter-epoch", func(_ context.Context, epoch state.Epoch) (struct{}, error) {
		enterEpoch(epoch)
		return struct{}{}, nil
	})
	return func(node string, epoch state.Epoch) {
		i.pushes.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, reportInterval)
			defer cancel()
			_, _ = enterOn(ctx, node, epoch) // the response to the node's next report has the epoch too
		})
	}
}
