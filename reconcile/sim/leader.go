package sim

import (
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/round"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
)

// leadership is the in-memory state of a node that considers itself the leader.
type leadership struct {
	raftTerm uint64
	// waits is set if it waits for the reports of all nodes before it plans, as leader.Leader does. Safety must not
	// depend on that.
	waits   bool
	reports state.Reports
	monitor liveness.Monitor
	memory  round.Memory
	// probing is the node whose server the other nodes are probing, or empty. probingSince is on the host's clock.
	probing      string
	probingSince time.Duration
	// fetched is the result of the last fetch of the Git source; nil if there is none.
	fetched *gitsync.Candidate
	// raise is the rise of the format that it has decided and not yet proposed; nil if there is none.
	raise *state.RaiseFormat
}

// observed returns the leader's observations.
func (h *host) observed() state.Observed {
	r, l, rec := h.ramd, h.ramd.leadership, h.appliedRecord()
	if late := h.clock() - l.probingSince - liveness.ProbeTimeout(h.failoverSpec().Detect.Std()); l.probing != "" && late >= 0 {
		l.endProbes(false, h.now().Add(-late))
	}
	obs := state.Observed{
		Nodes: l.reports.Nodes(rec, h.now()), Raft: h.w.raftMembers(), Now: h.w.time(), Leader: h.name,
		Primary: l.monitor.Health(rec, h.now(), h.silence(r), r.heartbeatLSN[liveness.MonitoredNode(rec)]),
	}
	if h.w.mutation.Observed != nil {
		h.w.mutation.Observed(rec, &obs)
	}
	return obs
}

// receiveReport stores a report and sends the node its assignment.
func (h *host) receiveReport(m message) {
	l, rec := h.ramd.leadership, h.appliedRecord()
	if l == nil {
		return
	}
	if round.SenderOf(rec, *m.report) != round.Member {
		h.handleNonMember(m.from)
		return
	}
	l.reports.Add(*m.report, h.now())
	h.w.noteFormat(*m.report)
	if h.w.hasQuorum(h) { // a majority confirms its leadership
		from := h.w.byName[m.from]
		from.grantedAt = from.clock() // the reply also grants a lease; see receiveInstructions
		h.sendInstructions(m.from, m.requestedAt, round.IsAssigned(*m.report))
	}
}

// sendInstructions sends a node its assignment, either in reply to a report or as a push. A deposed leader may push a
// stale one. isAssigned is as in round.PauseFor.
func (h *host) sendInstructions(node string, requestedAt time.Duration, isAssigned bool) {
	rec := h.appliedRecord()
	pause := round.PauseFor(rec, node, isAssigned, leaderView{h})
	h.w.send(message{
		from: h.name, to: node, requestedAt: requestedAt,
		instructions: &instructions{
			assignment: rec.Assignments[node], timeouts: rec.Timeouts(), paused: pause.Paused,
			retention: failover.RetentionFor(rec, node, h.observed), jobs: rec.ActiveJobs(),
		},
	})
}

// runLeader runs one iteration of each of the leader's loops. It reports whether the leader was idle.
func (w *World) runLeader(h *host) (idle bool) {
	l := h.ramd.leadership
	if h.appliedRecord().Spec == nil {
		return false
	}
	w.followSource(h)
	w.proposeDelayedRaise(h)
	plan := round.Run(&roundDriver{w: w, leaderView: leaderView{h}}, &l.memory).Plan
	if plan == nil || w.Record.Pause != nil || len(plan.Blocked) > 0 {
		return false
	}
	finished := len(plan.Steps) == 0 && w.Record.Run == nil
	return finished || plan.AwaitsWindow()
}

// decide commits a command, and sends the new assignments to their nodes.
func (w *World) decide(h *host, cmd state.Command, what string) error {
	before := h.appliedRecord().Assignments
	cmd.By = h.name
	if err := w.propose(h, cmd); err != nil {
		w.checkRejection(cmd, err)
		return err
	}
	w.logf("%s: %s", h.name, what)
	for _, o := range w.hosts {
		if h.appliedRecord().Assignments[o.name].Serial != before[o.name].Serial {
			h.sendInstructions(o.name, 0, true)
		}
	}
	return nil
}

// revokeLeases requests that the voters reject leases of earlier terms.
func (h *host) revokeLeases(term uint64) {
	for _, v := range h.w.hosts {
		if v.votes() && h.ramd.leadership.monitor.AwaitsRevocation(term) {
			h.w.send(message{from: h.name, to: v.name, revocation: &revocation{term: term}})
		}
	}
}

// endProbes records the result of the probes in progress.
func (l *leadership) endProbes(reached bool, at time.Time) {
	l.monitor.RecordProbes(l.probing, reached, at)
	l.probing = ""
}

// probePrimary requests a probe of the primary from the other nodes, unless one is in progress.
func (h *host) probePrimary(primary string) {
	l := h.ramd.leadership
	if l.probing != "" {
		return
	}
	l.probing, l.probingSince = primary, h.clock()
	for _, o := range h.w.hosts {
		h.w.send(message{from: h.name, to: o.name, requestedAt: l.probingSince, probe: &probe{primary: primary}})
	}
}

// receiveProbe handles a probe request by probing the primary's server, or records a probe result.
func (h *host) receiveProbe(m message) {
	q := *m.probe
	if q.reply {
		l := h.ramd.leadership
		ofCurrentRound := l != nil && q.primary == l.probing && m.requestedAt == l.probingSince
		if ofCurrentRound && q.responds {
			l.endProbes(true, h.now())
		}
		return
	}
	if p := h.w.byName[q.primary]; p == nil || p == h {
		return
	}
	q.reply, q.responds = true, h.reachesServer(q.primary)
	h.w.send(message{from: h.name, to: m.from, requestedAt: m.requestedAt, probe: &q})
}

// reachesServer reports whether the primary's server responds to this host.
func (h *host) reachesServer(primary string) bool {
	s := h.w.byName[primary].server
	return h.connectsTo(h.w.byName[primary]) && s != nil && s.listens()
}
