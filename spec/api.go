package spec

import (
	"errors"
	"net/netip"
	"path"
	"slices"
)

// API restricts client access to the `api` and `metrics` ports of all nodes. The restrictions do not apply to other
// nodes of the cluster or to processes on the node's own host, so a spec cannot lock them out.
type API struct {
	// Allow are the networks and addresses from which ramd accepts requests. All others are rejected.
	//
	// Allowed: networks such as "10.0.0.0/8", single addresses
	//
	// Default: all addresses
	Allow []string `json:"allow,omitempty"`
	// Block are the networks and addresses from which ramd rejects requests. It takes precedence over Allow.
	//
	// Allowed: networks such as "10.0.0.0/8", single addresses
	//
	// Default: none
	Block []string `json:"block,omitempty"`
	// RateLimit is the maximum number of requests per second from one client, that is, one IPv4 address or IPv6 /64
	// network. Health checks are exempt, because a load balancer would treat a rejected check as a node failure.
	//
	// Allowed: 10 or more
	RateLimit int `json:"rate_limit,omitempty"`
	// MaxConnections is the maximum number of client connections to each of the two ports. At the limit, a new
	// connection evicts an existing one, preferably one that has not yet sent a request.
	//
	// Allowed: 20 or more
	MaxConnections int `json:"max_connections,omitempty"`
	// TLSCertFile is the absolute path, on every host, of a certificate that you provide for clients such as browsers
	// and curl. ramd reloads it when it changes. ramctrl and other nodes do not need it.
	//
	// Default: a certificate that clients verify with ca.crt in ramd's data directory
	TLSCertFile string `json:"tls_cert_file,omitempty"`
	// TLSKeyFile is the absolute path of the private key for TLSCertFile.
	TLSKeyFile string `json:"tls_key_file,omitempty"`
}

// NewAPI returns the defaults of the api block.
func NewAPI() API { return API{RateLimit: 200, MaxConnections: 500} }

// Lower bounds of API.RateLimit and API.MaxConnections.
const (
	MinRateLimit      = 10
	MinMaxConnections = 20
)

// ClientRules returns the api block, or its defaults if the spec has none.
func (c *Cluster) ClientRules() API {
	if c.API == nil {
		return NewAPI()
	}
	return *c.API
}

// Permits reports whether Allow and Block admit a client with the given address.
func (a API) Permits(addr netip.Addr) bool {
	addr = addr.Unmap().WithZone("")
	has := func(list []string) bool {
		return slices.ContainsFunc(list, func(text string) bool {
			network, err := ParseNetwork(text)
			return err == nil && network.Contains(addr)
		})
	}
	return !has(a.Block) && (len(a.Allow) == 0 || has(a.Allow))
}

var errNetwork = errors.New("neither a network nor an address")

// ParseNetwork parses a network in CIDR notation, such as 10.0.0.0/8, or a single address, and returns an error for
// anything else. IPv4-mapped IPv6 addresses (::ffff:10.0.0.1) are converted to IPv4. 0.0.0.0/0 therefore matches all of
// IPv4, and ::/0 only IPv6.
func ParseNetwork(text string) (netip.Prefix, error) {
	if addr, err := netip.ParseAddr(text); err == nil && addr.Zone() == "" {
		addr = addr.Unmap()
		return netip.PrefixFrom(addr, addr.BitLen()), nil
	}
	network, err := netip.ParsePrefix(text)
	if err != nil {
		return netip.Prefix{}, errNetwork
	}
	if addr := network.Addr(); addr.Is4In6() && network.Bits() >= 96 {
		network = netip.PrefixFrom(addr.Unmap(), network.Bits()-96)
	}
	return network, nil
}

func (c *Cluster) validateAPI(p *problems) {
	if c.API == nil {
		return
	}
	validateNetworks(p, "api.allow", c.API.Allow)
	validateNetworks(p, "api.block", c.API.Block)
	for i, text := range c.API.Allow {
		if by := blockedBy(text, c.API.Block); by != "" {
			p.errorf(indexPath("api.allow", i), "remove one of the two; if allow is set, all other addresses are already rejected",
				"allow entry %s is entirely covered by block entry %s", text, by)
		}
	}
	for _, file := range []struct{ name, path, other string }{
		{"tls_cert_file", c.API.TLSCertFile, c.API.TLSKeyFile},
		{"tls_key_file", c.API.TLSKeyFile, c.API.TLSCertFile},
	} {
		switch {
		case file.path != "" && !path.IsAbs(file.path):
			p.errorf("api."+file.name, `write an absolute path, such as "/etc/ssl/orders.pem"`,
				"%s %q is not an absolute path", file.name, file.path)
		case file.path != "" && file.other == "":
			p.errorf("api."+file.name, "write both tls_cert_file and tls_key_file, or neither",
				"%s is set, but both a certificate and a key are required", file.name)
		}
	}
	if c.API.RateLimit < MinRateLimit {
		p.errorf("api.rate_limit", "write 10 or more; the default is 200",
			"rate_limit is %d, but ramctrl alone may need more requests per second", c.API.RateLimit)
	}
	if c.API.MaxConnections < MinMaxConnections {
		p.errorf("api.max_connections", "write 20 or more; the default is 500",
			"max_connections is %d, which is too few for load balancers, monitoring and operators", c.API.MaxConnections)
	}
}

func validateNetworks(p *problems, path string, list []string) {
	for i, text := range list {
		network, err := ParseNetwork(text)
		switch {
		case err != nil:
			p.errorf(indexPath(path, i), `write a network such as "10.0.0.0/8", or an address such as "10.0.0.5"; host names are not supported`,
				"%q is neither a network nor an address", text)
		case network != network.Masked():
			p.errorf(indexPath(path, i),
				`write "`+network.Masked().String()+`" for the network, or "`+network.Addr().String()+`" for a single address`,
				"%q has bits set to the right of the mask", text)
		}
	}
}

// blockedBy returns the entry of block that contains the whole network allowed, or "" if there is none.
func blockedBy(allowed string, block []string) string {
	inner, err := ParseNetwork(allowed)
	if err != nil {
		return ""
	}
	i := slices.IndexFunc(block, func(text string) bool {
		outer, err := ParseNetwork(text)
		return err == nil && outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
	})
	if i < 0 {
		return ""
	}
	return block[i]
}
