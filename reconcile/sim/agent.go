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
	if h.appliedRecord().Format > h.format() {
		w.logf("%s: ramd exits, because a newer one has written the log", h.name)
		h.ramd = nil
		return
	}
	if now := h.clock(); now-r.lastReport >= 100*time.Millisecond || w.chance(10) {
		r.lastReport = now
		h.sendReport()
	}
	h.silence(r) // notices a new primary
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
	before := r.observed.Server
	r.observed = h.observe()
	r.hasObserved = true
	r.lastStep = ""
	after := r.observed.Server
	advanced := after.LSN != before.LSN || after.ReplayLSN != before.ReplayLSN
	if advanced || r.stamp.Serial != r.assignment.Serial {
		r.lastAdvance = h.clock()
	}
	r.stamp = nodeplan.Stamp{Serial: r.assignment.Serial}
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

// report returns the report that the host's ramd would send now.
func (h *host) report() state.Report {
	observed := h.ramd.observed
	r := observed.Report(h.ramd.stamp, h.ramd.assignment)
	r.Node = h.name
	r.Incarnation = h.id
	r.Problem = h.ramd.failure.Report()
	if h.w.rise != nil {
		r.RecordFormat = h.format()
	}
	r.NotStreamingFor = observed.NotStreamingFor(h.ramd.assignment, h.clock()-h.ramd.lastStreaming)
	r.FileSystems = []state.FileSystem{fileSystemWith(100 * pg.GB)}
	if h.diskFull {
		r.FileSystems = []state.FileSystem{fileSystemWith(pg.GB)}
	}
	h.secretsVersion = max(h.secretsVersion, h.appliedRecord().Rotation.Version)
	r.SecretsVersion, r.Diagnostics = h.secretsVersion, h.diagnostics()
	r.Lease = h.ramd.timeouts.Report(h.now())
	h.reportUpgrade(&r)
	h.reportCache(&r)
	h.reportEndpoint(&r)
	r.Staging, r.Links = h.ramd.staging, h.checkLinks()
	r.Paths = h.reportPaths()
	h.reportWALStore(&r)
	h.reportTransfer(&r)
	h.reportJobs(&r)
	h.keepSlotCopy(&r)
	rec := h.appliedRecord()
	writable := observed.Server.State == pg.ServerRunning && !observed.Server.Recovery
	if rec.Primary == h.name && writable && rec.Spec.HasObjects() {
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

// receiveInstructions accepts an assignment, as agent.Agent does.
func (h *host) receiveInstructions(m message) {
	r := h.ramd
	a := m.instructions.assignment
	paused := m.instructions.paused
	pushed := m.requestedAt == 0
	if !pushed && m.requestedAt < r.started {
		return // the reply is for a previous process
	}
	r.timeouts.Add(m.instructions.timeouts, h.now())
	if !pushed {
		h.updateJobs(m.instructions.jobs, m.requestedAt)
	}
	if !nodeplan.Accepts(r.assignment, a, pushed && !h.w.mutation.TrustPushes) {
		return
	}
	r.leaderContacted = r.leaderContacted || !pushed
	if a.Serial != r.assignment.Serial {
		r.failure = nodeplan.Failure{}
	}
	if r.running != nil && nodeplan.Interrupts(r.assignment, a, paused) {
		r.lastStep = r.running.action.Step
		r.running = nil
	}
	r.wal.retention = m.instructions.retention
	r.wal.retentionTerm = a.Term
	r.assignment = a
	r.paused = paused
	h.lastAssignment = a
	if a.Role() == state.RolePrimary && !pushed {
		h.extendLease(a.Term, m.requestedAt) // in place of the request that agent.Agent sends before an action
	}
}

// runAgent executes the agent's next action, or part of a long one. It reports whether the agent acted.
func (h *host) runAgent() (acted bool) {
	r, w := h.ramd, h.w
	if running := r.running; running != nil {
		if running.remaining--; running.remaining <= 0 && !h.awaitsBundle(r.assignment, running.action) {
			r.running = nil
			r.endAction(running.action, h.copyData(running.assignment, running.action))
		}
		return true
	}
	h.refreshObservation()
	if r.assignment.Serial == 0 || r.paused {
		return false
	}
	action := nodeplan.NextAction(r.assignment, r.observed)
	switch action.Kind {
	case nodeplan.ActNone:
		r.failure = nodeplan.Failure{}
		return false
	case nodeplan.ActFail:
		r.failure.Add(action, state.CodeActionFailed, action.Reason)
		return false
	}
	if nodeplan.NeedsLease(r.assignment, r.observed, action) && !h.hasLease(r.assignment.Term) {
		return false // the next reply from a leader or the voters may grant one
	}
	if action.Kind == nodeplan.ActWrite && nodeplan.NeedsLease(r.assignment, r.observed, action) {
		// In place of the request that agent.Agent sends, the latest lease from the voters is passed to the guard again.
		h.passLease(r.lease.term, r.lease.until)
	}
	if problem := h.begin(r.assignment, action); problem != "" {
		r.recordFailure(action, problem)
		return false
	}
	if copiesData(action) {
		r.running = &runningAction{assignment: r.assignment, action: action, remaining: 1 + w.random.IntN(8)}
		return true
	}
	r.endAction(action, "")
	h.execute(r.assignment, action)
	return true
}

// endAction records the result of an action. problem is empty if it has succeeded.
func (r *ramd) endAction(action nodeplan.Action, problem string) {
	r.lastStep = action.Step
	if problem == "" {
		r.failure.Succeeded(action)
	} else {
		r.recordFailure(action, problem)
	}
}
