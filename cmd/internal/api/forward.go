package api

import "net/http"

// Forwarder sends requests to the leader.
type Forwarder interface {
	// Leads reports whether this node is the leader. It may block until a new leader has received the nodes' reports.
	Leads() bool
	// StillLeads reports, without blocking, whether this node is the leader and has the nodes' reports.
	StillLeads() bool
	// Forward sends the request to the leader and copies the response to w. It returns false without writing if there
	// is no leader or if this node has become the leader.
	Forward(w http.ResponseWriter, r *http.Request) bool
}

// ClientHeader contains the client's address in a request that one ramd forwards to another.
const ClientHeader = "X-Ram-Client"

// ErrLeaderChanged rejects a request that had no effect because the leader changed. Clients retry it.
var ErrLeaderChanged = Errorf(http.StatusMisdirectedRequest, "the Raft leader changed and the request had no effect: retry it")

// ForwardToLeader returns a handler that forwards requests to the leader, or passes them to next if this node is or
// becomes the leader. If there is no leader, the handler responds with status 503. If another node forwarded the
// request and this node is no longer the leader, the status is 421, which clients retry.
func ForwardToLeader(f Forwarder, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case f.Leads():
			next.ServeHTTP(w, r)
		case f.Forward(w, r):
		case f.Leads():
			next.ServeHTTP(w, r)
		case r.Header.Get(ClientHeader) != "":
			WriteError(w, ErrLeaderChanged)
		default:
			WriteError(w, Errorf(http.StatusServiceUnavailable,
				"the cluster has no leader: a majority of the voters must be up; retry in a few seconds"))
		}
	})
}
