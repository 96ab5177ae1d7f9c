package impact

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

var endpointRules = Table[spec.Endpoint]{
	Pairs: single("endpoint", func(c *spec.Cluster) spec.Endpoint { return OrZero(c.Endpoint) }),
	Rules: []Rule[spec.Endpoint]{
		{
			Paths: addressPaths, Impact: spec.ImpactInterrupt, When: "changed",
			Effect: func(c Change[spec.Endpoint]) string {
				// The host that gives up the address sends nothing to its peers.
				return listIf(lostAddresses(c.Before, c.After), "leaves the open connections to %s hanging")
			},
		},
		{
			Paths: addressPaths, Impact: spec.ImpactInterrupt, When: "changed",
			Effect: func(c Change[spec.Endpoint]) string {
				isPooled := c.Before.EndpointIsPooled() && c.After.EndpointIsPooled()
				return TextIf(isPooled && c.Was.HasAddress() != c.Is.HasAddress(),
					"closes the connections of the poolers, which restart to listen on other addresses")
			},
		},
		{
			Paths: addressPaths, Impact: spec.ImpactLockout, When: "changed or removed", AtLogin: true,
			Effect: func(c Change[spec.Endpoint]) string {
				return listIf(lostAddresses(c.Before, c.After), "can lock out clients that connect to %s")
			},
		},
		{
			Paths: "endpoint.names", Impact: spec.ImpactLockout, When: "a name is removed",
			Effect: func(c Change[spec.Endpoint]) string {
				return listIf(missing(c.Was.Names, c.Is.Names), "can lock out clients that verify the certificate for %s")
			},
		},
		{
			Paths: "endpoint.command", Impact: spec.ImpactLockout, When: "changed or removed",
			Effect: func(c Change[spec.Endpoint]) string {
				return TextIf(len(c.Was.Command) > 0 && !slices.Equal(c.Was.Command, c.Is.Command),
					"can lock out clients at the next move of the endpoint, because its present command no longer runs")
			},
		},
	},
}

const addressPaths = "endpoint.address endpoint.site_addresses"

// lostAddresses returns the virtual IP addresses that a node which stays in the spec no longer serves.
func lostAddresses(before, after *spec.Cluster) (lost []string) {
	for _, n := range nodeRules.Pairs(before, after) {
		was := before.Endpoint.AddressIn(n.Was.Site)
		if !n.Removed && n.Was.HasData() && replaced(was, after.Endpoint.AddressIn(n.Is.Site)) {
			lost = append(lost, was.String())
		}
	}
	slices.Sort(lost)
	return slices.Compact(lost)
}

// ownPooler returns the pooler block if ramd runs PgBouncer, and otherwise the zero Pooler.
func ownPooler(c *spec.Cluster) spec.Pooler {
	if !c.EndpointIsPooled() {
		return spec.Pooler{}
	}
	return *c.Pooler
}

// closedPorts returns the ports of the poolers that are no longer served as before.
func closedPorts(c Change[spec.Pooler]) (ports []string) {
	if replaced(c.Was.Port, c.Is.Port) {
		ports = append(ports, fmt.Sprint(c.Was.Port))
	}
	if replaced(c.Was.ReadPort, c.Is.ReadPort) {
		ports = append(ports, fmt.Sprint(c.Was.ReadPort))
	}
	return ports
}

const (
	poolerPortPaths = "pooler pooler.port pooler.read_port pooler.hook"
	poolerPortWhen  = "a port of ram's poolers closes"
)

var poolerRules = Table[spec.Pooler]{
	Pairs: single("pooler", ownPooler),
	Rules: []Rule[spec.Pooler]{
		{
			Paths: poolerPortPaths, Impact: spec.ImpactInterrupt, When: poolerPortWhen,
			Effect: func(c Change[spec.Pooler]) string {
				return listIf(closedPorts(c), "closes the connections to the poolers on port %s")
			},
		},
		{
			Paths: poolerPortPaths, Impact: spec.ImpactLockout, When: poolerPortWhen, AtLogin: true,
			Effect: func(c Change[spec.Pooler]) string {
				return listIf(closedPorts(c), "can lock out clients that connect to the poolers on port %s")
			},
		},
		{
			Paths: "pooler pooler.hook", Impact: spec.ImpactLockout, When: "the port of the endpoint changes",
			Effect: func(c Change[spec.Pooler]) string {
				hasEndpoint := c.Before.Endpoint.HasHolder() && c.After.Endpoint.HasHolder()
				return TextIf(hasEndpoint && c.Before.EndpointIsPooled() != c.After.EndpointIsPooled(),
					"changes the port of the endpoint, whose clients need the new string from ramctrl connect dsn")
			},
		},
		{
			Paths: "pooler", Impact: spec.ImpactLockout, When: "hba admits fewer clients in the form that poolers support",
			AtLogin: true,
			Effect: func(c Change[spec.Pooler]) string {
				// Otherwise the rule for postgres.hba reports the change.
				keepsDirect := !narrowsHBA(c.Before, c.After)
				keepsPooler := c.Was.Port != 0 && c.Is.Port != 0
				if !keepsPooler || !keepsDirect {
					return ""
				}
				was, is := pooling.NewHBA(c.Before).Lines(), pooling.NewHBA(c.After).Lines()
				major := c.After.Postgres.Version
				keepsPooled := slices.Equal(was, is) || pg.NewHBA(is, major).Preserves(pg.NewHBA(was, major))
				return TextIf(!keepsPooled, "can lock out clients that the poolers admit now")
			},
		},
		{
			Paths: "pooler.mode", Impact: spec.ImpactLockout, When: `set to "transaction"`,
			Effect: func(c Change[spec.Pooler]) string {
				return TextIf(c.Was.Mode == spec.PoolSessions && c.Is.Mode == spec.PoolTransactions,
					"takes session state away from pooled clients")
			},
		},
		{
			Paths: "pooler.max_client_conn", Impact: spec.ImpactLockout, When: "lowered", AtLogin: true,
			Effect: func(c Change[spec.Pooler]) string {
				return TextIf(0 < c.Is.MaxClientConn && c.Is.MaxClientConn < c.Was.MaxClientConn,
					"can lock out pooled clients, because it allows fewer connections")
			},
		},
	},
	Harmless: `pooler.max_lag pooler.pool_size pooler.hold_timeout pooler.hold_timeout_action pooler.hook.hold
		pooler.hook.resume`,
}

var apiRules = Table[spec.API]{
	Pairs: single("api", (*spec.Cluster).ClientRules),
	Rules: []Rule[spec.API]{
		{
			Paths: "api.allow api.block", Impact: spec.ImpactLockout, When: "fewer addresses are accepted",
			Effect: func(c Change[spec.API]) string {
				allowsLess := len(c.Is.Allow) > 0 && (len(c.Was.Allow) == 0 || !coversAll(c.Is.Allow, c.Was.Allow))
				return TextIf(allowsLess || !coversAll(c.Was.Block, c.Is.Block),
					"can lock out ramctrl, load balancers and monitoring, because the API accepts fewer addresses")
			},
		},
		{
			Paths: "api.allow api.block", Impact: spec.ImpactWeaken, When: "a restriction is removed",
			Effect: func(c Change[spec.API]) string {
				allowsAll := len(c.Was.Allow) > 0 && len(c.Is.Allow) == 0
				return TextIf(allowsAll || !coversAll(c.Is.Block, c.Was.Block), "opens the API to addresses that it rejects now")
			},
		},
		{
			Paths: "api.rate_limit api.max_connections", Impact: spec.ImpactLockout, When: "lowered",
			Effect: func(c Change[spec.API]) string {
				return TextIf(c.Is.RateLimit < c.Was.RateLimit || c.Is.MaxConnections < c.Was.MaxConnections,
					"can lock out clients of the API that exceed its new limits")
			},
		},
		{
			Paths: "api.tls_cert_file", Impact: spec.ImpactLockout, When: "changed",
			Effect: func(c Change[spec.API]) string {
				return TextIf(c.Was.TLSCertFile != c.Is.TLSCertFile,
					"can lock out clients of the API that verify its present certificate")
			},
		},
	},
	Harmless: "api.tls_key_file",
}

// coversAll reports whether each network in inner is part of one in outer.
func coversAll(outer, inner []string) bool {
	parse := func(text string) netip.Prefix {
		network, _ := spec.ParseNetwork(text) // the spec is valid
		return network
	}
	for _, text := range inner {
		network := parse(text)
		covers := func(text string) bool {
			other := parse(text)
			return other.Bits() <= network.Bits() && other.Contains(network.Addr())
		}
		if !slices.ContainsFunc(outer, covers) {
			return false
		}
	}
	return true
}
