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

// Scheme is the URL scheme of the connections that this package makes.
const Scheme = "http"

// MemberScheme is the URL scheme of the connections of Credentials.MemberTransport.
const MemberScheme = "https"

// Address joins a host name or IP address and a port to host:port, with brackets where IPv6 needs them.
func Address(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// IsLoopback reports whether a host name or IP address is one of this machine that no other machine reaches.
func IsLoopback(host string) bool {
	addr, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && addr.IsLoopback()
}

// URL returns the URL of a path, which begins with a slash, at the ramd that listens on addr, a host:port.
func URL(addr, path string) string { return Scheme + "://" + addr + path }

// OutsideURL returns the URL of a path, which begins with a slash, at a service outside of the cluster. encrypted says whether that
// speaks TLS.
func OutsideURL(addr, path string, encrypted bool) string {
	if encrypted {
		return "https://" + addr + path
	}
	return "http://" + addr + path
}

// ParseAddress returns the host:port of an address that a person wrote: a host with or
// without a port, or an http URL without a path.
func ParseAddress(addr, defaultPort string) (string, error) {
	rest, isURL := strings.CutPrefix(addr, Scheme+"://")
	if !isURL && strings.Contains(addr, "://") {
		return "", fmt.Errorf("address %q: write host:port; TLS is used whenever the token names the cluster, as that in admin.token does", addr)
	}
	rest = strings.TrimSuffix(rest, "/")
	host, port, err := net.SplitHostPort(rest)
	if err != nil {
		host, port = strings.Trim(rest, "[]"), defaultPort
	}
	joined := net.JoinHostPort(host, port)
	// What a URL cannot have, no host name has.
	parsed, err := url.Parse(URL(joined, "/"))
	if _, portErr := strconv.ParseUint(port, 10, 16); host == "" || err != nil || portErr != nil || parsed.Host != joined || parsed.Path != "/" || strings.ContainsAny(host, "[]%") {
		return "", fmt.Errorf("address %q is not of the form host:port", addr)
	}
	return joined, nil
}

// IsHost reports whether an IP address is one of a host, which is a host name or an IP address.
func IsHost(ctx context.Context, ip netip.Addr, host string) bool {
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	return err == nil && slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == ip.Unmap().WithZone("") })
}
