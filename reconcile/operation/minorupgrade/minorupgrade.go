// Package minorupgrade restarts every server whose running binaries differ from those installed on its host.
//
// Standbys come first, because an older release may be unable to read the WAL of a newer one. A switchover then
// replaces the primary. See https://www.postgresql.org/docs/current/warm-standby.html#STANDBY-PLANNING.
package minorupgrade

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
)

// Name is the kind of a minor upgrade.
const Name state.OperationKind = "minor-upgrade"

var (
	restartStandbys = state.Phase{
		Name: "restart-standbys", Summary: "restarting the standbys",
		Cancel: true, Elective: true, Disruption: state.DisruptsStandby,
	}
	replacePrimary = state.Phase{
		Name: "replace-primary", Summary: "upgrading the primary",
		Cancel: true, Elective: true, Disruption: state.DisruptsWrites,
	}
)

// Kind defines the minor upgrade.
var Kind = operation.Kind{
	Name: Name, Phases: []state.Phase{restartStandbys, replacePrimary}, Next: next, Cancel: cancel,
	CheckParams: operation.CheckParams[Params],
}

// Params lists the servers that the upgrade has stopped or requested to restart. No server is stopped twice in the same
// role.
type Params struct {
	Standbys  []string `json:"standbys,omitempty"`
	Primaries []string `json:"primaries,omitempty"`
}

// Start returns the change that starts a minor upgrade. confirmed is the plan that the operator has reviewed, or nil.
// Start returns an error if operation.CheckStart fails, if a minor upgrade is in progress, or if plan has rejections or
// differs from confirmed.
func Start(rec *state.Record, plan Plan, confirmed *Plan) (state.StateChange, error) {
	if err := operation.CheckStart(rec); err != nil {
		return state.StateChange{}, err
	}
	phase := restartStandbys
	switch active := rec.ActiveOperation(Name); {
	case active != nil:
		return state.StateChange{}, active.Conflict()
	case len(plan.Rejections) > 0:
		return state.StateChange{}, errors.New(plan.Rejections.String())
	case confirmed != nil && !confirmed.Equal(plan):
		return state.StateChange{},
			errors.New("the cluster has changed since the steps were shown, so nothing was restarted: " +
				"run ramctrl upgrade --minor again")
	case len(plan.Standbys) == 0:
		phase = replacePrimary
	}
	return state.StateChange{
		Operation: operation.Start(Name, phase, "run the installed minor release of PostgreSQL on every node", nil),
		BeginRun:  state.TriggerUpgrade,
	}, nil
}

// next requests restarts, which ordinary planning carries out one at a time. The remaining work always follows from
// the reports, so a failover between two steps needs no special case.
func next(in operation.Input) (r operation.Result) {
	params := operation.Params[Params](in.Operation)
	plan := PlanOf(in.Record, in.Observed)
	for _, rejection := range plan.Rejections {
		r.Block("", "%s", rejection.Message)
	}
	ready := len(plan.Rejections) == 0 && settled(in, slices.Concat(params.Standbys, params.Primaries))
	// These servers have been stopped once already, so another restart would not help.
	unchanged := slices.DeleteFunc(slices.Clone(plan.Standbys), func(node string) bool {
		return !slices.Contains(params.Standbys, node)
	})
	if slices.Contains(params.Primaries, plan.Primary) {
		unchanged = append(unchanged, plan.Primary)
	}
	switch {
	case !ready:
	case plan.Empty():
		r.Update(in.Finish(state.OutcomeDone, "every server runs the installed release"))
	case len(unchanged) > 0:
		r.Update(in.Finish(state.OutcomeFailed, fmt.Sprintf(
			"PostgreSQL on %s still uses replaced files after a restart: see ramctrl status",
			strings.Join(unchanged, ", "))))
	case len(plan.Standbys) > 0:
		params.Standbys = append(params.Standbys, plan.Standbys...)
		r.Change = &state.StateChange{Operation: enter(in, restartStandbys, params), RequestRestart: plan.Standbys}
	case !in.In(replacePrimary):
		r.Update(in.Enter(replacePrimary))
	case plan.InPlace:
		// No standby can replace the primary, so it is restarted.
		params.Primaries = append(params.Primaries, plan.Primary)
		r.Change = &state.StateChange{Operation: enter(in, replacePrimary, params), RequestRestart: []string{plan.Primary}}
	}
	if plan.Primary != "" && !plan.InPlace && !slices.Contains(params.Primaries, plan.Primary) {
		planSwitchover(in, params, ready && r.Change == nil, &r)
	}
	return r
}

// planSwitchover adds the step that replaces the primary. It can begin only if ready is set.
func planSwitchover(in operation.Input, p Params, ready bool, r *operation.Result) {
	rec := in.Record
	s := operation.Step{
		ID: string(state.StepSwitchover), Kind: state.StepSwitchover, Node: rec.Primary,
		Summary: "begin a switchover from node " + rec.Primary, Reason: "it runs an old release of PostgreSQL",
		Effect: operation.Effect{Kind: operation.ReplacesPrimary},
	}
	defer func() { r.Add(s) }()
	if !ready {
		s.WaitingFor = "the standbys to run the installed release"
		return
	}
	// The empty target selects the best standby, and the empty Consent accepts no risk.
	preview := dryrun.PreviewOf(rec, in.Observed, state.KindSwitchover, "", failover.Consent{})
	switch postponed := in.Observed.Postponed; {
	case preview.Rejected():
		s.WaitingFor = "a standby that can be promoted"
		r.Block(rec.Primary, "the switchover cannot begin: %s", preview.Rejections.String())
	case postponed.Waits(in.Observed.Now):
		s.WaitingFor = "the next attempt, at " + postponed.Until.UTC().Format(time.RFC3339)
		r.Block(rec.Primary, "the switchover was postponed: %s", postponed.Reason)
	default:
		begin := failover.BeginRequested(rec, state.KindSwitchover, "", failover.Consent{})
		begin.Failover.Reason = "a minor upgrade replaces the primary"
		begin.Failover.By = in.Operation.By
		p.Primaries = append(p.Primaries, rec.Primary)
		s.Change = &state.StateChange{Operation: enter(in, replacePrimary, p), BeginFailover: begin}
	}
}

// settled reports whether the primary accepts writes, the given nodes have completed their restarts, and ordinary
// planning is idle.
func settled(in operation.Input, restarted []string) bool {
	rec := in.Record
	if in.Busy {
		return false
	}
	for _, node := range append(restarted, rec.Primary) {
		if _, inSpec := rec.Spec.Node(node); !inSpec {
			continue
		}
		pending := rec.Requests[node].Restart || in.Observed.Nodes[node].Report.AwaitsRestart(rec.Assignments[node])
		if pending || !in.Serves(node) {
			return false
		}
	}
	return true
}

func enter(in operation.Input, phase state.Phase, p Params) *state.OperationUpdate {
	u := in.Enter(phase)
	u.Params = operation.Encode(p)
	return u
}

// cancel withdraws the restarts that have not begun. A restart or a switchover that has begun runs to completion.
func cancel(in operation.Input, by string) (state.StateChange, error) {
	u := in.Finish(state.OutcomeCanceled, "canceled by "+by+"; no further server is restarted")
	return state.StateChange{Operation: u}, nil
}
