package switchover

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// maxAhead is how far ahead a switchover may be scheduled.
	maxAhead = 7 * 24 * time.Hour
	// Grace is how late a scheduled switchover may begin, if the cluster had no leader or clients could not be held.
	Grace = 5 * time.Minute
)

// Scheduled returns the scheduled switchover that has not begun yet, or nil.
func Scheduled(rec *state.Record) *state.ScheduledSwitchover {
	op := rec.ActiveOperation(ScheduledName)
	if op == nil || !op.Phase.Cancel {
		// A scheduled switchover can be canceled exactly until it has begun.
		return nil
	}
	p := operation.Params[Params](*op)
	return &state.ScheduledSwitchover{To: p.To, From: p.From, At: p.At, By: op.By, ID: op.ID}
}

// Schedule returns the change that schedules a switchover, replacing any that is already scheduled. The caller must
// have checked PreviewScheduled.
func Schedule(rec *state.Record, to string, at time.Time, by string) state.StateChange {
	p := Params{From: rec.Primary, To: to, At: at.UTC()}
	when := at.UTC().Format(time.RFC3339)
	u := operation.Start(ScheduledName, wait, p.summary()+" at "+when, p)
	u.Event = &state.Event{
		Kind: state.EventScheduled, Severity: state.Info, Node: to, Message: "a switchover is scheduled for " + when,
		Reason: "by " + by,
	}
	if previous := Scheduled(rec); previous != nil {
		u.Event.Reason += "; it replaces " + previous.Describe()
	}
	return state.StateChange{Operation: u}
}

// planScheduled prepares the switchover when it is due. If the switchover cannot begin, it is dropped permanently,
// because no operator would be present to supervise a later attempt. planScheduled reads the leader's wall clock, on
// which no safety rule depends.
func planScheduled(in operation.Input, p Params) (r operation.Result) {
	rec := in.Record
	late := in.Observed.Now.Sub(p.At)
	if late < 0 {
		return r // the switchover is not due yet
	}
	// The leader postpones a switchover whose preparation it had to abort. A postponement from before the scheduled
	// time concerns another switchover.
	if postponed := in.Observed.Postponed; postponed != nil && !postponed.At.Before(p.At) {
		if late > Grace {
			return drop(in, postponed.Reason)
		}
		if postponed.Waits(in.Observed.Now) {
			return r // the next attempt is not due yet
		}
	}
	if late > Grace {
		return drop(in, fmt.Sprintf("the cluster had no leader at that time, nor in the %s after it", spec.Duration(Grace)))
	}
	primaryChanged := rec.Failover == nil && rec.Primary != p.From
	if p.To == "" && primaryChanged {
		// Without a target, the purpose of the switchover was to replace the node that was the primary then.
		return drop(in, fmt.Sprintf("the primary has since changed from node %s to node %s", p.From, rec.Primary))
	}
	if late < dryrun.ReconnectTimeout {
		// The preview would drop the switchover for these conditions, although they are about to end.
		if dryrun.AwaitsReconnect(rec, in.Observed) || len(readiness.Unproven(rec, in.Observed)) > 0 {
			return r
		}
	}
	preview := dryrun.PreviewOf(rec, in.Observed, state.KindSwitchover, p.To, failover.Consent{})
	if preview.Rejected() {
		return drop(in, preview.Rejections.String())
	}
	// From here on, the operation proceeds like an immediate switchover, which expects to begin the next term.
	p.From = rec.Primary
	p.Term = rec.Term + 1
	u := in.Enter(firstPhase(rec, in.Observed))
	u.Params = operation.Encode(p)
	r.Update(u)
	return r
}

// drop ends a scheduled switchover that cannot begin.
func drop(in operation.Input, reason string) (r operation.Result) {
	s := Scheduled(in.Record)
	u := in.Finish(state.OutcomeFailed, reason)
	u.Event = &state.Event{
		Kind: state.EventScheduled, Severity: state.Warning, Node: s.To, Message: s.Describe() + " is dropped",
		Reason: reason,
	}
	r.Update(u)
	return r
}

// cancel implements operation.Kind.Cancel.
func cancel(in operation.Input, by string) (state.StateChange, error) {
	u := in.Finish(state.OutcomeCanceled, "canceled by "+by)
	if in.Operation.Kind == ScheduledName {
		s := Scheduled(in.Record)
		u.Event = &state.Event{
			Kind: state.EventScheduled, Severity: state.Info, Node: s.To, Message: s.Describe() + " is canceled",
			Reason: "by " + by,
		}
	}
	return state.StateChange{Operation: u}, nil
}

// CheckScheduled returns an error if a switchover cannot be scheduled: the time is in the past or too far ahead, the
// cluster has no primary, or the target can never become the primary.
func CheckScheduled(rec *state.Record, to string, at, now time.Time) error {
	switch rejection := dryrun.InvalidTarget(rec, to); {
	case !at.After(now):
		return fmt.Errorf("%s is in the past: specify a time in the future", at.UTC().Format(time.RFC3339))
	case at.Sub(now) > maxAhead:
		return fmt.Errorf("%s is more than %d days ahead: specify an earlier time",
			at.UTC().Format(time.RFC3339), maxAhead/(24*time.Hour))
	case rec.Spec == nil || rec.Primary == "":
		return errors.New("the cluster has no primary now: schedule the switchover when it has one (ramctrl status)")
	case rejection != "":
		return errors.New(rejection)
	}
	return nil
}

// PreviewScheduled is dryrun.PreviewOf for a switchover at a later time. Current blockers may be resolved by then, so
// they are only warnings. Only an error of CheckScheduled rejects the request, and it replaces all warnings.
func PreviewScheduled(rec *state.Record, obs state.Observed, to string, at, now time.Time) dryrun.Preview {
	p := dryrun.PreviewOf(rec, obs, state.KindSwitchover, to, failover.Consent{})
	p.At = at
	var warnings []string
	for _, rejection := range p.Rejections {
		warnings = append(warnings, "it would be rejected if it began now: "+rejection.Message)
	}
	p.Rejections = state.Reasons{}
	p.Warnings = slices.Insert(p.Warnings, 0, warnings...)
	if before := Scheduled(rec); before != nil {
		p.Warnings = append(p.Warnings, before.Describe()+" is replaced")
	}
	if err := CheckScheduled(rec, to, at, now); err != nil {
		p.Rejections = state.Reasons{{Code: state.CodeInvalidRequest, Message: err.Error()}}
		p.Warnings = []string{}
	}
	return p
}
