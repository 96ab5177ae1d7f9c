// Package operation defines the kinds of multi-step operations, such as a restore or an upgrade.
//
// Each kind is a subpackage with a table of phases and a pure function. That function computes the next steps from the
// operation, the cluster state and the observations. planner.Diff calls it for every operation in progress and adds
// the steps to the plan. The leader and the simulation therefore need no code for any kind, and an operation survives a
// change of leader like any other plan (S9).
package operation

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Kind defines one kind of operation. Its functions are pure.
type Kind struct {
	Name state.OperationKind
	// Phases is the phase table, in the usual order.
	Phases []state.Phase
	// RemovedPhases names the phases that only an earlier version enters. Next must end an operation that is in one.
	RemovedPhases []string
	// CheckParams is the function CheckParams for the type of the kind's parameters, or nil if the kind has none.
	CheckParams func(state.Operation) error
	// Next returns the steps of an operation in progress, and its next phase. The operation has passed Check.
	Next func(Input) Result
	// Cancel returns the change that cancels the operation, or an error if it is too late. It is called only in phases
	// that permit canceling, and may be nil if there are none.
	Cancel func(in Input, by string) (state.StateChange, error)
	// Implied is set for a kind that is started by the spec rather than by a request. It returns the summary of the
	// operation while the spec requires one, and an empty string otherwise. Input.Operation is not set.
	Implied func(Input) (summary string)
	// NeverSuspended is set if Next is also called during a failover, and while another operation forbids planning.
	NeverSuspended bool
}

// Check returns an error if an operation of this kind has an unknown phase or parameter. It must then be left
// unchanged.
func (k *Kind) Check(op state.Operation) error {
	inTable := slices.ContainsFunc(k.Phases, func(p state.Phase) bool { return p.Name == op.Phase.Name })
	switch {
	case !inTable && !slices.Contains(k.RemovedPhases, op.Phase.Name):
		return Unsupported(op, fmt.Sprintf("its phase %q is unknown", op.Phase.Name))
	case k.CheckParams == nil:
		return CheckParams[struct{}](op)
	}
	return k.CheckParams(op)
}

// Unsupported returns the error for an operation that only a newer version of ramd can carry out.
func Unsupported(op state.Operation, reason string) error {
	return fmt.Errorf("this version of ramd cannot carry out %s, because %s: upgrade ramd on all hosts", op.Title(), reason)
}

// Input is everything that the decisions of an operation depend on. None of it may be modified.
type Input struct {
	// Operation has ID zero if the spec implies it and the leader has not recorded it yet.
	Operation state.Operation
	// Spec is the desired spec. It differs from Record.Spec in the preview of a change.
	Spec *spec.Cluster
	// Written is Spec as the operator wrote it. The two differ during a major upgrade: Spec has the version that the
	// cluster runs, and Written the target version.
	Written  *spec.Cluster
	Record   *state.Record
	Observed state.Observed
	// Busy is set while ordinary planning has steps that make progress.
	Busy bool
	// Preview is set if Spec has not been accepted yet.
	Preview bool
	// Primary is the primary or, before there is one, the node that is to become the first primary.
	Primary spec.Node
	Planner Planner
}

// Topology returns the topology of Spec.
func (in Input) Topology() spec.Topology { return in.Record.TopologyOf(in.Spec) }

// Planner exposes decisions of ordinary planning to Kind.Next. Each field is implemented by a method in package
// planner, and depends only on the Input.
type Planner struct {
	// TargetAssignment returns the assignment that a node has once the cluster matches the spec.
	TargetAssignment func(spec.Node) state.Assignment
	// Settings returns the settings that a spec gives a node, apart from those that depend on its role.
	Settings func(*spec.Cluster, spec.Node) map[string]string
	// NextSerial returns the serial of a node's next assignment.
	NextSerial func(node string) uint64
	// StreamLost reports whether a standby has stopped replicating. StandbyLost reports whether a standby will not
	// replicate again soon.
	StreamLost, StandbyLost func(node string) bool
	// SettingValue parses an integer setting. An empty value stands for the default.
	SettingValue func(value, name string) int64
}

// Result is the contribution of an operation to a plan. The zero Result waits.
type Result struct {
	Steps []Step
	// Blocked lists problems that need an operator.
	Blocked  []Blocker
	Warnings []string
	// Change is committed without a step, typically to enter the next phase. It has an Operation, and no assignments.
	Change *state.StateChange
}

// Step is a step of an operation. The fields are those of planner.Step.
type Step struct {
	ID              string
	Kind            state.StepKind
	Node, From      string
	Summary, Reason string
	Effect          Effect
	Details, After  []string
	WaitingFor      string
	// Settings lists the settings of Node that the step changes, unless the difference between the specs shows them.
	Settings []pgconf.ChangedSetting
	// Change begins the step. It is nil while an agent works on the step, or while the step waits.
	Change *state.StateChange
}

// Blocker is a problem that needs an operator. The fields are those of planner.Blocker.
type Blocker struct {
	Node, Reason string
	Rejected     bool
	// Repeats is the condition of Node that states the same problem, if there is one.
	Repeats state.ConditionCode
}

// Add appends a step.
func (r *Result) Add(s Step) { r.Steps = append(r.Steps, s) }

// Block appends a blocker. The node may be empty.
func (r *Result) Block(node, format string, args ...any) {
	r.Blocked = append(r.Blocked, Blocker{Node: node, Reason: fmt.Sprintf(format, args...)})
}

// BlockOnProblem appends the blocker for an action that fails on a node.
func (r *Result) BlockOnProblem(node string, p *state.Problem) {
	r.Blocked = append(r.Blocked, Blocker{Node: node, Reason: "node " + node + ": " + p.Text, Repeats: state.ActionFailing})
}

// Update sets the change that is committed without a step. A nil update is ignored.
func (r *Result) Update(u *state.OperationUpdate) {
	if u != nil {
		r.Change = &state.StateChange{Operation: u}
	}
}

// Start returns the update that starts an operation of a kind. The params may be nil.
func Start(kind state.OperationKind, phase state.Phase, summary string, params any) *state.OperationUpdate {
	return &state.OperationUpdate{Kind: kind, Summary: summary, Phase: phase, Params: Encode(params)}
}

// CheckStart returns a *state.Conflict if no operation can start and make progress.
func CheckStart(rec *state.Record) error {
	return cmp.Or(rec.Admit(state.ToOperate), rec.Admit(state.ToChange))
}

// Enter returns the update that moves the operation to a phase, which may be the current one.
func (in Input) Enter(phase state.Phase) *state.OperationUpdate {
	return &state.OperationUpdate{ID: in.Operation.ID, From: in.Operation.Phase.Name, Phase: phase}
}

// Interrupt is like Enter, but records that the work of the current phase is incomplete.
func (in Input) Interrupt(phase state.Phase) *state.OperationUpdate {
	u := in.Enter(phase)
	u.Interrupts = true
	return u
}

// Observe is like Enter, for a phase that is derived from the observations. It returns nil if the recorded operation is
// already in that phase.
func (in Input) Observe(phase state.Phase) *state.OperationUpdate {
	if in.Operation.ID != 0 && in.In(phase) {
		return nil
	}
	return in.Enter(phase)
}

// Finish returns the update that ends the operation. If message is empty, the message of an earlier update is kept.
func (in Input) Finish(outcome state.Outcome, message string) *state.OperationUpdate {
	return &state.OperationUpdate{ID: in.Operation.ID, From: in.Operation.Phase.Name, Outcome: outcome, Message: message}
}

// In reports whether the operation is in a phase.
func (in Input) In(phase state.Phase) bool { return in.Operation.Phase.Name == phase.Name }

// Serves reports whether a node performs its role: the primary accepts writes, and a standby replicates as assigned.
func (in Input) Serves(node string) bool {
	view := in.Observed.Nodes[node]
	assigned := in.Record.Assignments[node]
	if node == in.Record.Primary {
		// An earlier observation may show the server of a previous term.
		sincePermit := view.Report.ObservedSince(assigned.Grant.StartPermit)
		return view.Reachable && view.Report.OpenToApplications() && sincePermit
	}
	return view.Follows(assigned) && !in.Record.PredatesRestore(view.Report.Data)
}

// NoRoomForSlots returns why the primary cannot have one more replication slot for each standby, or an empty string.
// During an adoption or release, the old slots are dropped only after the standbys use the new ones.
func (in Input) NoRoomForSlots() string {
	const name = "max_replication_slots"
	server := in.Observed.Nodes[in.Primary.Name].Report.Server
	have := len(server.Slots) + len(server.LogicalSlots)
	standbys := 0
	for _, n := range in.Spec.Nodes {
		if n.StoresWAL() && n.Name != in.Primary.Name {
			standbys++
		}
	}
	limit := in.Planner.SettingValue(pgconf.SettingsFor(in.Spec, in.Primary)[name], name)
	if int64(have+standbys) > limit {
		return fmt.Sprintf("PostgreSQL on node %s has %s, and temporarily needs %d more, which %s = %d does not "+
			"allow: raise it to %d in parameters, and apply the spec",
			in.Primary.Name, state.Count(have, "replication slot"), standbys, name, limit, have+standbys)
	}
	return ""
}

// Encode returns the JSON form of the parameters of an operation, or nil for nil. It panics for a type that has no
// JSON form.
func Encode(params any) json.RawMessage {
	if params == nil {
		return nil
	}
	text, err := json.Marshal(params)
	if err != nil {
		panic("operation: " + err.Error())
	}
	return text
}

// CheckParams returns an error unless P represents all parameters of an operation.
func CheckParams[P any](op state.Operation) error {
	if len(op.Params) == 0 {
		return nil
	}
	if err := strictjson.Decode(op.Params, new(P)); err != nil {
		return Unsupported(op, "its parameters are "+err.Error())
	}
	return nil
}

// Params returns the known parameters of an operation; absent ones are zero. P must be the type that the kind has
// encoded. A caller that changes the operation, or carries it out, must have called CheckParams.
func Params[P any](op state.Operation) (params P) {
	_ = json.Unmarshal(op.Params, &params) // CheckParams returns the error
	return params
}

// LastApplied returns the ID of the last run that was triggered by applying a spec. Other runs, such as that of ramctrl
// nodes reload, must not retry a failed adoption or release. A run is one execution of a plan. The result is zero if there
// was no such run.
func LastApplied(rec *state.Record) (last uint64) {
	for _, a := range rec.Assignments {
		if a.Adoption() != nil {
			last = max(last, a.Adoption().Run) // the run may no longer be in the cluster state
		}
		if a.Release() != nil {
			last = max(last, a.Release().Run)
		}
	}
	runs := rec.Runs
	if rec.Run != nil {
		runs = append(slices.Clip(runs), *rec.Run)
	}
	for _, run := range runs {
		switch run.Trigger {
		case state.TriggerApply, state.TriggerWatch, state.TriggerSource, state.TriggerRollback, state.TriggerRelease:
			last = max(last, run.ID)
		}
	}
	return last
}

// Assign returns the change that issues an assignment.
func Assign(a state.Assignment) *state.StateChange {
	return &state.StateChange{Assignments: []state.Assignment{a}}
}

// Reissue returns the change that issues an assignment with the next serial, so that the agent applies it again.
func Reissue(a state.Assignment) *state.StateChange {
	a.Serial++
	return Assign(a)
}
