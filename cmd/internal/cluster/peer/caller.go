package peer

import (
	"cmp"
	"context"
	"net/http"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
)

// Headers of a request that one ramd forwards to another, beside api.ClientHeader.
const (
	// ForwardedHeader has the name of the node that has forwarded the request. It is not forwarded again.
	ForwardedHeader = "X-Ram-Forwarded"
	// memberHeader has the name of the node that has proved to that node that the request is its own.
	memberHeader = "X-Ram-Member"
)

// Caller is who has made a call.
type Caller struct {
	// Node is the member that has proved to have made the call. It is empty for others.
	Node string
	// Addr is the host:port that the call came from.
	Addr string
}

// SetForwarded adds to a request that node forwards who has made it.
func SetForwarded(out *http.Request, node string, in *http.Request) {
	caller := callerOf(in)
	out.Header.Set(ForwardedHeader, node)
	out.Header.Set(api.ClientHeader, in.RemoteAddr)
	out.Header.Del(memberHeader)
	if caller.Node != "" {
		out.Header.Set(memberHeader, caller.Node)
	}
}

// RemoveClaims removes the forwarding headers from a request, unless it comes from a member.
func RemoveClaims(r *http.Request) {
	if _, isMember := transport.CallerOf(r.Context()); isMember {
		return
	}
	r.Header.Del(memberHeader)
	r.Header.Del(ForwardedHeader)
	r.Header.Del(api.ClientHeader)
}

func callerOf(r *http.Request) Caller {
	m, _ := transport.CallerOf(r.Context())
	if r.Header.Get(ForwardedHeader) == "" {
		return Caller{Node: m.Node, Addr: r.RemoteAddr}
	}
	return Caller{Node: r.Header.Get(memberHeader), Addr: cmp.Or(r.Header.Get(api.ClientHeader), r.RemoteAddr)}
}

type callerKey struct{}

func withCaller(r *http.Request) context.Context {
	return context.WithValue(r.Context(), callerKey{}, callerOf(r))
}

// CallerOf returns who has made the call that an Answer gets with this context.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}
