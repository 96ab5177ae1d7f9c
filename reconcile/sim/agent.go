package sim

import (
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// runRamd advances the ramd of a host by a random subset of its pending work.
func (w *World) runRamd(h *host) {
	r := h.ramd
	if now := h.clock(); now-r.lastReport >= 100*time.Millisecond || w.chance(10) {
		r.lastReport = now
		h.sendReport()
	}
	h.requestLease()
	if w.chance(50) {
		h.runAgent()
	}
	if r.leadership != nil && w.chance(40) {
		w.runLeader(h)
	}
}

// refreshObservation updates the agent's observation of its host.
func (h *host) refreshObservation() {
	r := h.ramd
	r.observed, r.hasObserved, r.lastStep = h.observe(), true, ""
	if !nodeplan.LacksStream(r.assignment, r.observed.Server) {
		r.lastStreaming = h.clock()
	}
}

// leaders returns the names of the nodes that consider themselves the leader.
func (w *World) leaders() (names []string) {
	for _, h := range w.hosts {
		if h.ramd != nil && h.ramd.leadership != nil {
			names = append(names, h.name)
		}
	}
	return names
}

// sendReport sends a report to a random node that considers itself the leader.
func (h *host) sendReport() {
	leaders := h.w.leaders()
	if len(leaders) == 0 || !h.ramd.hasObserved {
		return
	}
	r := h.report()
	h.w.send(message{from: h.name, to: leaders[h.w.random.IntN(len(leaders))], report: &r, requestedAt: h.clock()})
}

func (h *host) report() state.Report {
	l := h.ramd.observed
	r := state.Report{
		Node: h.name, Incarnation: h.id, Serial: h.ramd.assignment.Serial, AppliedSerial: l.AppliedSerial,
		Data: l.Data, Server: l.Server, WrittenSerial: l.WrittenSerial, LoadedSerial: l.LoadedSerial, StartedSerial: l.StartedSerial,
		UsedStartPermit: l.UsedStartPermit, SyncEffectiveLSN: l.SyncEffectiveLSN,
		Drift: l.Drift, KeptDrift: l.KeptDrift, Problem: h.ramd.problem,
		NotStreamingFor: h.clock() - h.ramd.lastStreaming, FileSystems: []state.FileSystem{fileSystemWith(100 * pg.GB)},
		Retired: h.ramd.assignment.Role == state.RoleRetired && l.Data.State == pg.DirAbsent && l.Server.State == pg.ServerStopped,
	}
	if h.diskFull {
		r.FileSystems = []state.FileSystem{fileSystemWith(pg.GB)}
	}
	h.secretsVersion = max(h.secretsVersion, h.appliedRecord().Rotation.Version)
	r.SecretsVersion, r.ReleasedTo = h.secretsVersion, l.ReleasedTo
	r.Diagnostics = h.diagnostics()
	h.reportUpgrade(&r)
	rec := h.appliedRecord()
	if rec.Primary == h.name && l.Server.State == pg.ServerRunning && !l.Server.Recovery && rec.Spec.HasObjects() {
		r.Objects = &state.ObjectReport{Revision: rec.Revision, Run: rec.LastRun} // the simulation applies SQL objects instantly
	}
	r.TLSVerified = h.server != nil && h.server.settings["ssl"] == "on"
	switch {
	case h.ramd.running != nil:
		r.Activity = &state.Activity{Step: h.ramd.running.action.Step}
	case h.ramd.lastStep != "":
		r.Activity = &state.Activity{Step: h.ramd.lastStep}
	}
	if h.w.mutation.PositionBeforeDetach && h.ramd.lsnBeforeDetach != 0 && h.ramd.assignment.Detached() {
		r.Server.LSN = h.ramd.lsnBeforeDetach
	}
	return r
}

// receiveInstructions accepts an assignment, as agent.Agent does. A pushed assignment is ignored until a leader with a
// quorum has replied to a report from this process.
func (h *host) receiveInstructions(m message) {
	a, r := m.instructions.assignment, h.ramd
	pushed := m.requestedAt == 0
	switch {
	case pushed && !r.confirmed && !h.w.mutation.TrustPushes:
		return
	case !pushed && m.requestedAt < r.started:
		return // the reply is for a previous process
	case r.confirmed && a.Serial < r.assignment.Serial:
		return
	}
	r.leaderContacted = r.leaderContacted || !pushed
	if a.Serial != r.assignment.Serial {
		r.problem = nil
		if r.running != nil && (a.Role != r.assignment.Role || a.Generation != r.assignment.Generation ||
			a.Term != r.assignment.Term || a.Detached() != r.assignment.Detached() ||
			a.Upgrade.Interrupts(r.assignment.Upgrade) || a.RestoreCanceled && !r.assignment.RestoreCanceled) {
			r.running = nil
		}
	}
	r.assignment, r.paused, r.confirmed, h.lastAssignment = a, m.instructions.paused, a.Serial > 0, a
	if a.Role == state.RolePrimary && !pushed {
		h.extendLease(a.Term, m.requestedAt)
	}
}

// runAgent executes the agent's next action, or part of a long one. It reports whether the agent acted.
func (h *host) runAgent() (acted bool) {
	r, w := h.ramd, h.w
	if r.running != nil && r.confirmed && !r.paused {
		if r.running.remaining--; r.running.remaining <= 0 && !h.awaitsBundle(r.assignment, r.running.action) {
			action := r.running.action
			r.running, r.lastStep = nil, action.Step
			if problem := h.copyData(r.assignment, action); problem != "" {
				r.recordFailure(action, problem)
			}
		}
		return true
	}
	h.refreshObservation()
	if !r.confirmed || r.paused {
		return false
	}
	action := nodeplan.NextAction(r.assignment, r.observed)
	switch action.Kind {
	case nodeplan.ActNone:
		r.problem = nil
		return false
	case nodeplan.ActFail:
		r.problem = &state.Problem{Code: state.CodeActionFailed, Step: action.Step, Text: action.Reason, Attempts: 1}
		return false
	}
	if needsLease(r.assignment, action) && !h.hasLease(r.assignment.Term) {
		return false // the next reply from a leader or the voters may grant one
	}
	if problem := h.begin(r.assignment, action); problem != "" {
		r.recordFailure(action, problem)
		return false
	}
	if copiesData(action) {
		r.running = &runningAction{action: action, remaining: 1 + w.random.IntN(8)}
		return true
	}
	r.problem, r.lastStep = nil, action.Step
	h.execute(r.assignment, action)
	return true
}

// recordFailure records a failed action and counts the attempts.
func (r *ramd) recordFailure(action nodeplan.Action, problem string) {
	attempts := 1
	if r.problem != nil && r.problem.Step == action.Step {
		attempts += r.problem.Attempts
	}
	r.problem = &state.Problem{Code: state.CodeActionFailed, Step: action.Step, Text: problem, Attempts: attempts}
}
