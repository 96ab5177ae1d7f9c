package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
)

// ErrStarting is the answer of a ramd that cannot take part yet.
var ErrStarting = api.Errorf(http.StatusServiceUnavailable, "this ramd is starting, or the cluster has no leader; try again in a few seconds")

// CheckReceiver returns an error if a call was meant for another incarnation of this node. A machine that was replaced may
// still run, be reached at its old address and prove by its certificate that it has the node's name, but it no longer speaks for
// the node. An empty meant matches any incarnation.
func CheckReceiver(meant, own string) error {
	if meant == "" || meant == own {
		return nil
	}
	return api.Errorf(http.StatusPreconditionFailed, "the call is for incarnation %s of this node, and this is incarnation %s", meant, own)
}

// Answer answers a call, whose body is JSON.
type Answer func(ctx context.Context, body []byte) (any, error)

// Decoded returns the Answer that decodes the body for f.
func Decoded[In, Out any](f func(context.Context, In) (Out, error)) Answer {
	return func(ctx context.Context, body []byte) (any, error) {
		var in In
		if err := json.Unmarshal(body, &in); err != nil {
			return nil, api.Errorf(http.StatusBadRequest, "request body: %s", err)
		}
		return f(ctx, in)
	}
}

// Access says who may make a call.
type Access int

const (
	Members Access = iota // the ramds of the same cluster
	Anybody               // ramds that belong to no cluster too; only by HTTP
)

// Server answers the calls of other ramds in the name of one membership. Add all handlers
// before the first call.
type Server struct {
	leader api.Forwarder
	http   *http.ServeMux
	calls  map[string]memberCall // by path
}

// memberCall is a call that may also come over a persistent connection.
type memberCall struct {
	answer   Answer
	atLeader bool
}

// NewServer returns a server without handlers. leader forwards the calls that only the leader answers.
func NewServer(leader api.Forwarder) *Server {
	return &Server{leader: leader, http: http.NewServeMux(), calls: map[string]memberCall{}}
}

// Handle has a call answered by the ramd that receives it.
func (s *Server) Handle(path string, who Access, answer Answer) {
	if who == Members {
		s.calls[path] = memberCall{answer: answer}
	}
	s.http.Handle("POST "+path, s.admit(who, byHTTP(answer)))
}

// HandleAtLeader has a call answered by the Raft leader, to which other ramds forward it.
func (s *Server) HandleAtLeader(path string, who Access, answer Answer) {
	if who == Members {
		s.calls[path] = memberCall{answer: answer, atLeader: true}
	}
	s.http.Handle("POST "+path, s.admit(who, api.ForwardToLeader(s.leader, byHTTP(answer))))
}

// HandleNodeInfo answers anybody who asks which node this is.
func (s *Server) HandleNodeInfo(info func() NodeInfo) {
	s.http.HandleFunc("GET "+PathNodeInfo, func(w http.ResponseWriter, _ *http.Request) { api.WriteData(w, info()) })
}

// maxRequest is how many bytes a call may have, and maxOpenRequest how many it may have from a client that is not a member.
const (
	maxRequest     = 16 << 20
	maxOpenRequest = 64 << 10
)

// admit passes on the calls that somebody may make. It comes before anything is read or forwarded.
func (s *Server) admit(who Access, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		limit := int64(maxOpenRequest)
		if who == Members {
			if err := authorise(r); err != nil {
				refuse(w, err)
				return
			}
			limit = maxRequest
		}
		// Given w, the reader would modify it at the limit, but a forwarded body is read by another goroutine.
		r.Body = http.MaxBytesReader(nil, r.Body, limit)
		next.ServeHTTP(w, r.WithContext(withCaller(r)))
	})
}

// refuse answers a call without a valid proof. The connection is closed, because its proof counts for every call on it.
func refuse(w http.ResponseWriter, err error) {
	w.Header().Set("Connection", "close")
	api.WriteError(w, err)
}

func byHTTP(answer Answer) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			api.WriteError(w, api.Errorf(http.StatusBadRequest, "request body: %s", err))
			return
		}
		out, err := answer(r.Context(), body)
		if err != nil {
			api.WriteError(w, err)
			return
		}
		api.WriteData(w, out)
	})
}

// authorise returns an error unless the request comes from a member that TLS has authenticated.
func authorise(r *http.Request) error {
	if _, ok := transport.CallerOf(r.Context()); ok {
		return nil
	}
	return api.Errorf(http.StatusUnauthorized, "this path is for ramds of the same cluster")
}

// Handler answers each call with the server that current returns at that time. While current
// returns nil, the answer is ErrStarting.
func Handler(current func() *Server) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s := current()
		switch {
		case s == nil:
			api.WriteError(w, ErrStarting)
		case r.Method == http.MethodGet && r.URL.Path == pathConnect:
			if err := authorise(r); err != nil {
				refuse(w, err)
				return
			}
			serveConn(w, r.WithContext(withCaller(r)), current)
		default:
			s.http.ServeHTTP(w, r)
		}
	})
}

// serveConn turns a request into a persistent connection and answers the calls on it until it
// ends. Each call is authorised again, since the membership may have changed since the last.
func serveConn(w http.ResponseWriter, r *http.Request, current func() *Server) {
	stream, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		api.WriteError(w, err)
		return
	}
	defer stream.Close()
	defer context.AfterFunc(r.Context(), func() { stream.Close() })()
	// Remove the deadline that the HTTP server gives a request. TCP's keepalive notices when the
	// other host is lost.
	if stream.SetDeadline(time.Time{}) != nil {
		return
	}
	if _, err := fmt.Fprintf(stream, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", protocol); err != nil {
		return
	}
	limited := &io.LimitedReader{R: buffered}
	in := json.NewDecoder(limited)
	for {
		limited.N = maxRequest
		var path string
		var body json.RawMessage
		if in.Decode(&path) != nil || in.Decode(&body) != nil {
			return
		}
		data, err := answerCall(r, current(), path, body)
		if writeValues(stream, resultOf(err), data) != nil {
			return
		}
	}
}

// answerCall answers one call of the persistent connection that began with r.
func answerCall(r *http.Request, s *Server, path string, body []byte) (any, error) {
	if s == nil {
		return nil, ErrStarting
	}
	if err := authorise(r); err != nil {
		return nil, err
	}
	call, ok := s.calls[path]
	if !ok || call.atLeader && !s.leader.Leads() {
		return nil, api.Errorf(http.StatusMisdirectedRequest, "this ramd does not serve %s over a persistent connection: use HTTP", path)
	}
	return call.answer(r.Context(), body)
}
