package objstore

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"time"
)

const (
	// dialTimeout limits one attempt to connect.
	dialTimeout = 5 * time.Second
	// responseTimeout limits the wait for a response after a request was sent.
	responseTimeout = time.Minute
	// connections is the number of idle connections kept per host. It covers the maximum number of concurrent WAL
	// uploads, and of downloads for a restore.
	connections = 256
	// bufferSize saves system calls for objects of many megabytes.
	bufferSize = 64 << 10
)

// NewTransport returns a transport for large transfers that times out on unresponsive hosts. It uses HTTP/1.1, so that
// each transfer has its own connection.
func NewTransport() *http.Transport {
	return &http.Transport{
		Proxy:                 Proxy,
		DialContext:           (&net.Dialer{Timeout: dialTimeout, KeepAlive: 15 * time.Second}).DialContext,
		TLSHandshakeTimeout:   2 * dialTimeout,
		ResponseHeaderTimeout: responseTimeout,
		IdleConnTimeout:       90 * time.Second,
		MaxIdleConnsPerHost:   connections,
		ReadBufferSize:        bufferSize,
		WriteBufferSize:       bufferSize,
		DisableCompression:    true,
	}
}

// awsMetadata contains the IPv6 addresses of Amazon's credential services.
var awsMetadata = netip.MustParsePrefix("fd00:ec2::/32")

// Proxy is like http.ProxyFromEnvironment, but bypasses the proxy for instance metadata services.
func Proxy(r *http.Request) (*url.URL, error) {
	if ip, err := netip.ParseAddr(r.URL.Hostname()); err == nil && (ip.IsLinkLocalUnicast() || awsMetadata.Contains(ip)) {
		return nil, nil
	}
	return http.ProxyFromEnvironment(r)
}

// NewHTTPClient returns a client that follows no redirects, because signatures and tokens are meant for one host.
func NewHTTPClient(transport http.RoundTripper) *http.Client {
	return &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}
