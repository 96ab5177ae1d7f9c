package transport

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// Scheme is the URL scheme for unencrypted connections to a ramd.
const Scheme = "http"

// MemberScheme is the URL scheme for the connections of Credentials.MemberTransport.
const MemberScheme = "https"

// Address combines a host name or IP address and a port into host:port, with brackets around an IPv6 address.
func Address(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// IsLoopback reports whether host is "localhost" or a loopback IP address.
func IsLoopback(host string) bool {
	addr, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && addr.IsLoopback()
}

// URL returns the URL of path on the ramd at addr (host:port). The path must begin with a slash.
func URL(addr, path string) string { return Scheme + "://" + addr + path }

// ExternalURL returns the URL of path on an external service, using https if encrypted is set. The path must begin with
// a slash.
func ExternalURL(addr, path string, encrypted bool) string {
	if encrypted {
		return "https://" + addr + path
	}
	return "http://" + addr + path
}

// ParseAddress converts a user-supplied address to host:port. It accepts a host with or without a port, or an http URL
// without a path, and returns an error for anything else.
func ParseAddress(addr, defaultPort string) (string, error) {
	rest, isURL := strings.CutPrefix(addr, Scheme+"://")
	if !isURL && strings.Contains(addr, "://") {
		return "", fmt.Errorf("address %q: write host:port; TLS is used whenever the token names the cluster, "+
			"as that in admin.token does", addr)
	}
	rest = strings.TrimSuffix(rest, "/")
	host, port, err := net.SplitHostPort(rest)
	if err != nil {
		host, port = strings.Trim(rest, "[]"), defaultPort
	}
	joined := net.JoinHostPort(host, port)
	// Validate the host name by parsing it as part of a URL.
	parsed, err := url.Parse(URL(joined, "/"))
	parsesUnchanged := err == nil && parsed.Host == joined && parsed.Path == "/"
	validHost := host != "" && !strings.ContainsAny(host, "[]%")
	_, portErr := strconv.ParseUint(port, 10, 16)
	if !parsesUnchanged || !validHost || portErr != nil {
		return "", fmt.Errorf("address %q is not of the form host:port", addr)
	}
	return joined, nil
}

// IsHost reports whether host, a name or an IP address, resolves to ip within two seconds.
func IsHost(ctx context.Context, ip netip.Addr, host string) bool {
	ctx, cancel := context.WithTimeout(ctx, slowLookup)
	defer cancel()
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	return err == nil && slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == ip.Unmap().WithZone("") })
}
