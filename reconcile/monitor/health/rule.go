package health

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// rule defines one kind of condition. It has at most one of the three checks, and none if the nodes report the
// condition. A check leaves Code empty; onNode and onServer also leave Node empty.
type rule struct {
	code state.ConditionCode
	// meaning and remedy are the rule's entry in examples/guides/reference/conditions.md, in Markdown.
	meaning, remedy string

	// onCluster runs once, if there is a spec or beforeSpec is set.
	onCluster  func(c *cluster) List
	beforeSpec bool
	// onNode runs for each reachable member.
	onNode func(n node) List
	// onServer runs for each running server that has diagnostics.
	onServer func(c *spec.Cluster, r state.Report) List

	// reason is the code under which the API's health checks list an error. The default is state.CodeNodeUnhealthy.
	reason state.Code
	// failsNode is set if an error makes its node unhealthy, and not only the cluster. onServer implies it.
	failsNode bool

	// title follows "node NAME" in the event for the start of the condition. By default, the event has the message.
	title string
	// kind is the kind of the events. The default is state.EventHealth.
	kind state.EventKind
	// delay is how long the condition lasts before it becomes an alert.
	delay time.Duration
	// endDelay is how long the condition is absent before its alert ends.
	endDelay time.Duration
	// lastsAsNotice is set if an alert stays when its condition becomes a notice.
	lastsAsNotice bool
	// planned is set if planned work can cause the condition.
	planned plannedEffect
	// symptom is set if the condition is no alert while another error explains it.
	symptom bool
	// repeats is set if each new message is logged, because it has another cause.
	repeats bool
	// logged is set if the change that causes the condition logs an error event itself.
	logged bool
	// uncertain reports whether an alert stays although its condition is absent, because the evidence is incomplete.
	// For a condition of the whole cluster, n is the primary. It may be nil.
	uncertain func(n node) bool
}

// The usual delays of alerts.
const (
	// shortDelay exceeds the time that a restart of ramd or of an idle server takes.
	shortDelay = 10 * time.Second
	// retryDelay is for a failure that is retried or checked again after some seconds.
	retryDelay = 30 * time.Second
	// longDelay is for a state that load or a rollout across the hosts causes briefly.
	longDelay = 2 * time.Minute
)

// rules has all rules, in the order of display within each severity. planRules depend on the results of the others.
var rules = slices.Concat(outageRules, nodeRules, diskRules, serverRules, withEndDelay(reportedRules), replicationRules,
	slotRules, routingRules, clientRules, archiveRules, backupRules, securityRules, hostRules, operationRules,
	sourceRules, fileRules, planRules)

// ruleOf returns the rule of a code. A node with a later version of ramd may report a code that has none.
func ruleOf(code state.ConditionCode) rule {
	if i := slices.IndexFunc(rules, func(r rule) bool { return r.code == code }); i >= 0 {
		return rules[i]
	}
	return rule{code: code}
}

// failure, warning and notice return one condition, or none if message is empty.
func failure(message, remedy string) List { return condition(state.Failure, message, remedy) }
func warning(message, remedy string) List { return condition(state.Warning, message, remedy) }
func notice(message, remedy string) List  { return condition(state.Info, message, remedy) }

func condition(severity state.Severity, message, remedy string) List {
	if message == "" {
		return nil
	}
	return List{{Severity: severity, Message: message, Remedy: remedy}}
}

// about sets the subject of the conditions.
func (l List) about(subject string) List {
	for i := range l {
		l[i].Subject = subject
	}
	return l
}

// on sets the node of the conditions.
func (l List) on(node string) List {
	for i := range l {
		l[i].Node = node
	}
	return l
}

// add appends the result of a rule.
func (l *List) add(code state.ConditionCode, found List) {
	for _, c := range found {
		c.Code = code
		*l = append(*l, c)
	}
}

// seeLogs returns the remedy for a problem whose cause only the logs of a node have.
func seeLogs(node string) string { return "see ramctrl logs --node " + node }
