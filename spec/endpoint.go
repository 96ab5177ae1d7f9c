package spec

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
)

// Endpoint is the one address of the cluster for applications. It leads to the primary or, if ramd runs poolers, to one
// of them. With only names, your own load balancer or DNS must do that.
type Endpoint struct {
	// Names are the DNS names of the endpoint. They are added to the servers' certificates, and ramctrl connect dsn prints
	// the first one. ram does not create DNS records.
	Names []string `json:"names,omitempty"`
	// Address is a virtual IP address that ramd moves between the hosts. It must be unused, and in a subnet of every
	// data node. PostgreSQL, or else the pooler, then listens on all addresses of its host, which needs a restart.
	//
	// Allowed: an IPv4 or IPv6 address, without a prefix length
	//
	// Default: none
	Address string `json:"address,omitempty"`
	// SiteAddresses are the virtual IP addresses of the sites that cannot use Address, by site name. Only the address
	// of the active site is in use.
	SiteAddresses map[string]string `json:"site_addresses,omitempty"`
	// Command is the executable, with arguments, that points a cloud's address or a DNS record at the node on which it
	// runs. It runs when the endpoint has moved and when ramd starts, so it must be idempotent. It has a timeout of one
	// minute, and is retried until it succeeds. It runs as PostgreSQL's system user, and each host must allow it. The
	// environment has RAM_CLUSTER, RAM_NODE, RAM_HOST, RAM_ADDRESS, and RAM_TERM, which increases with each move.
	Command []string `json:"command,omitempty"`
}

// HasHolder reports whether one node at a time serves the endpoint. e may be nil.
func (e *Endpoint) HasHolder() bool { return e.HasAddress() || e != nil && len(e.Command) > 0 }

// HasAddress reports whether there is a virtual IP address. e may be nil.
func (e *Endpoint) HasAddress() bool {
	return e != nil && (e.Address != "" || len(e.SiteAddresses) > 0)
}

// AddressIn returns the virtual IP address of a site, or the zero Addr if it has none. e may be nil.
func (e *Endpoint) AddressIn(site string) netip.Addr {
	if e == nil {
		return netip.Addr{}
	}
	address, _ := netip.ParseAddr(cmp.Or(e.SiteAddresses[site], e.Address))
	return address
}

// EndpointHosts returns the names of the endpoint, followed by its addresses in the order of the sites. It returns nil
// if there is no endpoint.
func (c *Cluster) EndpointHosts() []string {
	if c == nil || c.Endpoint == nil {
		return nil
	}
	var hosts []string
	for _, name := range c.Endpoint.Names {
		hosts = append(hosts, canonicalHost(name))
	}
	for _, n := range NodesByID(c.Nodes) {
		if address := c.Endpoint.AddressIn(n.Site); n.HasData() && address.IsValid() && !slices.Contains(hosts, address.String()) {
			hosts = append(hosts, address.String())
		}
	}
	return hosts
}

// EndpointIsPooled reports whether an endpoint would lead to a pooler rather than to the primary.
func (c *Cluster) EndpointIsPooled() bool { return c.Pooler != nil && c.Pooler.Hook == nil }

// EndpointPort returns the port on which a node serves the endpoint.
func (c *Cluster) EndpointPort(n Node) int {
	if c.EndpointIsPooled() {
		return c.Pooler.Port
	}
	return n.Ports.Postgres
}

func (c *Cluster) validateEndpoint(p *problems) {
	e := c.Endpoint
	if e == nil {
		return
	}
	if len(e.Names) == 0 && !e.HasAddress() {
		p.errorf("endpoint", `write address = "10.0.0.10" or names = ["db.example.org"]`,
			"the endpoint has neither names nor an address")
	}
	for i, name := range e.Names {
		at := indexPath("endpoint.names", i)
		if problem := hostProblem(name); problem != "" {
			p.errorf(at, `write a DNS name, such as "db.example.org"`, "%q cannot be a name of the endpoint: %s", name, problem)
		}
		c.rejectNodeHost(p, at, name)
	}
	if e.Address != "" {
		c.validateVirtualAddress(p, "endpoint.address", e.Address)
	}
	for _, site := range slices.Sorted(maps.Keys(e.SiteAddresses)) {
		at := "endpoint.site_addresses." + site
		if !slices.Contains(c.Sites(), site) {
			p.errorf(at, "use the site attribute of a node", "there is no site %q", site)
		}
		c.validateVirtualAddress(p, at, e.SiteAddresses[site])
	}
	validateCommand(p, "endpoint.command", e.Command)
	c.validateEndpointNodes(p)
}

// validateEndpointNodes checks that every data node can serve the endpoint.
func (c *Cluster) validateEndpointNodes(p *problems) {
	e, nodes := c.Endpoint, slices.DeleteFunc(NodesByID(c.Nodes), func(n Node) bool { return !n.HasData() })
	if i := slices.IndexFunc(nodes, func(n Node) bool { return c.EndpointPort(n) != c.EndpointPort(nodes[0]) }); i >= 0 {
		p.errorf("endpoint", "give all data nodes the same port",
			"the endpoint has one port, but nodes %s and %s differ in ports.postgres", nodes[0].Name, nodes[i].Name)
	}
	lacksAddress := func(n Node) bool { return cmp.Or(e.SiteAddresses[n.Site], e.Address) == "" }
	// An endpoint with only names needs no address. A node without a site is left to the checks of sites.
	if i := slices.IndexFunc(nodes, lacksAddress); i >= 0 && e.HasAddress() && nodes[i].Site != "" {
		p.errorf("endpoint.site_addresses", "add its address", "site %s has no address", nodes[i].Site)
	}
}

func (c *Cluster) validateVirtualAddress(p *problems, at, text string) {
	address, err := netip.ParseAddr(text)
	isPlainUnicast := address.IsGlobalUnicast() && !address.Is4In6() && address.Zone() == ""
	if err != nil || !isPlainUnicast {
		p.errorf(at, `write an unused address in the nodes' subnet, without a prefix length, such as "10.0.0.10"`,
			"%q cannot be a virtual IP address", text)
	}
	c.rejectNodeHost(p, at, text)
}

// rejectNodeHost rejects a name or address of the endpoint that is also that of a node. Every server's certificate
// would be valid for that node.
func (c *Cluster) rejectNodeHost(p *problems, at, host string) {
	for _, n := range c.Nodes {
		if canonicalHost(host) == canonicalHost(n.Host) || canonicalHost(host) == canonicalHost(n.Name) {
			p.errorf(at, "use a name or address that no node has", "%q already denotes node %s", host, n.Name)
			return
		}
	}
}
