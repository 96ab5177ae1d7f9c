package status

import (
	"slices"

	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
)

// Condition is a problem that the periodic checks of a running server have found.
type Condition struct {
	Type state.ConditionCode `json:"type"`
	// Severity is state.Warning, or state.Failure if the condition makes the node unhealthy.
	Severity state.Severity `json:"severity"`
	// Message describes the cause and the remedy.
	Message string `json:"message"`
}

// Problems returns the reasons why the cluster is unhealthy. For a healthy cluster the list is empty but not nil.
func (s Status) Problems() []string { return s.Conditions.Reasons().Messages() }

// silenceLimit is the age of a node's last report, in milliseconds, at which it has missed the next one. A node reports
// every second, but is considered unreachable only after several.
const silenceLimit = 1500

// Causes returns the conditions to show to a person, which omit the consequences of other conditions. It has an error
// whenever Conditions has one.
func (s Status) Causes() health.List {
	return s.Conditions.WithoutConsequences(func(node string) bool {
		return slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool { return n.Name == node && n.LastSeen > silenceLimit })
	})
}

// addConditions adds conditions to the list, and updates Warnings.
func (s *Status) addConditions(more health.List) {
	s.Conditions = s.Conditions.With(more)
	s.Warnings = s.Conditions.Warnings().Texts()
}

// addHealth sets the fields that follow from the conditions of the cluster.
func (s *NodeStatus) addHealth(all health.List) {
	s.Healthy, s.Reason = all.OfNode(s.Name)
	for _, c := range all.Select(health.ServerCodes()...) {
		if c.Node == s.Name {
			s.Conditions = append(s.Conditions, Condition{c.Code, c.Severity, c.Text()})
		}
	}
}
