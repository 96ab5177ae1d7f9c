package state

import "time"

// ConditionCode is the stable code of a kind of condition. Each has an entry in the troubleshooting guide.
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
	// Message describes the problem and its cause, and Remedy the next action. Both are stored in events, so they must
	// not contain the text of a statement.
	Message string `json:"message"`
	Remedy  string `json:"remedy,omitempty"`
}
