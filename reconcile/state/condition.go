package state

import "time"

// ConditionCode is the stable code of a kind of condition. Each has an entry in the reference.
type ConditionCode string

// Condition is a current problem of the cluster or of one node. Code, Node and Subject identify it.
type Condition struct {
	Code ConditionCode `json:"code"`
	// Node is the affected node; empty for a condition of the whole cluster. A node omits it from its own report.
	Node string `json:"node,omitempty"`
	// Subject is the affected object, such as a slot, if there can be several. It does not change while the problem lasts.
	Subject string `json:"subject,omitempty"`
	// Severity is "error" if the condition makes the cluster unhealthy, "warning" if it needs attention, and "info" for
	// a notice.
	Severity Severity `json:"severity"`
	// Since is when the condition was first observed; omitted if that is unknown.
	Since time.Time `json:"since,omitzero"`
	// Message describes the problem and its cause. It is stored in events, so it never has the literals of a statement.
	Message string `json:"message"`
	// Remedy is the next action. It is omitted if Message ends with it, or if none is needed.
	Remedy string `json:"remedy,omitempty"`
	// Detail is further text that is too long for a list of conditions.
	Detail string `json:"detail,omitempty"`
}

// The codes of the conditions that a blocker of a plan can repeat.
const (
	// NodeUnreachable is a member whose ramd does not report.
	NodeUnreachable ConditionCode = "node_unreachable"
	// ActionFailing is a node that reports a Problem.
	ActionFailing ConditionCode = "action_failing"
	// SettingsRejected is a node whose server rejects settings of the spec.
	SettingsRejected ConditionCode = "settings_rejected"
)

// EndpointUnavailable is the code of an endpoint through which applications may not reach the primary.
const EndpointUnavailable ConditionCode = "endpoint_unavailable"

// RamdWarning is the code of a task of ramd that keeps failing. Its subject is the effect of the failure.
const RamdWarning ConditionCode = "ramd_warning"

// Text returns the message, followed by the remedy.
func (c Condition) Text() string {
	if c.Remedy == "" {
		return c.Message
	}
	return c.Message + ": " + c.Remedy
}

// String returns Text, preceded by the node.
func (c Condition) String() string {
	if c.Node == "" {
		return c.Text()
	}
	return "node " + c.Node + ": " + c.Text()
}

// ConditionID identifies a condition for as long as it lasts.
type ConditionID struct {
	Code    ConditionCode `json:"code"`
	Node    string        `json:"node,omitempty"`
	Subject string        `json:"subject,omitempty"`
}

// ID returns the identity of the condition.
func (c Condition) ID() ConditionID { return ConditionID{c.Code, c.Node, c.Subject} }

// Alert is a condition whose start has been logged as an event. The cluster state keeps it until the condition ends, so
// that neither a new leader nor the truncation of the event log repeats that event.
type Alert struct {
	ID ConditionID `json:"id"`
	// Since is when a leader first observed the condition.
	Since time.Time `json:"since"`
	// Event is the latest event about the condition.
	Event Event `json:"event"`
}

// Alerts is a list of alerts, in the order of their latest change.
type Alerts []Alert

// Of returns the alert of a condition, and whether there is one.
func (list Alerts) Of(id ConditionID) (Alert, bool) {
	return findLast(list, func(a Alert) bool { return a.ID == id })
}

// Events returns the latest event of each alert.
func (list Alerts) Events() (events []Event) {
	for _, a := range list {
		events = append(events, a.Event)
	}
	return events
}

// updateAlert applies one item of Progress.Alerts. It logs the alert's event unless that already has a number, and
// replaces the stored alert with the same ID. An event with the severity Info ends the condition, so the alert is only
// removed.
func (r *Record) updateAlert(at time.Time, a Alert) {
	if a.Event.Seq == 0 {
		r.addEvent(at, a.Event)
		a.Event = r.Events[len(r.Events)-1]
	}
	var next Alerts
	for _, other := range r.Alerts {
		if other.ID != a.ID {
			next = append(next, other)
		}
	}
	if a.Event.Severity != Info {
		next = append(next, a)
	}
	r.Alerts = next
}
