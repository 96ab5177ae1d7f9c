package impact

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

// dataNodes pairs the data nodes that are in both specs.
func dataNodes(before, after *spec.Cluster) (pairs []pair[spec.Node]) {
	for _, was := range spec.NodesByID(before.Nodes) {
		if is, stays := after.Node(was.Name); stays && was.HasData() {
			pairs = append(pairs, pair[spec.Node]{Object: "node " + was.Name, Was: was, Is: is})
		}
	}
	return pairs
}

func (c *comparison) nodes() {
	for _, n := range dataNodes(c.before, c.after) {
		if n.Was.Host != n.Is.Host {
			c.add(atLogin, n.Object, "can lock out clients that connect to %s at %s", n.Object, n.Was.Host)
		}
		if n.Was.Ports.Postgres != n.Is.Ports.Postgres {
			c.add(atLogin, n.Object, "can lock out clients that connect to port %d of %s", n.Was.Ports.Postgres, n.Object)
		}
	}
}

func (c *comparison) endpoint() {
	const object = "endpoint"
	lost := lostAddresses(c.before, c.after)
	for _, address := range lost {
		// The host that gives up the address sends nothing to its peers.
		c.add(interrupts, object, "leaves the open connections to %s hanging", address)
	}
	isPooled := c.before.EndpointIsPooled() && c.after.EndpointIsPooled()
	if isPooled && c.before.Endpoint.HasAddress() != c.after.Endpoint.HasAddress() {
		c.add(interrupts, object, "closes the connections of the poolers, which restart to listen on other addresses")
	}
	c.addList(atLogin, object, "can lock out clients that connect to", lost)
}

// lostAddresses returns the virtual IP addresses that a node which stays in the spec no longer serves.
func lostAddresses(before, after *spec.Cluster) (lost []string) {
	for _, n := range dataNodes(before, after) {
		was := before.Endpoint.AddressIn(n.Was.Site)
		if replaced(was, after.Endpoint.AddressIn(n.Is.Site)) {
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
func closedPorts(was, is spec.Pooler) (ports []string) {
	if replaced(was.Port, is.Port) {
		ports = append(ports, fmt.Sprint(was.Port))
	}
	if replaced(was.ReadPort, is.ReadPort) {
		ports = append(ports, fmt.Sprint(was.ReadPort))
	}
	return ports
}

func (c *comparison) pooler() {
	const object = "pooler"
	was, is := ownPooler(c.before), ownPooler(c.after)
	c.addList(interrupts, object, "closes the connections to the poolers on port", closedPorts(was, is))
	c.addList(atLogin, object, "can lock out clients that connect to the poolers on port", closedPorts(was, is))
	hasEndpoint := c.before.Endpoint.HasHolder() && c.after.Endpoint.HasHolder()
	if hasEndpoint && c.before.EndpointIsPooled() != c.after.EndpointIsPooled() {
		c.add(locksOut, object, "changes the port of the endpoint, whose clients need the new string from ramctrl connect dsn")
	}
	if !c.before.EndpointIsPooled() || !c.after.EndpointIsPooled() {
		return
	}
	// If direct clients are affected too, the effect of postgres.hba covers the change.
	if !narrowsHBA(c.before, c.after) && narrowsPoolerHBA(c.before, c.after) {
		c.add(atLogin, object, "can lock out clients that the poolers admit now")
	}
	if was.Mode == spec.PoolSessions && is.Mode == spec.PoolTransactions {
		c.add(locksOut, object, "takes session state away from pooled clients")
	}
	// In session mode, even an idle client occupies a server connection.
	limitIsNew := is.PoolSize < was.PoolSize || was.Mode != is.Mode
	if is.Mode == spec.PoolSessions && limitIsNew {
		c.add(locksOut, object, "makes pooled clients beyond the first %d of a role and database wait until another "+
			"disconnects, because pool_size limits the clients in session mode", is.PoolSize)
	}
	if is.MaxClientConn < was.MaxClientConn {
		c.add(atLogin, object, "can lock out pooled clients, because it allows fewer connections")
	}
}

func narrowsPoolerHBA(before, after *spec.Cluster) bool {
	was, is := pooling.NewHBA(before).Lines(), pooling.NewHBA(after).Lines()
	major := after.Postgres.Version
	return !slices.Equal(was, is) && !hba.Parse(is, major).Preserves(hba.Parse(was, major))
}
