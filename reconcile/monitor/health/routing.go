package health

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/routing/endpoint"
	"github.com/ramhq/ram/reconcile/state"
)

var routingRules = []rule{
	{
		code:    state.EndpointUnavailable,
		meaning: "A new connection to the endpoint may not reach the primary.",
		remedy: "Correct the failing command, or remove the address from the other host. The log of the holder's " +
			"ramd has the details.",
		onCluster: checkEndpoint, reason: state.CodeEndpointUnavailable, delay: shortDelay, planned: plannedOutage,
	},
	{
		code:    "pooler_unusable",
		meaning: "The PgBouncer of a node does not accept clients.",
		remedy:  "Install PgBouncer, or free its port. ramd then starts it.",
		onNode:  checkPoolers, delay: shortDelay, planned: plannedTransition,
	},
	{
		code: "pooler_stale",
		meaning: "New clients of a PgBouncer get [other settings](clients.md#changed-settings) " +
			"than direct clients. It is a notice if ramd cannot refresh that PgBouncer.",
		remedy: "Let the named standby replay, or run `ramctrl nodes reload`. For the notice, send the parent process of " +
			"each PgBouncer SIGTERM, which disconnects its clients; ramd starts a new one.",
		onNode: checkPools, delay: shortDelay, planned: plannedTransition,
	},
	{
		code:    "pooler_full",
		meaning: "A PgBouncer has `max_client_conn` clients.",
		remedy:  "Raise `max_client_conn`, or correct the application that leaves connections open.",
		onNode:  checkPoolerClients, delay: shortDelay, endDelay: retryDelay,
	},
	{
		code:      contention.PoolerClientsWaiting,
		meaning:   "A client of a PgBouncer has waited 10 s for a server connection.",
		remedy:    "End long transactions, or raise [`pool_size`](clients.md#pool-size).",
		onCluster: func(c *cluster) List { return contention.WaitingClients(c.rec, c.obs) },
		endDelay:  retryDelay, planned: plannedOutage,
	},
	{
		code:    "pooler_hook_failing",
		meaning: "The hook that pauses your own poolers has failed.",
		remedy:  "Correct the hook's commands. Until then, clients see errors during planned changes of the primary.",
		onNode:  checkPoolerHook,
	},
}

func checkEndpoint(c *cluster) List {
	problem := endpoint.Problem(c.rec, c.obs)
	if problem == "" {
		return nil
	}
	return failure("endpoint: "+problem, "")
}

func checkPoolers(n node) (found List) {
	r := n.view.Report
	check := func(subject, name string, p *state.PoolerReport) {
		if p == nil || p.Problem == "" {
			return
		}
		message := "applications cannot use " + name + ": " + p.Problem
		found = append(found, warning(message, seeLogs(n.name)).about(subject)...)
	}
	check("port", "its pooler", r.Pooler)
	check("read_port", "the read_port of its pooler", r.ReadPooler)
	return found
}

func checkPools(n node) List {
	r := n.view.Report
	switch {
	case r.Pools == nil:
		return nil
	case r.Pools.State == state.PoolsStale:
		return warning("its pooler has outdated settings: "+r.Pools.Reason, seeLogs(n.name))
	case r.Pools.State == state.PoolsUnsupported:
		message := "its pooler may keep outdated settings, and checks no client's address: " + r.Pools.Reason
		return notice(message, "")
	}
	return nil
}

func checkPoolerClients(n node) List {
	r := n.view.Report
	if n.rec.Spec == nil || n.rec.Spec.Pooler == nil {
		return nil
	}
	limit := n.rec.Spec.Pooler.MaxClientConn
	isFull := func(p *state.PoolerReport) bool { return p != nil && p.Clients >= limit }
	if !isFull(r.Pooler) && !isFull(r.ReadPooler) {
		return nil
	}
	return List{{
		Severity: state.Warning, Message: "its pooler is full and rejects new clients",
		Remedy: fmt.Sprintf("raise pooler.max_client_conn, which is %d", limit),
	}}
}

func checkPoolerHook(n node) List {
	r := n.view.Report
	if r.PoolerHook == nil || r.PoolerHook.Problem == "" {
		return nil
	}
	message := "clients of your poolers may notice planned changes, because the hook fails: " + r.PoolerHook.Problem
	return warning(message, seeLogs(n.name))
}
