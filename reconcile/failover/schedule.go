package failover

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// ScheduledAction is what to do about the scheduled switchover: Begin it or Cancel it. The zero
// ScheduledAction leaves it for later.
type ScheduledAction struct {
	Begin  *state.BeginFailover
	Cancel *state.ScheduleSwitchover
}

// DecideScheduled begins the scheduled switchover when its time has come, or cancels it with a
// reason. Now is the wall clock of the leader, because the operator named a time of day; no data
// depends on it. The leader must have heard from all nodes, or have waited for them.
func DecideScheduled(rec *state.Record, obs state.Observed, now time.Time) ScheduledAction {
	s, postponed := rec.Scheduled, obs.Postponed
	switch {
	case s == nil || now.Before(s.At):
		return ScheduledAction{}
	case postponed != nil && !postponed.At.Before(s.At) && now.Sub(s.At) > state.ScheduleGrace:
		return ScheduledAction{Cancel: s.Cancel(postponed.Reason)}
	case postponed.Waits(now) && !postponed.At.Before(s.At):
		return ScheduledAction{}
	case now.Sub(s.At) > state.ScheduleGrace:
		return ScheduledAction{Cancel: s.Cancel(fmt.Sprintf("the cluster had no leader at that time, nor in the %s after it", state.ScheduleGrace))}
	case s.To == "" && rec.Failover == nil && rec.Primary != s.From:
		return ScheduledAction{Cancel: s.Cancel(fmt.Sprintf("the primary has changed from %s to %s since", s.From, rec.Primary))}
	case now.Sub(s.At) < ReconnectTimeout && AwaitsReconnect(rec, obs):
		return ScheduledAction{}
	}
	p := PreviewOf(rec, obs, state.KindSwitchover, s.To, Consent{})
	if p.Refused() {
		return ScheduledAction{Cancel: s.Cancel(p.Refusals.String())}
	}
	cmd := BeginRequested(rec, state.KindSwitchover, s.To, false)
	cmd.Failover.Reason = strings.Join(append([]string{"it was scheduled for " + s.TimeText()}, p.Warnings...), "; ")
	cmd.Scheduled = s.ID
	return ScheduledAction{Begin: cmd}
}

// CheckScheduled returns an error if a switchover cannot be scheduled for a reason that waiting
// cannot remove.
func CheckScheduled(rec *state.Record, to string, at, now time.Time) error {
	p := &previewer{rec: rec, target: to, Preview: Preview{Primary: rec.Primary}}
	switch refusal := p.wrongTarget(); {
	case !at.After(now):
		return fmt.Errorf("%s is past: name a time in the future", at.UTC().Format(time.RFC3339))
	case at.Sub(now) > state.MaxScheduleAhead:
		return fmt.Errorf("%s is more than %d days ahead: name an earlier time", at.UTC().Format(time.RFC3339), state.MaxScheduleAhead/(24*time.Hour))
	case rec.Spec == nil || rec.Primary == "":
		return errors.New("the cluster has no primary now: schedule the switchover when it has one (ramctrl status)")
	case refusal != "":
		return errors.New(refusal)
	}
	return nil
}

// PreviewScheduled is PreviewOf for a switchover at a later time. What would prevent it now may be
// resolved by then, and is only a warning.
func PreviewScheduled(rec *state.Record, obs state.Observed, to string, at, now time.Time) Preview {
	p := PreviewOf(rec, obs, state.KindSwitchover, to, Consent{})
	p.At = at
	var warnings []string
	for _, refusal := range p.Refusals {
		warnings = append(warnings, "it would be refused if it began now: "+refusal.Message)
	}
	p.Refusals, p.Warnings = state.Reasons{}, slices.Insert(p.Warnings, 0, warnings...)
	if before := rec.Scheduled; before != nil {
		p.Warnings = append(p.Warnings, before.Describe()+" is replaced")
	}
	if err := CheckScheduled(rec, to, at, now); err != nil {
		p.Refusals, p.Warnings = state.Reasons{{Code: state.CodeInvalidRequest, Message: err.Error()}}, []string{}
	}
	return p
}
