package state

import "slices"

// Milestone identifies how far the cluster has come with a change. A node returns the milestone that it had read before
// a check, which shows without a clock that the check began after it.
type Milestone struct {
	Revision uint64 `json:"revision"`
	// Run is the ID of the run in progress if it AwaitsPools, and otherwise zero.
	Run uint64 `json:"run,omitempty"`
	// StepEnded identifies the latest end of a step of that run, in Unix nanoseconds; zero for none.
	StepEnded int64 `json:"step_ended,omitempty"`
}

// Milestone returns the current milestone.
func (r *Record) Milestone() Milestone {
	m := Milestone{Revision: r.Revision}
	if !r.AwaitsPools() {
		return m
	}
	m.Run = r.Run.ID
	for _, s := range r.Run.Steps {
		if !s.Finished.IsZero() {
			m.StepEnded = max(m.StepEnded, s.Finished.UnixNano())
		}
	}
	return m
}

// AwaitsPools reports whether a run is in progress that must not end before the poolers have confirmed its last
// milestone. Such a run rolls out a spec, or a reload.
func (r *Record) AwaitsPools() bool {
	if r.Run == nil || r.Spec == nil || !r.Spec.EndpointIsPooled() || r.Spec.ReleaseTo != "" {
		return false
	}
	return slices.Contains([]Trigger{TriggerApply, TriggerWatch, TriggerSource, TriggerRollback, TriggerReload}, r.Run.Trigger)
}

// HasWork reports whether a step of the run is running, or may begin without a maintenance window. r may be nil.
func (r *Run) HasWork() bool {
	isUnfinished := func(s RunStep) bool { return s.State == StepPending || s.State == StepRunning }
	return r != nil && r.Window == nil && slices.ContainsFunc(r.Steps, isUnfinished)
}

// LastReload returns the ID of the latest retained run that ramctrl nodes reload has begun, or zero.
func (r *Record) LastReload() uint64 {
	if r.Run != nil && r.Run.Trigger == TriggerReload {
		return r.Run.ID
	}
	run, _ := findLast(r.Runs, func(run Run) bool { return run.Trigger == TriggerReload })
	return run.ID
}

// PoolsReport states whether a node's poolers give new clients what a direct connection would get.
type PoolsReport struct {
	// Confirmed is the latest milestone after which they did; zero for none.
	Confirmed Milestone  `json:"confirmed,omitzero"`
	State     PoolsState `json:"state"`
	// Reason is empty in PoolsCurrent.
	Reason string `json:"reason,omitempty"`
}

// PoolsState is the result of the latest check of a node's poolers.
type PoolsState string

const (
	// PoolsCurrent means that the check has found no difference.
	PoolsCurrent PoolsState = "current"
	// PoolsUnknown means that the check has failed, or has found a difference that may be about to end.
	PoolsUnknown PoolsState = "unknown"
	// PoolsStale means that a difference has lasted.
	PoolsStale PoolsState = "stale"
	// PoolsUnsupported means that a pooler's supervisor is from an earlier version of ram, and refreshes no pools.
	PoolsUnsupported PoolsState = "unsupported"
)
