package round

import (
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// Phase names a part of a round. The names appear in the leader's log.
type Phase string

// The phases of a round.
const (
	MoveLeadership     Phase = "transferring the Raft leadership"
	DecideAboutPrimary Phase = "deciding about the primary"
	AwaitReports       Phase = "waiting for reports"
	RaiseFormat        Phase = "raising the cluster version"
	Plan               Phase = "planning"
	RecordProgress     Phase = "recording the progress of the run"
	EndReservation     Phase = "ending a reservation"
	UpdateJob          Phase = "starting or ending a backup job"
	BeginSteps         Phase = "beginning the steps that are ready"
	RecordLease        Phase = "recording the lease of the primary"
	RecordWatermark    Phase = "recording the WAL position of the primary"
)

// phases is the order of a round. A failover takes precedence over all planned work.
var phases = []struct {
	name Phase
	run  func(*round) outcome
}{
	{MoveLeadership, (*round).moveLeadership},
	{DecideAboutPrimary, (*round).decideAboutPrimary},
	{AwaitReports, (*round).awaitReports},
	{RaiseFormat, (*round).raiseFormat},
	{Plan, (*round).computePlan},
	{RecordProgress, (*round).recordProgress},
	{EndReservation, (*round).endReservation},
	{UpdateJob, (*round).updateJob},
	{BeginSteps, (*round).beginSteps},
	{RecordLease, (*round).recordLease},
	{RecordWatermark, (*round).recordWatermark},
}

// outcome is the effect of a phase on its round.
type outcome int

const (
	// proceed continues with the next phase.
	proceed outcome = iota
	// end skips the remaining phases. The next round starts from the latest cluster state and reports.
	end
	// repeat is like end, but the next round must begin immediately.
	repeat
)

// View is the leader's view of the nodes.
type View interface {
	// Observed returns the latest state of all members.
	Observed() state.Observed
	// ReadyToDecide reports whether the members have had enough time to report to this leader; see
	// state.Reports.Complete.
	ReadyToDecide() bool
}

// Driver schedules the rounds of one leadership, and performs their I/O. A driver may delay or drop any decision, for
// example for a backoff, because the next round derives the decision again. The driver logs its own errors.
type Driver interface {
	View
	// Record returns the latest cluster state that the leader has applied.
	Record() *state.Record
	// Now returns the time on the leader's monotonic clock.
	Now() time.Time
	// Enter is called before each phase. It returns false, which ends the round, if the leadership was lost.
	Enter(Phase) bool
	// Propose commits a command.
	Propose(state.Command) error

	// MayTransfer reports whether this round should look for a better leader.
	MayTransfer() bool
	// Transfer moves the Raft leadership, and reports whether that has succeeded.
	Transfer(Transfer) bool

	// MonitorPrimary starts the probes and the revocation of leases that next requests. It does not wait for them.
	MonitorPrimary(rec *state.Record, next failover.NextAction)
	// Decide commits a decision about the primary and pushes its assignments. It reports whether it has done so.
	Decide(rec *state.Record, d Decision) bool

	// MayPlan reports whether this round continues beyond the decision about the primary.
	MayPlan() bool
	// Planned receives each plan together with its input, before any command that follows from the plan.
	Planned(rec *state.Record, obs state.Observed, plan planner.Plan)
	// BeginSteps commits the changes of the steps in order, and pushes their assignments. It stops at the first error.
	// steps may be empty.
	BeginSteps(steps []planner.Step) error
}

// Memory is the state that one leadership keeps between its rounds. It is not safe for concurrent use.
type Memory struct {
	// Began is the start of the leadership, on the clock of Driver.Now.
	Began      time.Time
	conditions health.Tracker
}

// Result describes how a round has ended.
type Result struct {
	// Repeat is set if a decision about the primary was committed. Clients may be waiting for the decision that follows,
	// so the next round must begin immediately.
	Repeat bool
	// Plan is the plan of a round that has run all phases, and otherwise nil.
	Plan *planner.Plan
}

// round is the state that the phases of one round share.
type round struct {
	driver Driver
	memory *Memory

	// The phase Plan sets these fields. rec and obs are the input of plan and conditions.
	rec        *state.Record
	obs        state.Observed
	plan       planner.Plan
	conditions health.List
}

// Run runs one round.
func Run(driver Driver, memory *Memory) Result {
	r := &round{driver: driver, memory: memory}
	for _, phase := range phases {
		if !driver.Enter(phase.name) {
			return Result{}
		}
		if outcome := phase.run(r); outcome != proceed {
			return Result{Repeat: outcome == repeat}
		}
	}
	return Result{Plan: &r.plan}
}

// hasSpec reports whether the cluster was formed and has accepted its first spec.
func hasSpec(rec *state.Record) bool { return rec.Formed() && rec.Spec != nil }
