package impact

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/spec"
)

var endpointRules = table[spec.Endpoint]{
	pairs: single("endpoint", func(c *spec.Cluster) spec.Endpoint { return orZero(c.Endpoint) }),
	rules: []rule[spec.Endpoint]{
		{
			paths: addressPaths, impact: spec.ImpactInterrupt, when: "changed",
			effect: func(c change[spec.Endpoint]) string {
				// The host that gives up the address sends nothing to its peers.
				return listIf(lostAddresses(c.before, c.after), "leaves the open connections to %s hanging")
			},
		},
		{
			paths: addressPaths, impact: spec.ImpactInterrupt, when: "changed",
			effect: func(c change[spec.Endpoint]) string {
				isPooled := c.before.EndpointIsPooled() && c.after.EndpointIsPooled()
				return textIf(isPooled && c.was.HasAddress() != c.is.HasAddress(),
					"closes the connections of the poolers, which restart to listen on other addresses")
			},
		},
		{
			paths: addressPaths, impact: spec.ImpactLockout, when: "changed or removed", atLogin: true,
			effect: func(c change[spec.Endpoint]) string {
				return listIf(lostAddresses(c.before, c.after), "can lock out clients that connect to %s")
			},
		},
		{
			paths: "endpoint.names", impact: spec.ImpactLockout, when: "a name is removed",
			effect: func(c change[spec.Endpoint]) string {
				return listIf(missing(c.was.Names, c.is.Names), "can lock out clients that verify the certificate for %s")
			},
		},
		{
			paths: "endpoint.command", impact: spec.ImpactLockout, when: "changed or removed",
			effect: func(c change[spec.Endpoint]) string {
				return textIf(len(c.was.Command) > 0 && !slices.Equal(c.was.Command, c.is.Command),
					"can lock out clients at the next move of the endpoint, because its present command no longer runs")
			},
		},
	},
}

const addressPaths = "endpoint.address endpoint.site_addresses"

// lostAddresses returns the virtual IP addresses that a node which stays in the spec no longer serves.
func lostAddresses(before, after *spec.Cluster) (lost []string) {
	for _, n := range nodeRules.pairs(before, after) {
		was := before.Endpoint.AddressIn(n.was.Site)
		if !n.removed && n.was.HasData() && replaced(was, after.Endpoint.AddressIn(n.is.Site)) {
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
func closedPorts(c change[spec.Pooler]) (ports []string) {
	if replaced(c.was.Port, c.is.Port) {
		ports = append(ports, fmt.Sprint(c.was.Port))
	}
	if replaced(c.was.ReadPort, c.is.ReadPort) {
		ports = append(ports, fmt.Sprint(c.was.ReadPort))
	}
	return ports
}

const (
	poolerPortPaths = "pooler pooler.port pooler.read_port pooler.hook"
	poolerPortWhen  = "a port of ram's poolers closes"
)

var poolerRules = table[spec.Pooler]{
	pairs: single("pooler", ownPooler),
	rules: []rule[spec.Pooler]{
		{
			paths: poolerPortPaths, impact: spec.ImpactInterrupt, when: poolerPortWhen,
			effect: func(c change[spec.Pooler]) string {
				return listIf(closedPorts(c), "closes the connections to the poolers on port %s")
			},
		},
		{
			paths: poolerPortPaths, impact: spec.ImpactLockout, when: poolerPortWhen, atLogin: true,
			effect: func(c change[spec.Pooler]) string {
				return listIf(closedPorts(c), "can lock out clients that connect to the poolers on port %s")
			},
		},
		{
			paths: "pooler pooler.hook", impact: spec.ImpactLockout, when: "the port of the endpoint changes",
			effect: func(c change[spec.Pooler]) string {
				hasEndpoint := c.before.Endpoint.HasHolder() && c.after.Endpoint.HasHolder()
				return textIf(hasEndpoint && c.before.EndpointIsPooled() != c.after.EndpointIsPooled(),
					"changes the port of the endpoint, whose clients need the new string from ramctrl dsn")
			},
		},
		{
			paths: "pooler", impact: spec.ImpactLockout, when: "hba admits fewer clients in the form that poolers support",
			atLogin: true,
			effect: func(c change[spec.Pooler]) string {
				// Otherwise the rule for postgres.hba reports the change.
				keepsDirect := !narrowsHBA(c.before, c.after)
				if c.was.Port == 0 || c.is.Port == 0 || !keepsDirect {
					return ""
				}
				was, is := pooling.NewHBA(c.before).Lines(), pooling.NewHBA(c.after).Lines()
				major := c.after.Postgres.Version
				keepsPooled := slices.Equal(was, is) || pg.NewHBA(is, major).Preserves(pg.NewHBA(was, major))
				return textIf(!keepsPooled, "can lock out clients that the poolers admit now")
			},
		},
		{
			paths: "pooler.mode", impact: spec.ImpactLockout, when: `set to "transaction"`,
			effect: func(c change[spec.Pooler]) string {
				return textIf(c.was.Mode == spec.PoolSessions && c.is.Mode == spec.PoolTransactions,
					"takes session state away from pooled clients")
			},
		},
		{
			paths: "pooler.max_client_conn", impact: spec.ImpactLockout, when: "lowered", atLogin: true,
			effect: func(c change[spec.Pooler]) string {
				return textIf(0 < c.is.MaxClientConn && c.is.MaxClientConn < c.was.MaxClientConn,
					"can lock out pooled clients, because it allows fewer connections")
			},
		},
	},
	harmless: `pooler.max_lag pooler.pool_size pooler.hold_timeout pooler.hold_timeout_action pooler.hook.hold
		pooler.hook.resume`,
}

var apiRules = table[spec.API]{
	pairs: single("api", (*spec.Cluster).ClientRules),
	rules: []rule[spec.API]{
		{
			paths: "api.allow api.block", impact: spec.ImpactLockout, when: "fewer addresses are accepted",
			effect: func(c change[spec.API]) string {
				allowsLess := len(c.is.Allow) > 0 && (len(c.was.Allow) == 0 || !coversAll(c.is.Allow, c.was.Allow))
				return textIf(allowsLess || !coversAll(c.was.Block, c.is.Block),
					"can lock out ramctrl, load balancers and monitoring, because the API accepts fewer addresses")
			},
		},
		{
			paths: "api.allow api.block", impact: spec.ImpactWeaken, when: "a restriction is removed",
			effect: func(c change[spec.API]) string {
				allowsAll := len(c.was.Allow) > 0 && len(c.is.Allow) == 0
				return textIf(allowsAll || !coversAll(c.is.Block, c.was.Block), "opens the API to addresses that it rejects now")
			},
		},
		{
			paths: "api.rate_limit api.max_connections", impact: spec.ImpactLockout, when: "lowered",
			effect: func(c change[spec.API]) string {
				return textIf(c.is.RateLimit < c.was.RateLimit || c.is.MaxConnections < c.was.MaxConnections,
					"can lock out clients of the API that exceed its new limits")
			},
		},
		{
			paths: "api.tls_cert_file", impact: spec.ImpactLockout, when: "changed",
			effect: func(c change[spec.API]) string {
				return textIf(c.was.TLSCertFile != c.is.TLSCertFile,
					"can lock out clients of the API that verify its present certificate")
			},
		},
	},
	harmless: "api.tls_key_file",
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
