package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

// NodeUnhealthy is a node that does not work in its assigned role.
const NodeUnhealthy state.ConditionCode = "node_unhealthy"

const connectionFailing state.ConditionCode = "connection_failing"

var nodeRules = []rule{
	{
		code:    state.NodeUnreachable,
		meaning: "The ramd of a member does not report to the Raft leader.",
		remedy: "Start the host or its ramd, or open its ports. If the host is lost for good, [replace " +
			"it](../handbook.md#replace-a-dead-host).",
		onCluster: checkReports, beforeSpec: true, failsNode: true,
		title: "does not respond", kind: state.EventNode, delay: shortDelay,
	},
	{
		code:    "node_missing",
		meaning: "A node of the spec has not joined the cluster.",
		remedy: "Start ramd on the new host. If it runs, its log shows why it [cannot " +
			"join](messages.md#ramd-does-not-start).",
		onCluster: checkMembers, failsNode: true, kind: state.EventNode, delay: 15 * time.Minute,
	},
	{
		code:    "manually_promoted",
		meaning: "A standby was promoted outside ram, and has writes that the primary lacks.",
		remedy:  "[Choose the writes to keep](../on-call.md#after-a-manual-promotion).",
		onNode:  checkManualPromotion, failsNode: true, kind: state.EventNode, uncertain: isUnsettled,
	},
	{
		code:    NodeUnhealthy,
		meaning: "PostgreSQL is not running in its role, or a standby or WAL witness receives no WAL.",
		remedy:  "Look up the message under [Unhealthy nodes](messages.md#unhealthy-nodes).",
		onNode:  checkRole, failsNode: true,
		title: "is unhealthy", kind: state.EventNode, delay: shortDelay, planned: plannedTransition, symptom: true,
		lastsAsNotice: true,
	},
	{
		code:    state.ActionFailing,
		meaning: "An action of ramd, such as a start or a clone, fails. The first failure is a notice.",
		remedy:  "Remove the cause that the message gives. ramd retries the action.",
		onNode:  checkAgent, title: "is stuck", kind: state.EventNode, repeats: true, uncertain: isUnsettled,
		lastsAsNotice: true,
	},
	{
		code:    "process_crashed",
		meaning: "A process of PostgreSQL has crashed recently, which ended all sessions.",
		remedy: "The server log names the process and its statement. Signal 9 usually means that the host ran out of " +
			"memory.",
		onNode: checkCrashes, title: "had a crash of a PostgreSQL process", kind: state.EventNode, repeats: true,
		uncertain: isNotRunning,
	},
	{
		code:    "node_unfit",
		meaning: "The host of a standby is [unfit](upgrades.md#operating-system-upgrades) for the databases.",
		remedy:  "See [Operating system upgrades](upgrades.md#operating-system-upgrades).",
		onNode:  checkFitness, failsNode: true, symptom: true, uncertain: isNotRunning,
	},
	{
		code: "node_not_ready",
		meaning: "A node fails [a check](monitoring.md#what-health-proves) of its address, logins, certificate or " +
			"endpoint.",
		remedy: "Look up the message under [Unhealthy nodes](messages.md#unhealthy-nodes).",
		onNode: checkNeeds, failsNode: true, kind: state.EventNode, delay: shortDelay, planned: plannedTransition,
	},
	{
		code:    connectionFailing,
		meaning: "New connections between two nodes fail: a server rejects them, or a firewall blocks a port.",
		remedy:  "[Correct the error, or open the port](messages.md#cannot-connect-to-its) that the message names.",
		onNode:  checkConnections, failsNode: true, kind: state.EventNode, delay: retryDelay, planned: plannedTransition,
		endDelay: retryDelay,
	},
	{
		code:    "node_unchecked",
		meaning: "The checks of a node have had no result since it started.",
		remedy:  "Wait a few seconds. If it lasts, check the load of the host, and the log of its ramd.",
		onNode:  checkFirstResults, failsNode: true, kind: state.EventNode, delay: longDelay,
	},
}

// isUnsettled reports whether a node has yet to apply its assignment. Until then, a resolved problem may recur.
func isUnsettled(n node) bool { return !n.view.Report.Settled() }

func checkReports(c *cluster) (found List) {
	for _, n := range c.nodes {
		if n.view.Reachable || !n.isMember() {
			continue
		}
		message := "its ramd does not respond"
		// A node that has never reported to this leader is not known to be down.
		switch {
		case n.view.Reported:
		case c.hasQuorum:
			message = "its ramd has not reported to the current Raft leader"
		default:
			message = "its state is not known without a Raft leader"
		}
		m := c.rec.Members[n.name]
		remedy := fmt.Sprintf("check that host %s and its ramd are running, and that no firewall blocks port %d or %d",
			m.Host, m.APIPort, m.RaftPort)
		if readiness.RamdRefuses(c.obs, n.name) {
			remedy = fmt.Sprintf("start ramd on host %s, which refuses connections to port %d", m.Host, m.APIPort)
		}
		found = append(found, failure(message, remedy).on(n.name)...)
	}
	return found
}

func checkMembers(c *cluster) (found List) {
	for _, n := range c.nodes {
		if !n.isMember() {
			found = append(found, failure("not a member yet: run ramd start --node "+n.name+" on its host", "").on(n.name)...)
		}
	}
	return found
}

func checkManualPromotion(n node) List {
	written := n.view.Report.ManualPromotion
	if written == nil {
		return nil
	}
	return failure("it was promoted manually, and has writes that the primary lacks: "+written.String(),
		"choose the writes to keep, as ramctrl plan describes")
}

// checkAgent reports the failure of the latest action of a node's ramd. A first failure is only a notice, unless a
// retry cannot succeed.
func checkAgent(n node) List {
	p := n.view.Report.Problem
	switch {
	case p == nil:
		return nil
	case p.Attempts <= 1 && !p.Impossible:
		// The server may have changed since it was observed, and a retry follows. A new run resets the count.
		return notice(p.Text, "")
	case p.Impossible && p.Step == state.StepRewind:
		return notice(p.Text, "") // a clone follows, which is the normal repair for most diverged nodes
	}
	return failure(p.Text, "")
}

func checkCrashes(n node) List {
	crashes := n.view.Report.Server.Crashes
	if crashes == 0 {
		return nil
	}
	return warning(fmt.Sprintf("PostgreSQL terminated all sessions and began crash recovery (crash %d in a row)", crashes),
		seeLogs(n.name))
}

func checkFitness(n node) List {
	reason := n.rec.Unfit[n.name]
	if reason == "" || !n.view.Running() {
		return nil
	}
	return failure("it is unfit to be the primary or to serve reads, because "+reason,
		"install the same locales and libraries as on the primary's host")
}

// firstUnmet returns the first failed check of each need that matches.
func (n node) firstUnmet(matches func(readiness.Unmet) bool) (list []readiness.Unmet) {
	for _, u := range n.unmet[n.name] {
		repeats := slices.ContainsFunc(list, func(earlier readiness.Unmet) bool { return earlier.Need == u.Need })
		if !u.Unknown && !repeats && matches(u) {
			list = append(list, u)
		}
	}
	return list
}

// checkNeeds reports the node's own faults, except those that another rule reports.
func checkNeeds(n node) (found List) {
	for _, u := range n.firstUnmet(func(u readiness.Unmet) bool { return u.Peer == "" }) {
		_, isFull := n.view.Report.FullDisk()
		switch {
		case u.Need == readiness.NeedWALStore: // see checkRole
		case u.Need == readiness.NeedDisk && isFull: // see checkSpace
		case u.Need == readiness.NeedDisk && isDiagnosed(n.rec.Spec, n.view.Report): // see checkStorage
		default:
			found = append(found, failure(u.Message, "").about(string(u.Need))...)
		}
	}
	return found
}

func checkConnections(n node) (found List) {
	if unmet := n.unmet[n.name]; len(unmet) > 0 && unmet[0].Need == readiness.NeedAddress {
		return nil // they fail as a consequence of a wrong address
	}
	for _, u := range n.firstUnmet(func(u readiness.Unmet) bool { return u.Peer != "" }) {
		found = append(found, failure(u.CauseAndRemedy()).about(string(u.Need))...)
	}
	return found
}

// checkFirstResults reports a check without a result only if the node works in its role.
func checkFirstResults(n node) List {
	isUnhealthy := func(c state.Condition) bool { return c.Node == n.name && c.Code == NodeUnhealthy }
	unmet := n.unmet[n.name]
	switch {
	case slices.ContainsFunc(n.found, isUnhealthy):
	case n.view.Report.Undiagnosed:
		return failure("PostgreSQL has not been checked since its start", "")
	case len(unmet) > 0 && unmet[0].Unknown: // failed checks come first
		return failure(unmet[0].Message, "")
	}
	return nil
}
