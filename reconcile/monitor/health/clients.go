package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const endpointUnavailable state.ConditionCode = "endpoint_unavailable"

// clientRules are about the paths by which applications reach the servers.
var clientRules = []rule{
	{
		code: endpointUnavailable, meaning: "A new connection to the endpoint may not reach the primary.",
		onCluster: checkEndpoint, reason: state.CodeEndpointUnavailable, delay: shortDelay, planned: plannedOutage,
	},
	{
		code: "pooler_unusable", meaning: "The PgBouncer of a node does not accept clients.",
		onNode: checkPoolers, delay: shortDelay, planned: plannedTransition,
	},
	{
		code: "pooler_stale", meaning: "New clients of a PgBouncer get [other settings](applications.md#changed-settings) " +
			"than direct clients. It is a notice if ramd cannot refresh that PgBouncer.",
		onNode: checkPools, delay: shortDelay, planned: plannedTransition,
	},
	{
		code: "pooler_full", meaning: "A PgBouncer has `max_client_conn` clients.",
		onNode: checkPoolerClients, delay: shortDelay, endDelay: retryDelay,
	},
	{
		code: contention.PoolerClientsWaiting, meaning: "A client of a PgBouncer has waited 10 s for a server connection.",
		onCluster: checkWaitingClients, endDelay: retryDelay, planned: plannedOutage,
	},
	{
		code: "pooler_hook_failing", meaning: "The hook that pauses your own poolers has failed.",
		onNode: checkPoolerHook,
	},
	{
		code: "slow_load_balancer", meaning: "Notice: a [load balancer](#load-balancers) checks too rarely for the primary.",
		onCluster: checkBalancers,
	},
}

func checkEndpoint(c *cluster) List {
	problem := EndpointProblem(c.rec, c.obs)
	if problem == "" {
		return nil
	}
	return failure("endpoint: "+problem, "")
}

// EndpointProblem returns why applications may not reach the holder through the endpoint, or an empty string. rec must
// have a spec. The endpoint is the cluster's one address for applications, and the holder is the node that serves it,
// with a virtual IP address or a command.
func EndpointProblem(rec *state.Record, obs state.Observed) string {
	e := rec.Spec.Endpoint
	if e == nil || !e.HasHolder() {
		return ""
	}
	holder := rec.Endpoint.Node
	// These nodes have the address of the active site. Another site may have its own.
	var hosts []string
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		if endpointReport(obs, n.Name).HasAddress && e.AddressIn(n.Site) == e.AddressIn(rec.ActiveSite) {
			hosts = append(hosts, n.Name)
		}
	}
	r := endpointReport(obs, holder)
	lacksAddress := e.AddressIn(rec.ActiveSite).IsValid() && !r.HasAddress
	switch {
	case rec.UnconfirmedCopy:
		return "no node holds it in a cluster that was created from a backup: see ramctrl backup claim --help"
	case holder == "":
		return "no node holds it before there is a primary"
	case len(hosts) > 1:
		return "nodes " + strings.Join(hosts, ", ") + " all have its address: see their logs if this lasts"
	case !obs.Nodes[holder].Reachable:
		return "its holder, node " + holder + ", does not report"
	case r.Term != rec.Endpoint.Term || lacksAddress:
		// The endpoint's term increases with each change of the holder. The node reports the one in which it serves.
		return "node " + holder + " does not hold it: " + cmp.Or(r.Problem, r.Waiting, "the move is in progress")
	case r.Duplicate != "":
		return fmt.Sprintf("besides node %s, the host with the hardware address %s has its address: remove it there",
			holder, r.Duplicate)
	case r.Command == state.CommandFailing:
		return fmt.Sprintf("its command fails on node %s, and is retried: %s; see the log of that ramd", holder, r.CommandError)
	case r.Command == state.CommandRunning:
		return "its command has not finished on node " + holder
	case r.SessionError != "":
		return fmt.Sprintf("a new connection from node %s gets no writable session: %s", holder, r.SessionError)
	case r.WritableTerm != rec.Term:
		// The last successful test connection predates the latest change of primary.
		return "no connection through it has reached the new primary yet"
	}
	return ""
}

// endpointReport returns the zero report for a node that is unreachable or has none.
func endpointReport(obs state.Observed, node string) state.EndpointReport {
	if view := obs.Nodes[node]; view.Reachable && view.Report.Endpoint != nil {
		return *view.Report.Endpoint
	}
	return state.EndpointReport{}
}

func checkPoolers(n node) (found List) {
	check := func(subject, name string, p *state.PoolerReport) {
		if p != nil && p.Problem != "" {
			found = append(found, warning("applications cannot use "+name+": "+p.Problem, seeLogs(n.name)).about(subject)...)
		}
	}
	check("port", "its pooler", n.view.Report.Pooler)
	check("read_port", "the read_port of its pooler", n.view.Report.ReadPooler)
	return found
}

func checkPools(n node) List {
	pools := n.view.Report.Pools
	switch {
	case pools == nil:
		return nil
	case pools.State == state.PoolsStale:
		return warning("its pooler has outdated settings: "+pools.Reason, seeLogs(n.name))
	case pools.State == state.PoolsUnsupported:
		return notice("its pooler may keep outdated settings, and checks no client's address: "+pools.Reason, "")
	}
	return nil
}

func checkPoolerClients(n node) List {
	if n.rec.Spec == nil || n.rec.Spec.Pooler == nil {
		return nil
	}
	limit := n.rec.Spec.Pooler.MaxClientConn
	isFull := func(p *state.PoolerReport) bool { return p != nil && p.Clients >= limit }
	if !isFull(n.view.Report.Pooler) && !isFull(n.view.Report.ReadPooler) {
		return nil
	}
	return warning("its pooler is full and rejects new clients", fmt.Sprintf("raise pooler.max_client_conn, which is %d", limit))
}

func checkWaitingClients(c *cluster) List { return contention.WaitingClients(c.rec, c.obs) }

func checkPoolerHook(n node) List {
	hook := n.view.Report.PoolerHook
	if hook == nil || hook.Problem == "" {
		return nil
	}
	return warning("clients of your poolers may notice planned changes, because the hook fails: "+hook.Problem, seeLogs(n.name))
}

func checkBalancers(c *cluster) (found List) {
	intervals := map[string]time.Duration{}
	for _, n := range c.reachable {
		for address, interval := range n.view.Report.SlowBalancers {
			intervals[address] = max(intervals[address], interval)
		}
	}
	const remedy = "use the intervals that ramctrl example haproxy prints. If it is a monitoring system, point it at /health"
	for _, address := range slices.Sorted(maps.Keys(intervals)) {
		message := fmt.Sprintf("the load balancer at %s checks only every %s which node is the primary, so its clients "+
			"wait for seconds after a failover or switchover", address, intervals[address])
		found = append(found, notice(message, remedy).about(address)...)
	}
	return found
}
