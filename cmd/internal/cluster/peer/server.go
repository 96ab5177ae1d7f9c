package peer

import (
	"context"
	"encoding/json"
	"io"
	"net/http"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/reconcile/state"
)

// ErrStarting is returned by a ramd that is not ready to handle a call.
var ErrStarting = api.Errorf(http.StatusServiceUnavailable,
	"this ramd is starting, or the cluster has no leader; try again in a few seconds")

// CheckReceiver returns an error with HTTP status 412 if a call was intended for another incarnation of this node. A
// replaced machine may still be running at its old address, with a valid certificate for the node's name, but it no
// longer represents the node. If intended is empty, any incarnation matches.
func CheckReceiver(intended, own string) error {
	if intended == "" || intended == own {
		return nil
	}
	return api.Errorf(http.StatusPreconditionFailed,
		"the call is for incarnation %s of this node, and this is incarnation %s", intended, own)
}

// handlerFunc handles a call with a JSON body, and returns the response data.
type handlerFunc func(ctx context.Context, body []byte) (any, error)

// decoded returns a handlerFunc that decodes the body and calls f. An invalid body results in HTTP status 400. The
// response has the cluster's format, because the caller may be older than this ramd.
func decoded[In, Out any](s *Server, f func(context.Context, In) (Out, error)) handlerFunc {
	return func(ctx context.Context, body []byte) (any, error) {
		var in In
		if err := strictjson.Decode(body, &in); err != nil {
			return nil, api.Errorf(http.StatusBadRequest, "request body: %s", err)
		}
		out, err := f(ctx, in)
		if s.Format != nil {
			out, _ = state.InFormat(out, s.Format())
		}
		return out, err
	}
}

// Server handles the calls of other ramds for one membership. All handlers must be added before the first call.
type Server struct {
	// Format returns the cluster's committed format (state.Record.Format). If it is nil, responses have all fields.
	Format func() int

	leader api.Forwarder
	http   *http.ServeMux
	calls  map[string]memberCall // by path
}

// memberCall is a call that is also accepted over a persistent connection.
type memberCall struct {
	handler  handlerFunc
	atLeader bool
}

// NewServer returns a server without handlers. Calls that only the leader handles are forwarded through leader.
func NewServer(leader api.Forwarder) *Server {
	return &Server{leader: leader, http: http.NewServeMux(), calls: map[string]memberCall{}}
}

// Handle registers a call that is handled by the receiving ramd. Only members may make it, unless the path IsPublic.
func Handle[In, Out any](s *Server, path string, handler func(context.Context, In) (Out, error)) {
	s.add(path, memberCall{handler: decoded(s, handler)})
}

// HandleAtLeader is like Handle for a call that is handled by the Raft leader. Other ramds forward it.
func HandleAtLeader[In, Out any](s *Server, path string, handler func(context.Context, In) (Out, error)) {
	s.add(path, memberCall{handler: decoded(s, handler), atLeader: true})
}

func (s *Server) add(path string, call memberCall) {
	handler := byHTTP(call.handler)
	if call.atLeader {
		handler = api.ForwardToLeader(s.leader, handler)
	}
	s.http.Handle("POST "+path, admit(path, handler))
	if !IsPublic(path) {
		s.calls[path] = call
	}
}

// HandleNodeInfo registers the unauthenticated handler for PathNodeInfo.
func (s *Server) HandleNodeInfo(info func() NodeInfo) {
	s.http.HandleFunc("GET "+PathNodeInfo, func(w http.ResponseWriter, _ *http.Request) { api.WriteData(w, info()) })
}

// Limits in bytes for the body of a call: maxRequest for members, and maxOpenRequest for unauthenticated endpoints.
const (
	maxRequest     = 16 << 20
	maxOpenRequest = 64 << 10
)

// admit enforces the access rule and the size limit of a call, before its body is read or forwarded.
func admit(path string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		limit := int64(maxOpenRequest)
		if !IsPublic(path) {
			if err := authorize(r); err != nil {
				reject(w, err)
				return
			}
			limit = maxRequest
		}
		// Pass nil instead of w: MaxBytesReader modifies w when the limit is reached, and a forwarded body is read by
		// another goroutine.
		r.Body = http.MaxBytesReader(nil, r.Body, limit)
		next.ServeHTTP(w, r.WithContext(withCaller(r)))
	})
}

// reject responds to an unauthenticated call. It closes the connection, because authentication is per connection.
func reject(w http.ResponseWriter, err error) {
	w.Header().Set("Connection", "close")
	api.WriteError(w, err)
}

func byHTTP(handler handlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			api.WriteError(w, api.Errorf(http.StatusBadRequest, "request body: %s", err))
			return
		}
		out, err := handler(r.Context(), body)
		if err != nil {
			api.WriteError(w, err)
			return
		}
		api.WriteData(w, out)
	})
}

// authorize returns an error unless the request comes from a member that TLS has authenticated.
func authorize(r *http.Request) error {
	if _, ok := transport.CallerOf(r.Context()); ok {
		return nil
	}
	return api.Errorf(http.StatusUnauthorized, "this path is for ramds of the same cluster")
}

// Handler returns a handler that passes each call to the server that current returns at that time. While current
// returns nil, it responds with ErrStarting.
func Handler(current func() *Server) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s := current()
		switch {
		case s == nil:
			api.WriteError(w, ErrStarting)
		case r.Method == http.MethodGet && r.URL.Path == pathConnect:
			if err := authorize(r); err != nil {
				reject(w, err)
				return
			}
			serveConn(w, r.WithContext(withCaller(r)), current)
		default:
			s.http.ServeHTTP(w, r)
		}
	})
}

// serveConn upgrades a request to a persistent connection and serves calls until it is closed. Each call is authorized
// separately, because the membership may have changed.
func serveConn(w http.ResponseWriter, r *http.Request, current func() *Server) {
	serveUpgraded(w, r, protocol, func(_ context.Context, stream io.ReadWriteCloser) {
		limited := &io.LimitedReader{R: stream}
		in := json.NewDecoder(limited)
		for {
			limited.N = maxRequest
			var path string
			var body json.RawMessage
			if in.Decode(&path) != nil || in.Decode(&body) != nil {
				return
			}
			data, err := handleCall(r, current(), path, body)
			if writeValues(stream, resultOf(err), data) != nil {
				return
			}
		}
	})
}

// handleCall handles one call on the persistent connection that r opened.
func handleCall(r *http.Request, s *Server, path string, body []byte) (any, error) {
	if s == nil {
		return nil, ErrStarting
	}
	if err := authorize(r); err != nil {
		return nil, err
	}
	call, ok := s.calls[path]
	needsForwarding := call.atLeader && !s.leader.Leads()
	if !ok || needsForwarding {
		// Only HTTP requests can be forwarded to the leader. For this status, Client.CallMember repeats the call over
		// HTTP.
		return nil, api.Errorf(http.StatusMisdirectedRequest, "this ramd does not serve %s over a persistent connection: use HTTP", path)
	}
	return call.handler(r.Context(), body)
}
