package sim

import (
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Accept applies a spec, as "ramctrl apply" does, and starts ramd on new hosts. It returns an error if there is no
// leader, the spec is rejected, or the commit fails.
func (w *World) Accept(desired *spec.Cluster) error { return w.accept(desired, false) }

// AcceptNow is like Accept, for "ramctrl apply --now".
func (w *World) AcceptNow(desired *spec.Cluster) error { return w.accept(desired, true) }

// SetClock advances the wall clock to the next occurrence of a time of day in UTC, given as the time since midnight.
// It is midnight when a World is created.
func (w *World) SetClock(timeOfDay time.Duration) {
	const day = 24 * time.Hour
	w.clockShift += (timeOfDay - (w.now+w.clockShift)%day + day) % day
	w.logf("the wall clock shows %s", w.time())
}

func (w *World) accept(desired *spec.Cluster, immediate bool) error {
	h := w.electedLeader()
	if h == nil {
		return errors.New("there is no leader")
	}
	plan := planner.Diff(desired, h.appliedRecord(), h.observed())
	if plan.Rejected() {
		return fmt.Errorf("rejected: %s", plan.Blocked[0].Reason)
	}
	for _, n := range desired.Nodes {
		w.addHost(n)
	}
	w.SeenSteps = nil
	return w.decide(h, state.Command{AcceptSpec: &state.AcceptSpec{
		Spec: desired, Base: h.appliedRecord().Revision, Trigger: state.TriggerApply, Steps: planner.StepsOfRun(plan),
		Immediate: immediate,
	}}, fmt.Sprintf("OPERATOR revision %d", plan.Revision))
}

// step advances the simulation by one tick. Guards run first, because they use kernel timers. Everything else runs in
// random order.
func (w *World) step() {
	w.now += tick
	if w.ramds != nil {
		w.ramds.wait()
	}
	for _, h := range w.hosts {
		h.runGuard()
	}
	w.deliver()
	for _, i := range w.random.Perm(len(w.hosts)) {
		h := w.hosts[i]
		if !h.isRunning() {
			continue
		}
		w.runServer(h)
		w.runBackups(h)
		if w.measuresPaths && h.responsive() {
			h.probePaths()
		}
		if w.ramds == nil && h.ramd != nil && !h.ramd.stopped {
			w.runRamd(h)
		}
		w.check()
	}
	w.runEndpoint()
	w.checkServers()
	w.runElections()
}

// Run advances the simulation by n ticks of 10 ms, injecting on average the given number of faults per 1,000 ticks. It
// stops with an error at the first rule violation.
func (w *World) Run(n, faults int) error {
	for range n {
		w.step()
		if w.random.IntN(1000) < faults {
			w.injectFault()
			w.check()
		}
		if err := w.Err(); err != nil {
			return err
		}
	}
	return nil
}

// Recover repairs all faults and runs until there is a primary, all standbys stream from it, and the plan is empty. It
// returns an error if a rule is violated or that takes more than n ticks.
func (w *World) Recover(n int) error {
	w.RepairFaults()
	for i := range n {
		w.step()
		if i%100 == 99 {
			w.finishRestore()
		}
		if i >= n/2 && i%(n/8) == 0 {
			w.forceFailover()
		}
		if err := w.Err(); err != nil {
			return err
		}
		if w.converged() {
			w.checkAcks()
			w.regainCopies()
			return w.Err()
		}
	}
	return fmt.Errorf("the cluster does not converge: %s\n%s", w.PendingWork(), w.Transcript(150))
}

// roundLength is the simulated duration of a round.
const roundLength = 100 * time.Millisecond

// Rounds runs n sequential rounds: the servers replicate, every agent acts and reports, and then the leader decides.
func (w *World) Rounds(n int) {
	for range n {
		w.round()
	}
}

// Converge repairs all faults and runs rounds until the plan stays empty. It returns an error if a rule is violated or
// that takes more than limit rounds.
func (w *World) Converge(limit int) error {
	w.RepairFaults()
	quiet := 0
	for range limit {
		idle := w.round()
		if err := w.Err(); err != nil {
			return err
		}
		if quiet++; !idle {
			quiet = 0
		}
		if time.Duration(quiet)*roundLength > w.unreachableAfter {
			return nil
		}
	}
	return fmt.Errorf("the cluster does not converge in %d rounds: %s\n%s", limit, w.PendingWork(), w.Transcript(60))
}

// round runs one sequential round, and reports whether the leader and all agents were idle.
func (w *World) round() (idle bool) {
	w.sequential = true
	defer func() { w.sequential = false }()
	w.now += roundLength
	w.deliver()
	for _, h := range w.hosts {
		w.runClient(h)
	}
	for range 3 { // a standby connects, receives WAL, and its reply arrives
		for _, h := range w.hosts {
			h.runGuard()
			w.runServer(h)
		}
	}
	acted := false
	for _, h := range w.hosts {
		for range 3 {
			acted = w.runAgentInOrder(h) || acted
		}
	}
	if leader := w.electedLeader(); leader != nil {
		w.replicateLog(leader)
		w.reportInOrder()
		idle = w.runLeader(leader)
		w.reportInOrder()
	}
	w.check()
	w.checkServers()
	return idle && !acted
}

// ActWithoutReports runs a round in which every agent acts and none of them reports.
func (w *World) ActWithoutReports() {
	w.sequential = true
	defer func() { w.sequential = false }()
	w.now += roundLength
	for _, h := range w.hosts {
		w.runAgentInOrder(h)
	}
}

// runAgentInOrder executes one action of an agent and then advances its server.
func (w *World) runAgentInOrder(h *host) (acted bool) {
	if !h.responsive() {
		return false
	}
	w.runBackups(h)
	acted = h.runAgent()
	w.runServer(h)
	w.checkServers()
	return acted
}

// reportInOrder makes every agent report a fresh observation.
func (w *World) reportInOrder() {
	for _, h := range w.hosts {
		if !h.responsive() {
			continue
		}
		if h.ramd.running == nil {
			h.refreshObservation()
		}
		h.requestLease()
		h.sendReport()
	}
}

// Observed returns the leader's observations.
func (w *World) Observed() state.Observed { return w.electedLeader().observed() }

// converged reports whether there is a primary, all other nodes stream as assigned, and a leader with a
// quorum has nothing left to do outside of maintenance windows.
func (w *World) converged() bool {
	rec := w.Record
	p := w.byName[rec.Primary]
	if rec.Spec == nil || rec.Failover != nil || p == nil || !p.server.writable() {
		return false
	}
	for _, n := range rec.Spec.Nodes {
		h := w.byName[n.Name]
		awaitsWindow := rec.Run != nil && rec.Run.Window != nil
		if n.HasData() && !awaitsWindow && !h.disk.dataDirectory().HasWALIn(rec.Spec.WALDirOf(n)) {
			return false
		}
		if !n.HasData() || h == p {
			continue
		}
		if h.server == nil || h.server.receiver == nil || h.server.receiver.from.name != rec.SenderOf(n.Name) {
			return false
		}
	}
	return (rec.Run == nil || rec.Run.Window != nil) && w.PendingWork() == ""
}

// PendingWork describes the leader's remaining work, other than steps that await a maintenance window. It returns "" if
// there is none.
func (w *World) PendingWork() string {
	h := w.quorumLeader()
	if h == nil {
		return "there is no leader with a quorum"
	}
	rec, obs := h.appliedRecord(), h.observed()
	if rec.Spec == nil {
		return "there is no spec"
	}
	plan := planner.Diff(rec.Spec, rec, obs)
	text := failover.Decide(rec, obs).WaitingFor
	for _, n := range rec.Spec.Nodes {
		// The plan cannot have the steps of a node about which the leader knows nothing.
		if n.HasData() && !rec.Passive(n.Name) && failover.AwaitingFirstReport(rec, obs, n.Name) {
			text += " node " + n.Name + " has yet to report"
		}
	}
	for _, s := range plan.Steps {
		if plan.AwaitsWindow() {
			break
		}
		text += fmt.Sprintf(" %s (%s; after %v; waits %q; change %v)", s.ID, s.Reason, s.After, s.WaitingFor, s.Change() != nil)
	}
	for _, b := range plan.Blocked {
		text += " blocked: " + b.Reason
	}
	switch {
	case text != "" || rec.Failover != nil:
	case len(rec.ActiveOperations()) > 0 && !plan.AwaitsWindow():
		return fmt.Sprintf("operations have not ended: %s", encode(rec.ActiveOperations()))
	case rec.Run != nil && (rec.Run.Window == nil || !plan.AwaitsWindow()):
		return fmt.Sprintf("run %d has not ended", rec.Run.ID)
	default:
		return ""
	}
	if rec.Failover != nil {
		text += fmt.Sprintf(" INPUT %+v", failover.GatherInput(rec, obs))
	}
	return fmt.Sprintf("%s; primary %q, term %d, failover %+v, sync %+v", text, rec.Primary, rec.Term, rec.Failover, rec.Sync)
}

// SystemIDs returns the system identifiers of the data directories, by node.
func (w *World) SystemIDs() map[string]pg.SystemID {
	ids := map[string]pg.SystemID{}
	for _, h := range w.hosts {
		if h.disk.state == pg.DirCluster {
			ids[h.name] = h.disk.systemID
		}
	}
	return ids
}

// AssignmentsIssued returns the total number of assignments issued to the current members.
func (w *World) AssignmentsIssued() (sum uint64) {
	for _, a := range w.Record.Assignments {
		sum += a.Serial
	}
	return sum
}

// Failovers returns the number of completed failovers and switchovers.
func (w *World) Failovers() int { return w.failovers }

// Summary returns activity counts, as evidence that the simulation made progress.
func (w *World) Summary() string {
	removed := 0
	for _, h := range w.hosts {
		removed += h.memberships
	}
	return fmt.Sprintf("%d commands, %d failovers, %d nodes removed, %d copies lost and regained, %d writes, %d acknowledged",
		len(w.records), w.failovers, removed, w.lossesSurvived, w.writes, len(w.acks.all))
}
