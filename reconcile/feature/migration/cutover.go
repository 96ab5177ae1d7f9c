package migration

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Name is the kind of a cutover. The way back is a cutover too.
const Name state.OperationKind = "cutover"

// While applications wait, neither a pause nor a restore may hold up the cutover. A failover is permitted, and undoes it.
var whileGated = state.Locks{Shared: state.LockAutomation | state.LockManagement | state.LockData}

var (
	compare = state.Phase{Name: "compare", Summary: "comparing all tables", Cancel: true}
	wait    = state.Phase{Name: "wait", Summary: "waiting to gate the database", Cancel: true, Elective: true}
	gate    = state.Phase{
		Name: "gate", Summary: "closing the gate of the database, and draining its changes", Locks: whileGated,
		Disruption: state.DisruptsWrites,
	}
	open = state.Phase{
		Name: "open", Summary: "opening the other side", Locks: whileGated, Disruption: state.DisruptsWrites,
	}
	reopen = state.Phase{
		Name: "reopen", Summary: "opening the database again", Locks: whileGated, Disruption: state.DisruptsWrites,
		Reverts: true,
	}
)

// Kind defines the cutover. It is never suspended, because a failover must not keep the origin gated.
var Kind = operation.Kind{
	Name: Name, Phases: []state.Phase{compare, wait, gate, open, reopen},
	CheckParams: operation.CheckParams[Params], Next: next, Cancel: cancel, NeverSuspended: true,
}

// Params are the parameters of a cutover.
type Params struct {
	Database string    `json:"database"`
	To       spec.Side `json:"to"`
	// SkipComparison relies on state.Migration.Comparison instead of a new one.
	SkipComparison bool `json:"skip_comparison,omitempty"`
	// AcceptSchema is the operator's statement that each change of the schema was made on both sides.
	AcceptSchema bool `json:"accept_schema,omitempty"`
	// Term is the term in which the phase gate began.
	Term uint64 `json:"term,omitempty"`
	// Poolers are the nodes whose poolers hold their clients in that phase. A node that was unreachable is omitted,
	// because the clients of the others would wait for its timeout.
	Poolers []string `json:"poolers,omitempty"`
}

func paramsOf(op state.Operation) Params { return operation.Params[Params](op) }

// CutoverOf returns the cutover that is in progress for a migration, or nil. The caller must not modify it.
func CutoverOf(rec *state.Record, m state.Migration) *state.Operation {
	if op := rec.ActiveOperation(Name); op != nil && paramsOf(*op).Database == m.Database {
		return op
	}
	return nil
}

// ParamsOf returns the parameters of the cutover that is in progress for a migration, or the zero value.
func ParamsOf(rec *state.Record, m state.Migration) Params {
	if op := CutoverOf(rec, m); op != nil {
		return paramsOf(*op)
	}
	return Params{}
}

// Start returns the change that starts a cutover. It returns an error if the migration does not replicate, if the side
// p.To serves already or contradicts the spec, or if another cutover is in progress.
func Start(rec *state.Record, p Params) (state.StateChange, error) {
	m, err := find(rec, p.Database)
	if err != nil {
		return state.StateChange{}, err
	}
	if err := checkStart(rec, m, p); err != nil {
		return state.StateChange{}, err
	}
	phase, change := compare, m.Enter(state.MigrationCompare)
	if p.SkipComparison {
		phase, change = wait, m.Enter(state.MigrationFollow)
	}
	change.EndsRequest = true
	return state.StateChange{
		Operation: operation.Start(Name, phase, Summary(m, p.To), p), Migration: change, BeginRun: state.TriggerReconcile,
	}, nil
}

func checkStart(rec *state.Record, m state.Migration, p Params) error {
	if other := rec.ActiveOperation(Name); other != nil {
		return other.Conflict()
	}
	switch declared := m.Origin.ServeFrom; {
	case p.To != spec.SideOrigin && p.To != spec.SideCluster:
		return fmt.Errorf("%q is not a side: name origin or cluster", p.To)
	case p.To == m.Serving:
		return fmt.Errorf("the %s already serves database %s", p.To, m.Database)
	case NotFollowing(m) != "":
		return errors.New(NotFollowing(m))
	case declared != "" && declared != p.To:
		return fmt.Errorf("the spec has serve_from = %q for database %s: change that, or remove it", declared, m.Database)
	case p.To == spec.SideOrigin && !m.Origin.Reverses():
		return fmt.Errorf("the origin of database %s lacks the cluster's writes, because the block has reverse = false", m.Database)
	case p.SkipComparison && p.AcceptSchema:
		return errors.New("a changed schema is accepted only together with a new comparison")
	case p.SkipComparison && !m.Comparison.Passed():
		return fmt.Errorf("database %s has no passed comparison: run ramctrl migration compare %[1]s first", m.Database)
	}
	return operation.CheckStart(rec)
}

// Summary describes the cutover of a migration to a side.
func Summary(m state.Migration, to spec.Side) string {
	if to == spec.SideOrigin {
		return fmt.Sprintf("cut database %s back to %s", m.Database, m.Origin.Host)
	}
	return fmt.Sprintf("cut database %s over from %s", m.Database, m.Origin.Host)
}

func cancel(in operation.Input, by string) (state.StateChange, error) {
	change := state.StateChange{Operation: in.Finish(state.OutcomeCanceled, "canceled by "+by)}
	if m, found := in.Record.MigrationOf(paramsOf(in.Operation).Database); found {
		change.Migration = m.Enter(state.MigrationFollow)
	}
	return change, nil
}

// cutover holds the inputs of one call of next.
type cutover struct {
	operation.Input
	params    Params
	migration state.Migration
	report    state.MigrationReport // zero if there is no current one
	// removed is set if the origin block is no longer in the accepted spec.
	removed bool
}

// next plans the current phase of a cutover.
func next(in operation.Input) operation.Result {
	c := cutover{Input: in, params: paramsOf(in.Operation)}
	c.migration, _ = in.Record.MigrationOf(c.params.Database) // Advance does not end a migration during its cutover
	c.report, _ = in.Observed.MigrationReportOf(in.Record, c.migration)
	_, declared := in.Record.Spec.MigratedDatabase(c.params.Database)
	c.removed = !declared

	step := operation.Step{
		ID: state.StepCutover.ID(c.params.Database), Kind: state.StepCutover, Node: in.Record.Primary,
		Summary: in.Operation.Summary, Reason: "requested by " + in.Operation.By,
		Effect: operation.Effect{Kind: operation.CutsOver},
	}
	var r operation.Result
	switch {
	case in.In(compare):
		r.Change = c.afterComparison()
		step.WaitingFor = "the comparison of all tables"
	case in.In(wait):
		r.Change = c.failBeforeGate()
		if r.Change == nil {
			step.Change, step.WaitingFor = c.beginGate()
		}
	case in.In(gate):
		r.Change = c.afterGate()
	default:
		// The phase is open or reopen.
		r.Change = c.afterOpen()
		if c.report.Problem != "" {
			r.Block(in.Record.Primary, "database %s is closed on both sides: %s", c.migration.Database, c.report.Problem)
		}
	}
	r.Add(step)
	return r
}

// fail returns the change that ends a cutover which has gated nothing.
func (c cutover) fail(change *state.MigrationChange, reason string) *state.StateChange {
	message := fmt.Sprintf("%s; the %s still serves database %s", reason, c.migration.Serving, c.migration.Database)
	return &state.StateChange{Operation: c.Finish(state.OutcomeFailed, message), Migration: change}
}

// failBeforeGate returns the change that ends a cutover which can no longer succeed, or nil.
func (c cutover) failBeforeGate() *state.StateChange {
	broken := breakage(c.Record, c.migration, c.report)
	declared := c.migration.Origin.ServeFrom
	switch {
	case c.removed:
		return c.fail(c.migration.Enter(state.MigrationRemove), "the origin block was removed")
	case broken != "":
		return c.fail(detach(c.migration, broken), broken)
	case declared != "" && declared != c.params.To:
		return c.fail(c.migration.Enter(state.MigrationFollow), fmt.Sprintf("the spec now has serve_from = %q", declared))
	case c.params.To == spec.SideOrigin && !c.migration.Origin.Reverses():
		return c.fail(c.migration.Enter(state.MigrationFollow), "the spec now has reverse = false")
	}
	return nil
}

// afterComparison returns the change that ends the phase compare, or nil while the comparison runs.
func (c cutover) afterComparison() *state.StateChange {
	if failure := c.failBeforeGate(); failure != nil || c.report.Result == "" {
		return failure
	}
	change := compared(c.migration, c.report)
	if result := *change.Comparison; result.Problem != "" || len(result.Differences) > 0 {
		return c.fail(change, Describe(result))
	}
	return &state.StateChange{Operation: c.Enter(wait), Migration: change}
}

// beginGate returns the change that begins the phase gate, or the condition for which it waits.
func (c cutover) beginGate() (change *state.StateChange, waitingFor string) {
	switch {
	case c.Record.Failover != nil || !c.Serves(c.Record.Primary):
		return nil, "a primary that accepts writes"
	case c.Busy:
		// A standby may still lack the slot of the way back, or the primary may be about to restart.
		return nil, "the other steps of the plan"
	}
	c.params.Term = c.Record.Term
	for _, n := range spec.NodesByID(c.Spec.Nodes) {
		if c.Spec.Pooler != nil && n.HasData() && c.Observed.Nodes[n.Name].Reachable {
			c.params.Poolers = append(c.params.Poolers, n.Name)
		}
	}
	update := c.Enter(gate)
	update.Params = operation.Encode(c.params)
	return &state.StateChange{Operation: update, Migration: c.migration.Enter(state.MigrationGate)}, ""
}

// reportMargin is added to the primary's own limits before the leader undoes a cutover without a report.
const reportMargin = 5 * time.Second

// gateFailure returns why the phase gate is given up, or an empty string.
func (c cutover) gateFailure() string {
	// The primary has one timeout for its checks, during which applications work, and one for the rest.
	limit := 2*c.migration.Origin.Timeout() + reportMargin
	began := c.Operation.History[len(c.Operation.History)-1].At
	switch {
	case c.removed:
		return "the origin block was removed"
	case c.Record.Term != c.params.Term:
		return "the cluster's primary was replaced"
	case c.Observed.Nodes[c.Record.Primary].KnownUnreachable():
		return fmt.Sprintf("ramd on node %s is unreachable", c.Record.Primary)
	case c.report.Result == state.MigrationFailed, c.report.Result == state.MigrationBroken:
		return c.report.Reason
	case c.report.Result == "" && c.Observed.Now.Sub(began) > limit:
		return fmt.Sprintf("node %s has not reported a result within %s", c.Record.Primary, spec.Duration(limit))
	}
	return ""
}

// afterGate returns the change that ends the phase gate, or nil while the primary works. The stage MigrationOpen
// follows in either case: it opens the other side after a commit, and otherwise the side that served before.
func (c cutover) afterGate() *state.StateChange {
	change := c.migration.Enter(state.MigrationOpen)
	if reason := c.gateFailure(); reason != "" {
		update := c.Interrupt(reopen)
		update.Message = fmt.Sprintf("%s; the %s still serves database %s", reason, c.migration.Serving, c.migration.Database)
		return &state.StateChange{Operation: update, Migration: change}
	}
	if c.report.Result != state.MigrationDone {
		return nil
	}
	// This entry is the point of no return.
	change.Commit = true
	change.Drained = &c.report
	committed := event("the cutover of database %s to the %s is committed", c.migration.Database, c.params.To)
	return &state.StateChange{Operation: c.Enter(open), Migration: change, Events: []state.Event{committed}}
}

// afterOpen returns the change that ends the cutover once the serving side is open, or nil until then. A cutover that
// has reopened the previous side has failed.
func (c cutover) afterOpen() *state.StateChange {
	switch {
	case c.removed && c.report.Problem != "":
		// The origin may be gone for good. The removal tries once more, and then prints the statements that open it.
		message := cmp.Or(c.Operation.Message, "the origin block was removed")
		return &state.StateChange{Operation: c.Finish(state.OutcomeFailed, message), Migration: c.migration.Enter(state.MigrationRemove)}
	case c.report.Result != state.MigrationDone:
		return nil
	case c.In(reopen):
		return &state.StateChange{Operation: c.Finish(state.OutcomeFailed, ""), Migration: c.migration.Enter(state.MigrationFollow)}
	}
	message := fmt.Sprintf("the %s serves database %s, and the %s is gated", c.migration.Serving, c.migration.Database, c.migration.Serving.Other())
	return &state.StateChange{Operation: c.Finish(state.OutcomeDone, message), Migration: c.migration.Enter(state.MigrationFollow)}
}
