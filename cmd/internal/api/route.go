package api

import (
	"context"
	"net/http"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state/access"
)

// The roles that a token can have.
const (
	Viewer   = access.Viewer
	Operator = access.Operator
	Admin    = access.Admin

	// Public marks requests that need no token, such as health checks.
	Public = access.Role("")
)

// ServedBy identifies the node that handles a request. A client can send the request to any node.
type ServedBy string

const (
	// Leader: other nodes forward the request. Without a leader it fails with status 503.
	Leader ServedBy = "leader"
	// PreferLeader is like Leader, except that the receiving node responds from its local state if there is no leader.
	// PostgreSQL keeps running in that case, and clients still have to find it.
	PreferLeader ServedBy = "leader if there is one"
	// ThisNode: the request is about the node that receives it.
	ThisNode ServedBy = "this node"
)

// Route is one endpoint of the API. routes.go declares each one once, as a value of type Get, Post or the like, from
// which both the server and the client take the method, the path and the types.
type Route struct {
	// Path follows Prefix. It is a pattern of http.ServeMux.
	Path     string
	Role     access.Role // minimum role
	ServedBy ServedBy
	// Idempotent is set if a POST is idempotent, so that a client can retry it when the outcome is unknown.
	Idempotent bool
	// Internal is set if only ram's own programs may use the route. It may change in any release, and the published
	// OpenAPI document omits it.
	Internal bool
	// Query lists the permitted query parameters.
	Query []string
	// Summary is a one-sentence description for the reference (README.md) and the audit log.
	Summary string
	// wait is how long the server may work or wait before it responds. A client adds it to its timeout.
	wait time.Duration

	// The functions in binding.go derive the remaining fields from the method of the service.

	// Method is GET if the request changes nothing and needs no body, and POST otherwise.
	Method string
	// Request is the type of the JSON body, or nil if there is none.
	Request reflect.Type
	// Response is the type of the data in the envelope.
	Response reflect.Type
	// Call decodes the request and calls the service. It returns an *Error with status 4xx for a malformed request.
	Call func(Backend, *http.Request) (any, error)
}

// request returns a call of the route. segments replace the wildcards of its path in order, and must be escaped.
func (r Route) request(segments ...string) call {
	parts := strings.Split(r.Path, "/")
	for i, part := range parts {
		if strings.HasPrefix(part, "{") {
			parts[i], segments = segments[0], segments[1:]
		}
	}
	return call{
		method: r.Method, path: strings.Join(parts, "/"), wait: r.wait,
		idempotent: r.Method == http.MethodGet || r.Idempotent,
	}
}

// Get is a route without arguments.
type Get[Out any] struct{ route Route }

// Call sends the request with c.
func (g Get[Out]) Call(ctx context.Context, c *Client) (out Out, err error) {
	err = c.do(ctx, g.route.request(), &out)
	return out, err
}

// GetNumbered is a route whose argument is the {number} in its path.
type GetNumbered[Out any] struct{ route Route }

// Call sends the request with c.
func (g GetNumbered[Out]) Call(ctx context.Context, c *Client, number uint64) (out Out, err error) {
	err = c.do(ctx, g.route.request(strconv.FormatUint(number, 10)), &out)
	return out, err
}

// getQuery is a route with other arguments in its URL. A method of Client encodes them.
type getQuery[Out any] struct{ route Route }

// call sends the request with c. segments are as for Route.request.
func (g getQuery[Out]) call(ctx context.Context, c *Client, query url.Values, segments ...string) (out Out, err error) {
	request := g.route.request(segments...)
	request.query = query.Encode()
	err = c.do(ctx, request, &out)
	return out, err
}

// Post is a route with a JSON body.
type Post[In, Out any] struct{ route Route }

// Call sends the request with c.
func (p Post[In, Out]) Call(ctx context.Context, c *Client, in In) (Out, error) {
	return p.call(ctx, c, in)
}

// call is like Call for a path with wildcards. segments are as for Route.request.
func (p Post[In, Out]) call(ctx context.Context, c *Client, in In, segments ...string) (out Out, err error) {
	request := p.route.request(segments...)
	request.in = in
	err = c.do(ctx, request, &out)
	return out, err
}

// Command is a route with a JSON body and no response data.
type Command[In any] struct{ route Route }

// Call sends the request with c.
func (p Command[In]) Call(ctx context.Context, c *Client, in In) error {
	_, err := Post[In, struct{}](p).Call(ctx, c, in)
	return err
}
