// Package majorupgrade upgrades the cluster to the major version in the spec, in place, with pg_upgrade --link.
//
// The primary shuts down and converts its data directory. Each standby that has stopped at the same checkpoint links its
// own files to the primary's new catalogs. One standby, the fallback, stays on the old version until the upgrade is
// finalized. DESIGN.md has the safety argument.
//
// A system is the cluster on one major version, with its own system identifier. A check runs on every data node, and on
// the primary includes a rehearsal on a copy of the schema. A node is converted when it has a data directory of the new
// system. The write pause lasts from the shutdown of the old primary to the start of the new one. In the phase trial,
// the fallback allows a rollback. Finalizing upgrades it too.
package majorupgrade

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
)

// Name is the kind of a major upgrade.
const Name state.OperationKind = "major-upgrade"

// writePause are the locks of the phases without a primary. A pause of the cluster would prolong those indefinitely.
var writePause = state.WholeCluster.With(state.Locks{Shared: state.LockAutomation})

var (
	rehearse = state.Phase{
		Name: "rehearse", Summary: "checking the hosts and rehearsing the upgrade",
		Elective: true,
	}
	wait = state.Phase{
		Name: "wait", Summary: "waiting until the upgrade may begin", Elective: true,
	}
	convert = state.Phase{
		Name: "convert", Summary: "converting the data directories", Disruption: state.DisruptsWrites,
		Locks: writePause.With(state.Locks{Exclusive: state.LockData, Shared: state.LockSecrets}),
	}
	startPrimary = state.Phase{
		Name: "start-primary", Summary: "starting the primary with the new version", Disruption: state.DisruptsWrites,
		Locks: writePause,
	}
	stopPrimary = state.Phase{
		Name: "stop-primary", Summary: "stopping a primary that fails to start", Disruption: state.DisruptsWrites,
		Locks: writePause, Reverts: true,
	}
	trial = state.Phase{
		Name: "trial", Summary: "keeping a standby on the old version", Settled: true,
	}
	finalize = state.Phase{
		Name: "finalize", Summary: "upgrading the remaining standbys",
		Disruption: state.DisruptsStandby,
	}
	cleanUp = state.Phase{
		Name: "clean-up", Summary: "removing the old data directories",
		Outcome: state.OutcomeDone,
	}
	stopWrites = state.Phase{
		Name: "stop-writes", Summary: "stopping writes on the new version", Disruption: state.DisruptsWrites,
		Locks: writePause, Reverts: true,
	}
	rollBack = state.Phase{
		Name: "roll-back", Summary: "returning to the old version",
		Disruption: state.DisruptsWrites, Reverts: true,
	}
)

// Kind defines the major upgrade.
var Kind = operation.Kind{
	Name: Name, Next: next, Implied: implied, NeverSuspended: true, CheckParams: operation.CheckParams[Params],
	Phases: []state.Phase{
		rehearse, wait, convert, startPrimary, stopPrimary, trial, finalize, cleanUp, stopWrites, rollBack,
	},
}

// Params are the parameters of a major upgrade. The values that nodes need are in state.Record.Upgrade.
type Params struct {
	// Checked is the revision for which the latest check was requested.
	Checked uint64 `json:"checked,omitempty"`
	// Sync has the sync sets of the old system.
	Sync state.SyncState `json:"sync,omitzero"`
	// Start is the position at which the WAL of the new system begins. Resumed is when the new system began to accept
	// connections.
	Start   pg.LSN    `json:"start,omitempty"`
	Resumed time.Time `json:"resumed,omitzero"`
	// RollbackBy is the operator who has requested a rollback.
	RollbackBy string `json:"rollback_by,omitempty"`
	// PrimaryStopped is set if that operator has confirmed that PostgreSQL is stopped on the primary.
	PrimaryStopped bool `json:"primary_stopped,omitempty"`
	// Outcome is the outcome of an upgrade that is being rolled back.
	Outcome state.Outcome `json:"outcome,omitempty"`
}

// PausesWrites reports whether an upgrade has stopped the primary, and writes have not resumed yet.
func PausesWrites(rec *state.Record) bool {
	op := rec.ActiveOperation(Name)
	return op != nil && op.Phase.Locks.Excludes(state.ToPlan)
}

func implied(in operation.Input) string {
	u := in.Record.UpgradeFor(in.Written)
	if u == nil || u.Halted != "" {
		return ""
	}
	return summary(*u)
}

func summary(u state.Upgrade) string {
	return fmt.Sprintf("upgrade PostgreSQL from %d to %d", u.From.Version, u.To.Version)
}

// planner computes the result of one planning pass. Its methods modify upgrade and params, which are copies, and record
// them with enter.
type planner struct {
	operation.Input
	operation.Result
	upgrade state.Upgrade
	params  Params
}

func newPlanner(in operation.Input) *planner {
	return &planner{Input: in, upgrade: *in.Record.UpgradeFor(in.Written), params: operation.Params[Params](in.Operation)}
}

// next plans the current phase. It returns no steps while a failover or another operation suspends planning.
func next(in operation.Input) operation.Result {
	claim := state.ToPlan
	claim.Owner = Name                                  // the locks of its own phase do not suspend it
	if !in.In(stopWrites) && !in.Record.Admits(claim) { // stop-writes has begun a failover itself
		return operation.Result{}
	}
	p := newPlanner(in)
	switch {
	case in.In(rehearse), in.In(wait):
		p.planPreparation()
	case in.In(convert):
		p.planConversion()
	case in.In(startPrimary):
		p.planStart()
	case in.In(stopPrimary):
		p.planFailedStart()
	case in.In(trial), in.In(finalize):
		p.planTrial()
	case in.In(cleanUp):
		p.planCleanUp()
	case in.In(stopWrites):
		p.planStopWrites()
	case in.In(rollBack):
		p.planRollback()
	}
	return p.Result
}

// enter returns the change that records upgrade and params, and moves the operation to a phase.
func (p *planner) enter(phase state.Phase) *state.StateChange {
	upgrade := p.upgrade
	update := p.Enter(phase)
	update.Params = operation.Encode(p.params)
	return &state.StateChange{Operation: update, Upgrade: &state.SetUpgrade{Upgrade: &upgrade}}
}

// inPhaseFor returns the time since the operation entered its phase.
func (p *planner) inPhaseFor() time.Duration {
	history := p.Operation.History
	return p.Observed.Now.Sub(history[len(history)-1].At)
}

func event(severity state.Severity, message, reason string) *state.Event {
	return &state.Event{Kind: state.EventOperation, Severity: severity, Message: message, Reason: reason}
}
