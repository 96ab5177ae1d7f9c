// Package pooler has the decisions about PgBouncer that concern the whole cluster: its conditions, its warnings in a
// plan, and when a run waits for the pools. Package pooling computes the configuration of one node.
package pooler

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/feature"
	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/state"
)

// Feature has the hooks of the pooler.
var Feature = feature.Feature{Conditions: conditions}

var conditions = []feature.Rule{
	{
		Code:      "pooler_unusable",
		Meaning:   "The PgBouncer of a node does not accept clients.",
		Remedy:    "Install PgBouncer, or free its port. ramd then starts it.",
		CheckNode: checkPoolers, Delay: feature.ShortDelay, Planned: feature.PlannedTransition,
	},
	{
		Code: "pooler_stale",
		Meaning: "New clients of a PgBouncer get [other settings](clients.md#changed-settings) " +
			"than direct clients. It is a notice if ramd cannot refresh that PgBouncer.",
		Remedy: "Let the named standby replay, or run `ramctrl nodes reload`. For the notice, send the parent process of " +
			"each PgBouncer SIGTERM, which disconnects its clients; ramd starts a new one.",
		CheckNode: checkPools, Delay: feature.ShortDelay, Planned: feature.PlannedTransition,
	},
	{
		Code:      "pooler_full",
		Meaning:   "A PgBouncer has `max_client_conn` clients.",
		Remedy:    "Raise `max_client_conn`, or correct the application that leaves connections open.",
		CheckNode: checkClients, Delay: feature.ShortDelay, EndDelay: feature.RetryDelay,
	},
	{
		Code:    contention.PoolerClientsWaiting,
		Meaning: "A client of a PgBouncer has waited 10 s for a server connection.",
		Remedy:  "End long transactions, or raise [`pool_size`](clients.md#pool-size).",
		Check:   contention.WaitingClients, EndDelay: feature.RetryDelay, Planned: feature.PlannedOutage,
	},
	{
		Code:      "pooler_hook_failing",
		Meaning:   "The hook that pauses your own poolers has failed.",
		Remedy:    "Correct the hook's commands. Until then, clients see errors during planned changes of the primary.",
		CheckNode: checkHook,
	},
}

func checkPoolers(_ *state.Record, node string, r state.Report) (found []state.Condition) {
	check := func(subject, name string, p *state.PoolerReport) {
		if p == nil || p.Problem == "" {
			return
		}
		c := loggedWarning(node, "applications cannot use "+name+": "+p.Problem)
		c.Subject = subject
		found = append(found, c)
	}
	check("port", "its pooler", r.Pooler)
	check("read_port", "the read_port of its pooler", r.ReadPooler)
	return found
}

func checkPools(_ *state.Record, node string, r state.Report) []state.Condition {
	switch {
	case r.Pools == nil:
		return nil
	case r.Pools.State == state.PoolsStale:
		return []state.Condition{loggedWarning(node, "its pooler has outdated settings: "+r.Pools.Reason)}
	case r.Pools.State == state.PoolsUnsupported:
		message := "its pooler may keep outdated settings, and checks no client's address: " + r.Pools.Reason
		return []state.Condition{{Severity: state.Info, Message: message}}
	}
	return nil
}

func checkClients(rec *state.Record, _ string, r state.Report) []state.Condition {
	if rec.Spec == nil || rec.Spec.Pooler == nil {
		return nil
	}
	limit := rec.Spec.Pooler.MaxClientConn
	isFull := func(p *state.PoolerReport) bool { return p != nil && p.Clients >= limit }
	if !isFull(r.Pooler) && !isFull(r.ReadPooler) {
		return nil
	}
	return []state.Condition{{
		Severity: state.Warning, Message: "its pooler is full and rejects new clients",
		Remedy: fmt.Sprintf("raise pooler.max_client_conn, which is %d", limit),
	}}
}

func checkHook(_ *state.Record, node string, r state.Report) []state.Condition {
	if r.PoolerHook == nil || r.PoolerHook.Problem == "" {
		return nil
	}
	message := "clients of your poolers may notice planned changes, because the hook fails: " + r.PoolerHook.Problem
	return []state.Condition{loggedWarning(node, message)}
}

// loggedWarning returns a warning whose cause only the logs of the node have.
func loggedWarning(node, message string) state.Condition {
	return state.Condition{Severity: state.Warning, Message: message, Remedy: "see ramctrl logs --node " + node}
}
