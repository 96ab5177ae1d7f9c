package majorupgrade

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

// A phase of the write pause is abandoned after pauseFactor times the rehearsed pause, but not before minPauseLimit.
const (
	pauseFactor   = 10
	minPauseLimit = 10 * time.Minute
)

// PauseLimit returns the time after which a phase of the write pause is abandoned.
func PauseLimit(u *state.Upgrade) time.Duration { return max(pauseFactor*u.Pause, minPauseLimit) }

// planConversion plans the phase in which the primary runs pg_upgrade and the standbys link their files. ram starts no
// server of the new system in this phase, so every node can return to its old data directory, unless an operator has.
func (p *planner) planConversion() {
	upgrade := &p.upgrade
	primary := p.Record.Primary
	if p.Written.Postgres.Version != upgrade.To.Version {
		p.planCancellation()
		return
	}
	// Only an operator may discard writes (S2).
	if failure := p.failure(); failure != "" && !p.mayHaveNewWrites() {
		p.abort(state.OutcomeFailed, failure)
		return
	}
	step := p.primaryStep()
	switch local := p.local(primary); {
	case upgrade.Checkpoint == 0 && local.Checkpoint != 0:
		// The primary has stopped. The standbys can replay up to its checkpoint while pg_upgrade runs.
		upgrade.Checkpoint = local.Checkpoint
		step.Change = p.stopStandbys()
	case p.hasRun(primary):
		// There is no way back, so the standbys that are not ready follow later.
		upgrade.To.ID = p.Observed.Nodes[primary].Report.Data.SystemID
		step.Change = p.switchSystem()
	case p.mayHaveNewWrites():
		step.WaitingFor = p.describeNewWrites()
	case upgrade.Checkpoint != 0 && local.Progress == pg.UpgradeConverted:
		upgrade.To.ID = p.Observed.Nodes[primary].Report.Data.SystemID
		primaryReady := p.converted(primary) && upgrade.To.ID != upgrade.From.ID
		// A rollback to a fallback without that WAL would lose writes from before the upgrade.
		fallbackReady := upgrade.Fallback == "" || p.hasAllOldWAL(upgrade.Fallback)
		if primaryReady && p.enoughConverted() && fallbackReady {
			step.Change = p.switchSystem()
		}
	}
	p.Add(step)
	p.addPausedSteps(step.ID)
}

// planCancellation plans the conversion after the spec has ceased to request it.
func (p *planner) planCancellation() {
	if p.mayHaveNewWrites() && !p.hasOldData() {
		// Each node that has run would set its directory aside, and none might be left to clone them from.
		step := p.primaryStep()
		step.WaitingFor = fmt.Sprintf("a node that can return to PostgreSQL %d; to continue the upgrade instead, "+
			"set postgres.version to %d again", p.upgrade.From.Version, p.upgrade.To.Version)
		p.Add(step)
		return
	}
	p.abort(state.OutcomeCanceled, fmt.Sprintf("the spec has PostgreSQL %d now", p.Written.Postgres.Version))
}

// addPausedSteps adds the steps that upgrade the standbys, and the statistics step that follows the write pause.
func (p *planner) addPausedSteps(primaryStep string) {
	for _, n := range p.standbys() {
		p.Add(p.standbyStep(n.Name))
	}
	p.Add(p.statisticsStep(primaryStep))
}

// failure returns why the conversion cannot succeed, or an empty string.
func (p *planner) failure() string {
	upgrade := p.upgrade
	reason := func(node string) string {
		if p.lost(node) {
			return fmt.Sprintf("ramd on node %s is unreachable", node)
		}
		if node == upgrade.Fallback {
			return p.fallbackFailure()
		}
		if text := p.conversionFailure(node); text != "" {
			return fmt.Sprintf("node %s: %s", node, text)
		}
		return ""
	}
	if text := reason(p.Record.Primary); text != "" {
		return text
	}
	if upgrade.Fallback != "" && reason(upgrade.Fallback) != "" {
		return reason(upgrade.Fallback)
	}
	remaining := 0
	lastFailure := ""
	for _, n := range p.standbys() {
		if !p.mayConfirm(n) {
			continue // commits do not need it, so it can be cloned later
		}
		if text := reason(n.Name); text == "" {
			remaining++
		} else {
			lastFailure = text
		}
	}
	switch {
	case remaining < p.neededStandbys():
		return "too few standbys can be upgraded: " + lastFailure
	case p.inPhaseFor() > PauseLimit(&upgrade):
		return fmt.Sprintf("the conversion has taken more than %s", spec.Duration(PauseLimit(&upgrade)))
	}
	return ""
}

// hasAllOldWAL reports whether a standby of the old system has replayed the primary's last checkpoint.
func (p *planner) hasAllOldWAL(node string) bool {
	view := p.Observed.Nodes[node]
	r := view.Report
	oldStandby := view.Running() && r.Server.Recovery && r.Data.SystemID == p.upgrade.From.ID
	return oldStandby && r.Server.ReplayLSN > p.upgrade.Checkpoint // Checkpoint is where that record begins
}

// fallbackFailure returns why the fallback will never have all WAL of the old system, or an empty string. A report
// counts only if the agent is idle under its current assignment, because an action may still change the result.
func (p *planner) fallbackFailure() string {
	node := p.upgrade.Fallback
	report, idle := p.idle(node)
	detached := idle && p.upgrade.Checkpoint != 0 && p.Observed.Nodes[node].HasApplied(p.Record.Assignments[node])
	keepsFailing := report.Problem != nil && (report.Problem.Impossible || report.Problem.Attempts >= maxStartAttempts)
	switch {
	case p.hasAllOldWAL(node):
		// It has succeeded.
	case idle && report.Data.State == pg.DirAbsent:
		return fmt.Sprintf("node %s: its data directory is missing", node)
	case idle && keepsFailing:
		return fmt.Sprintf("node %s: %s", node, report.Problem.Text)
	case detached && report.Server.AllWALRead && !report.Server.Replaying():
		return fmt.Sprintf("node %s has not received the last checkpoint of the primary", node)
	}
	return ""
}

// stopStandbys returns the change that detaches the standbys and assigns them to replay up to the primary's last
// checkpoint.
func (p *planner) stopStandbys() *state.StateChange {
	change := p.enter(convert)
	for _, n := range p.standbys() {
		assign(change, p.detached(n.Name, state.UpgradeLink))
	}
	if fallback := p.upgrade.Fallback; fallback != "" {
		assign(change, p.detached(fallback, state.UpgradeHold))
	}
	return change
}

// convertedCandidates returns the promotable standbys that have the data of the new system, sorted.
func (p *planner) convertedCandidates() (names []string) {
	for _, n := range p.standbys() {
		view := p.Observed.Nodes[n.Name]
		if view.Report.Data.Standing == pg.WALUnproven {
			continue // a server has run on it without ram (S11)
		}
		if p.mayConfirm(n) && p.converted(n.Name) && view.Reachable {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

// enoughConverted reports whether the converted standbys can confirm commits. If they are all in the primary's zone,
// a standby of another zone is awaited for as long as its conversion can succeed.
func (p *planner) enoughConverted() bool {
	t := p.Topology()
	primary := p.Record.Primary
	converted := p.convertedCandidates()
	if len(t.SpanningMembers(primary, converted)) >= p.neededStandbys() {
		return true
	}
	local := t.InZoneOf(primary)
	awaited := func(n spec.Node) bool {
		maySucceed := !p.lost(n.Name) && p.conversionFailure(n.Name) == ""
		return !local[n.Name] && p.mayConfirm(n) && maySucceed
	}
	return len(converted) >= p.neededStandbys() && !slices.ContainsFunc(p.standbys(), awaited)
}

// switchSystem returns the change that switches the cluster to the new system, and starts its primary in a new term.
func (p *planner) switchSystem() *state.StateChange {
	rec := p.Record
	upgrade := &p.upgrade
	set := p.firstSyncSet()
	upgrade.To.BinDir = p.Written.Postgres.BinDir
	upgrade.Stage = state.UpgradeKeep
	p.params.Start = p.Observed.Nodes[rec.Primary].Report.Data.Checkpoint
	change := p.enter(startPrimary)
	change.Upgrade.Switch = upgrade.To.ID
	change.Reset = p.reset(rec.Primary, state.ConvertedData, state.SyncState{Current: set})
	primary := p.primaryOn(upgrade.To, rec.Primary, rec.Term+1, set)
	if p.hasRun(rec.Primary) && upgrade.From.Version < pg.SlotUpgradeVersion {
		// pg_upgrade has discarded the slots. The consumers of new ones would miss the writes since then, without an error.
		change.Reset.DiscardSlots = fmt.Sprintf("PostgreSQL %d was started without ram", upgrade.To.Version)
	} else {
		p.carrySlots(primary.Upgrade())
	}
	assign(change, primary)
	return change
}

// firstSyncSet returns the sync set with which the new primary starts. Its members have all earlier writes (S2).
func (p *planner) firstSyncSet() state.SyncSet {
	primary := p.Record.Primary
	k := failover.AllSyncCandidates(p.Topology(), primary).K
	if k == 0 || p.neededStandbys() == 0 {
		return state.SyncSet{}
	}
	if p.hasRun(primary) {
		// The converted standbys may lack writes of the new system, so they join the set as after a clone.
		return failover.BlockingIfEmpty(state.SyncSet{K: k}, primary)
	}
	return state.SyncSet{K: k, Members: p.Topology().SyncMembersAmong(primary, p.convertedCandidates())}
}

// carrySlots has a new primary that has not accepted writes yet create the logical slots that pg_upgrade has discarded.
func (p *planner) carrySlots(task *state.UpgradeTask) {
	if p.upgrade.From.Version < pg.SlotUpgradeVersion {
		task.Slots = p.Record.Slots.Protected()
	}
}

// reset returns the command that begins the term of a primary on another system.
func (p *planner) reset(primary string, grounds promotion.Grounds, sync state.SyncState) *state.ResetCluster {
	return &state.ResetCluster{
		Term: p.Record.Term, Primary: primary, MinGeneration: p.Record.MinGeneration, Sync: sync,
		Grounds: grounds, Evidence: state.DataEvidenceOf(p.Record, p.Observed, primary),
	}
}

// planStart plans the first start of the new primary. The standbys start after the primary, so that they can still
// return to their old data directories if the primary fails to start.
func (p *planner) planStart() {
	primary := p.Record.Primary
	step := p.primaryStep()
	assigned := p.Record.Assignments[primary]
	report, idle := p.idle(primary)
	// Each permit is valid for one start, so a stopped server without a permit was started and has exited.
	exited := idle && report.Server.State == pg.ServerStopped && !assigned.MayStart(report.UsedStartPermit)
	keepsFailing := idle && report.Problem != nil && report.Problem.Attempts >= maxStartAttempts
	dataMissing := idle && report.Data.State == pg.DirAbsent
	timedOut := p.inPhaseFor() > PauseLimit(&p.upgrade)
	// The primary has created the logical slots that pg_upgrade discarded, if there are any.
	slotsCarried := assigned.Upgrade() == nil || len(assigned.Upgrade().Slots) == 0 || report.HasFinished(assigned)
	switch {
	case p.Serves(primary) && report.Data.SystemID == p.upgrade.To.ID && slotsCarried:
		step.Change = p.resume(assigned)
	case p.lost(primary):
		// It may have accepted writes, which a rollback would lose. A failover on the new version replaces it.
		step.Change = p.resume(assigned)
	case report.FailsToOpen() && assigned.MustPrepareSlots(report.Server, report.Server.LSN) && !timedOut:
		// The server runs, and state.ObservedSlotChange is about to open it without the slots.
	case exited, keepsFailing, dataMissing, timedOut:
		step.Change = p.enter(stopPrimary)
		step.Change.Operation.Message = fmt.Sprintf("PostgreSQL %d does not start on node %s", p.upgrade.To.Version, primary)
		if report.Problem != nil {
			step.Change.Operation.Message += ": " + report.Problem.Text
		} else if failure := p.local(primary).Failure; failure != "" { // the agent has used its permit, and does not retry
			step.Change.Operation.Message += ": " + failure
		}
		assign(step.Change, p.withTask(primary, state.UpgradeStop))
	}
	p.Add(step)
	p.addPausedSteps(step.ID)
}

// maxStartAttempts is the number of failed attempts of the new primary or the fallback after which the upgrade is rolled
// back. A single failure may be a probe that has timed out.
const maxStartAttempts = 3

// planFailedStart rolls back once the primary's agent has confirmed that the new server has never run and will not be
// started. Otherwise the server may have accepted writes, so the cluster stays on the new version and ordinary failover
// applies.
func (p *planner) planFailedStart() {
	primary := p.Record.Primary
	step := p.primaryStep()
	r, idle := p.idle(primary)
	stopped := idle && r.Server.State == pg.ServerStopped
	switch {
	case stopped && p.converted(primary) && !p.local(primary).Started:
		p.abort(state.OutcomeFailed, p.Operation.Message)
		return
	case stopped, p.lost(primary):
		// Permit another start on the new version. If that fails too, a failover replaces the primary.
		a := p.primaryOn(p.upgrade.To, primary, p.Record.Term, p.Record.Sync.Current)
		p.carrySlots(a.Upgrade())
		step.Change = p.resume(a)
		assign(step.Change, a)
	}
	p.Add(step)
	p.addPausedSteps(step.ID)
}

// resume returns the change that starts the converted standbys, and permits failover and planning again. Without a
// fallback there is no trial, so the phase finalize follows.
func (p *planner) resume(primary state.Assignment) *state.StateChange {
	u := p.upgrade
	p.params.Resumed = p.Observed.Now
	phase := trial
	reason := fmt.Sprintf("standby %s stays on PostgreSQL %d until the upgrade is finalized", u.Fallback, u.From.Version)
	if u.Fallback == "" {
		phase = finalize
		reason = ""
	}
	change := p.enter(phase)
	change.Operation.Message = fmt.Sprintf("the cluster runs PostgreSQL %d", u.To.Version)
	change.Operation.Event = event(state.Info, change.Operation.Message, reason)
	for _, n := range p.standbys() {
		// A member of the sync set was converted before the switch, even if this leader has no report of it.
		if p.converted(n.Name) || slices.Contains(p.Record.Sync.Current.Members, n.Name) {
			assign(change, p.standbyOf(primary, n))
		}
	}
	return change
}
