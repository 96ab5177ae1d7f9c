package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Tracker turns the changes of the list of conditions into changes of the alerts. It remembers only how long each
// condition has lasted, so a new leader restarts the delays, but repeats no event. The zero Tracker is ready for use. It
// is not safe for concurrent use.
type Tracker struct {
	current map[state.ConditionID]episode
	// absentSince has the open alerts whose condition is known to be absent.
	absentSince map[state.ConditionID]time.Time
	work        plannedWork
}

// episode is one uninterrupted occurrence of a condition.
type episode struct {
	since time.Time
	// delayedFrom is the start of its delay: the last time at which the condition was expected or explained.
	delayedFrom time.Time
	// planned is set if planned work may have caused it. That work can end before its effects do.
	planned bool
}

// Update returns the value for state.Progress.Alerts. list is the result of Of for rec and obs, and now is the time on
// the caller's monotonic clock. If the result is not committed, the next call returns it again.
func (t *Tracker) Update(rec *state.Record, obs state.Observed, list List, now time.Time) (changes state.Alerts) {
	c := &cluster{rec: rec, obs: obs, found: list}
	t.work.observe(c, now)
	previous := t.current
	t.current = map[state.ConditionID]episode{}
	for _, found := range list {
		_, isDuplicate := t.current[found.ID()]
		// An open alert ends when its condition becomes a notice, unless the rule has lastsAsNotice.
		isUntrackedNotice := found.Severity == state.Info && !ruleOf(found.Code).lastsAsNotice
		if isDuplicate || isUntrackedNotice {
			continue
		}
		e, known := previous[found.ID()]
		if !known {
			e = episode{since: now, delayedFrom: now}
		}
		isDue := e.advance(c, &t.work, found, now)
		t.current[found.ID()] = e

		alert, isOpen := rec.Alerts.Of(found.ID())
		switch {
		case found.Severity == state.Info: // a notice opens no alert
		case !isOpen && isDue:
			changes = append(changes, state.Alert{ID: found.ID(), Since: e.since.UTC(), Event: startEvent(rec, found)})
		case isOpen && hasChanged(rec, alert, found):
			alert.Event = startEvent(rec, found)
			changes = append(changes, alert)
		}
	}
	return append(changes, t.ended(c, now)...)
}

// ended returns the alerts whose conditions have been absent for long enough, each with the event for its end.
func (t *Tracker) ended(c *cluster, now time.Time) (changes state.Alerts) {
	previous := t.absentSince
	t.absentSince = map[state.ConditionID]time.Time{}
	for _, alert := range c.rec.Alerts {
		if _, lasts := t.current[alert.ID]; lasts || c.mayLast(alert.ID) {
			continue
		}
		since, known := previous[alert.ID]
		if !known {
			since = now
		}
		t.absentSince[alert.ID] = since
		if now.Sub(since) >= ruleOf(alert.ID.Code).endDelay {
			alert.Event = endEvent(alert, since)
			changes = append(changes, alert)
		}
	}
	return changes
}

// advance records an observation of the condition, and reports whether its delay has passed.
func (e *episode) advance(c *cluster, work *plannedWork, found state.Condition, now time.Time) bool {
	r := ruleOf(found.Code)
	if r.planned != unplanned {
		// A lost host is a more likely cause than the planned work.
		e.planned = (e.planned || work.mayCause(c.rec, found, now)) && !c.hasLostNode()
	}
	// The delay restarts while a long action such as a clone justifies the condition, or while another error explains
	// it.
	isExpected := e.planned && c.hasLongWork(r.planned, found.Node)
	isWorking := r.planned == plannedProgress && c.runWorksInBackground()
	isExplained := r.symptom && c.found.explains(found, e.since)
	if isExpected || isWorking || isExplained || found.Severity == state.Info {
		e.delayedFrom = now
		return false
	}
	if c.rebootCauses(found) {
		return now.Sub(e.delayedFrom) >= max(r.delay, rebootDelay)
	}
	if e.planned {
		return now.Sub(e.delayedFrom) >= max(r.delay, plannedDelay)
	}
	return now.Sub(e.delayedFrom) >= r.delay
}

// explains reports whether the list has another error that is the likely cause of a symptom: one of the same node, or
// any for a symptom of the whole cluster. Of two symptoms, the earlier one explains the later.
func (l List) explains(symptom state.Condition, since time.Time) bool {
	// Earlier refers to the order of the list, which is that of the rules. The symptom itself is in the list too.
	isEarlier := true
	for _, other := range l.possibleCauses() {
		if other.ID() == symptom.ID() {
			isEarlier = false
		}
		isRelated := symptom.Node == "" || other.Node == symptom.Node
		// An error that has long existed without the symptom is not its cause, unless it blocks all work on its node.
		isOld := !other.Since.IsZero() && since.Sub(other.Since) > longDelay
		blocking := []state.ConditionCode{state.NodeUnreachable, state.ActionFailing, state.SettingsRejected}
		blocksWork := slices.Contains(blocking, other.Code)
		if isOld && !blocksWork {
			continue
		}
		if isRelated && (isEarlier || !ruleOf(other.Code).symptom) {
			return true
		}
	}
	return false
}

// hasChanged reports whether the condition of an alert needs another event. One that improves without ending does not.
func hasChanged(rec *state.Record, alert state.Alert, found state.Condition) bool {
	if alert.Event.Severity == state.Warning && found.Severity == state.Failure {
		return true
	}
	// For a rule with repeats, each new message has another cause.
	if !ruleOf(found.Code).repeats {
		return false
	}
	next := startEvent(rec, found)
	return next.Message != alert.Event.Message || next.Reason != alert.Event.Reason
}

// mayLast reports whether a condition may be absent only because it cannot be observed.
func (c *cluster) mayLast(id state.ConditionID) bool {
	r := ruleOf(id.Code)
	n := c.node(cmp.Or(id.Node, c.rec.Primary))
	switch {
	case id.Node == "":
		// For a condition of the whole cluster, only the rule can decide, by the state of the primary.
	case !n.isMember():
		// The node was removed, and its conditions end with it.
		return false
	case !n.view.Reachable:
		return true
	case r.onServer != nil && !isDiagnosed(c.rec.Spec, n.view.Report):
		// The server has not been checked. That leaves the condition open unless the node is no longer meant to have a
		// server.
		return c.rec.Assignments[n.name].HoldsData()
	}
	return r.uncertain != nil && r.uncertain(n)
}

// startEvent returns the event that reports a condition.
func startEvent(rec *state.Record, c state.Condition) state.Event {
	r := ruleOf(c.Code)
	if r.logged {
		// The change that caused the condition has logged an event itself. The alert refers to that one instead of a
		// second.
		isCause := func(e state.Event) bool { return e.Kind == r.kind && e.Severity == state.Failure }
		if cause, found := rec.LastEventOf(isCause); found {
			return cause
		}
	}
	e := state.Event{
		Kind: cmp.Or(r.kind, state.EventHealth), Severity: c.Severity, Topic: state.Topic(c.Code), Node: c.Node,
		Subject: c.Subject, Message: c.Message, Reason: c.Remedy,
	}
	switch {
	case r.title != "":
		e.Message = "node " + c.Node + " " + r.title
		e.Reason = c.Text()
	case c.Node != "":
		e.Message = "node " + c.Node + ": " + c.Message
	}
	return e
}

// endEvent returns the event that reports the end of an alert.
func endEvent(a state.Alert, now time.Time) state.Event {
	lasted := max(now.Sub(a.Since), 0) // an earlier leader has another clock
	return state.Event{
		Kind: a.Event.Kind, Severity: state.Info, Topic: state.Topic(a.ID.Code), Node: a.ID.Node, Subject: a.ID.Subject,
		Message: "resolved: " + a.Event.Message,
		Reason:  "it lasted " + spec.Duration(lasted.Round(time.Second)).String(),
	}
}
