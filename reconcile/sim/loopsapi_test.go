package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/leader"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/round"
	"github.com/ramhq/ram/reconcile/state"
)

// Report sends a report to a node that considers itself the leader.
func (p *process) Report(ctx context.Context, r state.Report) (reply agent.Instructions, err error) {
	p.mu.Lock()
	leaders := p.knownLeaders()
	if len(leaders) == 0 {
		p.mu.Unlock()
		return reply, errNoResponse
	}
	to := leaders[p.random.IntN(len(leaders))]
	receiver := p.reportReceiver(to)
	p.mu.Unlock()
	responded := false
	err = p.callThrough(ctx, receiver, to, func(o *process) error {
		responded = true
		rec := o.record()
		if round.SenderOf(rec, r) != round.Member {
			o.do(effect{Kind: effectNonMember, Node: r.Node})
			return errNoResponse
		}
		if o.ramd.leadership == nil || !o.leader.Report(r) {
			return errNoResponse
		}
		// The checks of the World need every report that the leader has, even if it arrived after a partition began.
		o.do(effect{Kind: effectReport, Report: &r})
		if round.NeedsQuorum(r, rec.Assignments[r.Node]) && !o.w.hasQuorum(o.h) {
			return errNoResponse
		}
		pause := round.PauseFor(rec, r.Node, round.IsAssigned(r), leaderView{o.h})
		reply = agent.Instructions{
			Assignment: rec.Assignments[r.Node], Timeouts: rec.Timeouts(), LatestRun: rec.LastRun,
			Paused: pause.Paused, OtherPrimary: pause.OtherPrimary,
			Retention: failover.RetentionFor(rec, r.Node, func() state.Observed {
				return state.Observed{Nodes: o.ramd.leadership.reports.Nodes(rec, o.h.now())}
			}),
		}
		return nil
	})
	if err != nil {
		if rejectedByLeader := responded && receiver == to && ctx.Err() == nil; !rejectedByLeader {
			p.route.Failed(time.Now())
		}
		return agent.Instructions{}, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.do(effect{Kind: effectResponse, Term: reply.Assignment.Term, Retention: reply.Retention})
	return reply, nil
}

// knownLeaders returns the nodes that this ramd may take for the leader. Raft forgets a silent leader once another one
// sends heartbeats, although a suspended host still considers itself the leader. The caller holds mu.
func (p *process) knownLeaders() []string {
	leaders := p.w.leaders()
	isSilent := func(name string) bool { return !p.w.byName[name].responsive() || !p.w.reaches(name, p.h.name) }
	if heard := slices.DeleteFunc(slices.Clone(leaders), isSilent); len(heard) > 0 {
		return heard
	}
	return leaders
}

// reportReceiver returns the leader, or the node that forwards reports to it. The caller holds mu.
func (p *process) reportReceiver(leader string) string {
	receivers := []string{leader}
	for _, h := range p.w.hosts {
		if leader != p.h.name && h != p.h && h.name != leader && h.inGroup() {
			receivers = append(receivers, h.name)
		}
	}
	return receivers[p.route.Next(leader, len(receivers), time.Now())]
}

// callThrough is like call, but the request goes to receiver, which forwards it unless it is node.
func (p *process) callThrough(ctx context.Context, receiver, node string, handle func(o *process) error) error {
	if receiver == node {
		return p.call(ctx, node, handle)
	}
	return p.call(ctx, receiver, func(forwarder *process) error {
		p.mu.Unlock()
		defer p.mu.Lock()
		return forwarder.call(ctx, node, handle)
	})
}

func (p *process) Names() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var names []string
	for _, h := range p.w.hosts {
		if h.votes() {
			names = append(names, h.name)
		}
	}
	return names
}

func (p *process) RequestLease(ctx context.Context, voter string, r liveness.LeaseRequest) (reply liveness.LeaseReply, err error) {
	err = p.call(ctx, voter, func(o *process) error {
		reply = o.do(effect{Kind: effectGrantLease, Request: &r}).reply
		return nil
	})
	return reply, err
}

func (p *process) Record() *state.Record {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.record()
}

func (p *process) Changed() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changed
}

func (p *process) Propose(ctx context.Context, cmd state.Command) error {
	err := p.lock(ctx)
	defer p.mu.Unlock()
	if err != nil {
		return err
	}
	if p.leading != p.ramd.leadership {
		return errNotCommitted
	}
	err = p.do(effect{Kind: effectPropose, Command: &cmd}).err
	p.recordChanged()
	return err
}

// checkSyncMembers is World.checkNewSyncMembers for a real leader. Committing a plan takes time, so a recent report may
// be newer than the plan.
func (h *host) checkSyncMembers(change state.StateChange) {
	h.w.checkNewSyncMembers(h.appliedRecord(), change, func(node string) state.Report {
		reports := &h.ramd.leadership.reports
		v := reports.Latest(node, h.now())
		if v.Reported && v.SinceReport <= 50*time.Millisecond {
			primary := reports.Latest(h.appliedRecord().Primary, h.now()).Report
			v.Report.WALStore = nil
			v.Report.Server.Receiver = &pg.WALReceiver{Status: "streaming", Timeline: primary.Server.Timeline}
		}
		return v.Report
	})
}

func (p *process) Members() []state.RaftMember {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.w.raftMembers()
}

func (p *process) SetVoter(ctx context.Context, node string, voter bool) error {
	err := p.lock(ctx)
	defer p.mu.Unlock()
	if err != nil {
		return err
	}
	return leaderError(p.do(effect{Kind: effectSetVoter, Node: node, Voter: voter}).err)
}

// leaderError translates the error of a Raft membership change, as package statestore does.
func leaderError(err error) error {
	if errors.Is(err, errTransferred) {
		return leader.ErrLeadershipTransferred
	}
	return err
}

func (p *process) SetAddress(context.Context, string, state.RamdAddress) error { return nil }

func (p *process) TransferLeadership(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // as Raft does
	defer cancel()
	return p.callPort(ctx, node, state.ServiceRaft, func(o *process) error {
		if !p.w.hasQuorum(p.h) || !p.w.electable(o.h) {
			return errNoResponse
		}
		p.do(effect{Kind: effectTransfer, Node: node})
		return nil
	})
}

func (p *process) Remove(ctx context.Context, node string) error {
	err := p.lock(ctx)
	defer p.mu.Unlock()
	if err != nil {
		return err
	}
	return leaderError(p.do(effect{Kind: effectRemove, Node: node}).err)
}

func (p *process) LastHeartbeat(node string) (time.Duration, pg.LSN) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.h.silence(p.ramd), p.ramd.heartbeatLSN[node]
}

func (p *process) ProbePrimary(ctx context.Context, node string, server state.Upstream) (responds bool, err error) {
	err = p.call(ctx, node, func(o *process) error {
		responds = o.h.reachesServer(server.Node)
		return nil
	})
	return responds, err
}

func (p *process) RevokeLeases(ctx context.Context, voter string, term uint64) error {
	return p.call(ctx, voter, func(o *process) error {
		o.do(effect{Kind: effectRevokeLeases, Term: term})
		return nil
	})
}

// push implements the Push field of leader.Config.
func (p *process) push(node string, a state.Assignment) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.do(effect{Kind: effectPush, Node: node, Assignment: &a, Timeouts: p.record().Timeouts()})
}

// followWAL implements the FollowWAL field of agent.Config on a witness.
func (p *process) followWAL(ctx context.Context, a state.Assignment) {
	err := p.lock(ctx)
	defer p.mu.Unlock()
	if err == nil {
		p.do(effect{Kind: effectFollowWAL, Assignment: &a})
	}
}

// addWALStore completes a report as witness.Service does. The caller holds mu.
func (p *process) addWALStore(r *state.Report) {
	if p.h.ramd != p.ramd {
		return
	}
	if !p.h.node.HasData() {
		if r.AppliedSerial = p.ramd.appliedSerial; r.Serial != 0 {
			r.ColdStartID = p.ramd.coldStart.Observe(p.ramd.assignment, pg.Server{})
		}
	}
	p.h.reportWALStore(r)
}

// localHost implements agent.Host.
type localHost struct{ *process }

func (l localHost) Exited() <-chan struct{} { return l.exited }

func (l localHost) Observe(ctx context.Context, a state.Assignment) (nodeplan.HostState, error) {
	err := l.lock(ctx)
	defer l.mu.Unlock()
	if err != nil {
		return nodeplan.HostState{}, err
	}
	s := l.do(effect{Kind: effectObserve, Assignment: &a}).observed
	if l.h.server != nil && s.Server.State != pg.ServerUnknown {
		s.Server.PID = 1
	}
	if s.Failure != "" {
		return s, errProbe
	}
	return s, nil
}

func (l localHost) RenewLease(ctx context.Context, next liveness.Lease) error {
	err := l.lock(ctx)
	defer l.mu.Unlock()
	if err == nil {
		l.do(effect{
			Kind: effectRenewLease, Term: next.Term, Lease: time.Until(next.Until),
			Delegable: next.Delegable, Grace: next.Grace,
		})
	}
	return err
}

func (l localHost) DelegateLease(ctx context.Context, term uint64, duration time.Duration) error {
	err := l.lock(ctx)
	defer l.mu.Unlock()
	if err == nil {
		l.do(effect{Kind: effectDelegate, Term: term, Lease: duration})
	}
	return err
}

func (l localHost) Probe(ctx context.Context) error {
	err := l.lock(ctx)
	defer l.mu.Unlock()
	// A probe takes the session of the previous one, so a concurrent probe opens its own.
	opened := l.sessionFrom
	if !l.w.mutation.OneSession {
		l.sessionFrom = l.w.now
	}
	suspendedAt := l.h.backendsSuspendedAt
	for err == nil && opened < suspendedAt && l.w.now < suspendedAt+backendSuspension {
		err = l.pause(ctx, tick)
	}
	for err == nil && l.h.server != nil && l.h.server.hung {
		if l.h.server.suspended {
			return agent.ErrNoConnection
		}
		err = l.pause(ctx, tick)
	}
	return err
}

// Ping is not modeled, because its result is only displayed.
func (localHost) Ping(context.Context) pg.ServerState { return pg.ServerUnknown }

// Execute performs an action and waits for it to take effect.
func (l localHost) Execute(ctx context.Context, a state.Assignment, action nodeplan.Action, _ func(done, total pg.Bytes)) error {
	err := l.lock(ctx)
	defer l.mu.Unlock()
	if err != nil {
		return err
	}
	h, w := l.h, l.w
	do := func(kind effectKind) effectResult { return l.do(effect{Kind: kind, Assignment: &a, Action: &action}) }
	if next := nodeplan.NextAction(a, do(effectObserve).observed); next.Kind != action.Kind {
		return errors.New("the host has changed since it was observed")
	}
	if err := do(effectBegin).err; err != nil {
		return err
	}
	if copiesData(action) {
		if err := l.pause(ctx, tick*time.Duration(1+l.random.IntN(50))); err != nil {
			return err
		}
		return do(effectCopyData).err
	}
	do(effectExecute)
	for s := h.server; ; {
		if err := l.pause(ctx, tick); err != nil {
			return err
		}
		switch ended := h.server == nil || h.server != s; {
		case action.Kind == nodeplan.ActStop, action.Kind == nodeplan.ActKill, action.Kind == nodeplan.ActShutDown:
			if ended {
				return nil
			}
		case action.Kind == nodeplan.ActStart, action.Kind == nodeplan.ActPromote, action.Kind == nodeplan.ActDetach:
			switch {
			case ended:
				return errors.New("the server has exited")
			case action.Kind == nodeplan.ActStart && s.running, action.Kind == nodeplan.ActPromote && !s.recovery:
				return nil
			case action.Kind == nodeplan.ActDetach && l.ramd.appliedSerial == a.Serial:
				return nil
			case action.Kind == nodeplan.ActPromote && pg.ReplayWaitHung.StuckAfter(s.stuckFor(w.now)):
				return errors.New("WAL replay is stuck")
			case action.Kind == nodeplan.ActDetach && pg.ReplayWaitHung.StuckAfter(s.stuckFor(w.now)):
				return nil
			case action.Kind == nodeplan.ActDetach:
				do(effectExecute)
			}
		default:
			return nil
		}
	}
}
