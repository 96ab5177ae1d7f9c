package api

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/ramhq/ram/cmd/internal/server/patroni"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// Health is the state of one node for load balancers.
type Health struct {
	Node    string     `json:"node"`
	Role    state.Role `json:"role"`
	Running bool       `json:"running"`
	State   string     `json:"state"`
	// Sync is true for a synchronous standby, also if it is one of several in a quorum.
	Sync bool `json:"sync"`
	// Lag is how much of the primary's WAL a standby has yet to replay.
	Lag pg.Bytes `json:"lag"`
	// LagUnknown is set while this node does not know where the primary's WAL ends. Lag is then out
	// of date, and a check with the condition lag fails.
	LagUnknown bool `json:"lag_unknown,omitempty"`
	// Tags are those of the node in the spec.
	Tags map[string]string `json:"tags,omitempty"`
	// Reason is why the node is not healthy although PostgreSQL runs: its disk is full.
	Reason string `json:"reason,omitempty"`
	// Facts are for the answers that Patroni's users know.
	Facts patroni.Facts `json:"-"`
}

func (h Health) isPrimary() bool { return h.Running && h.Role == state.RolePrimary }

// isStandby reports whether load balancers may lead readers to the node. As with Patroni, the tag noloadbalance keeps them away.
func (h Health) isStandby() bool {
	return h.Running && h.Role == state.RoleStandby && h.Tags["noloadbalance"] != "true"
}

func (h Health) isPrimaryOrStandby() bool { return h.isPrimary() || h.isStandby() }

// isReady reports whether the node takes connections. A witness runs no PostgreSQL.
func (h Health) isReady() bool { return h.Running || h.Role == state.RoleWitness }

// isHealthy reports whether the node does its job. The checks of single roles do not ask for that: no other node
// would take the writes of a primary whose disk is full, and a load balancer would end the sessions that can still
// read, and delete what fills the disk.
func (h Health) isHealthy() bool { return h.isReady() && h.Reason == "" }

// healthCheck is a group of paths with the same meaning.
type healthCheck struct {
	// paths are patterns of http.ServeMux, separated by spaces.
	paths string
	// passes reports whether the status is 200. Otherwise it is 503.
	passes func(Health) bool
	// conditions is set if the parameters lag, replication_state and tag_NAME are conditions, too.
	conditions bool
	// when says in words when the check passes.
	when string
}

// primaryPaths are the paths by which load balancers find the primary.
const primaryPaths = "/{$} /primary /leader /read-write /master"

// healthChecks has the paths of Patroni's health checks, so that load balancers can keep their
// configuration.
var healthChecks = []healthCheck{
	{primaryPaths, Health.isPrimary, false, "The node is the primary."},
	{"/replica /standby", Health.isStandby, true, "The node is a standby."},
	{"/read-only", Health.isPrimaryOrStandby, true, "The node is the primary or a standby."},
	{"/synchronous /sync /quorum", func(h Health) bool { return h.isStandby() && h.Sync }, true, "The node is a synchronous standby."},
	{"/asynchronous /async", func(h Health) bool { return h.isStandby() && !h.Sync }, true, "The node is an asynchronous standby."},
	{"/read-only-sync /read-only-synchronous /read-only-quorum", func(h Health) bool { return h.isPrimary() || h.isStandby() && h.Sync }, true, "The node is the primary or a synchronous standby."},
	{"/standby-leader /standby_leader", func(Health) bool { return false }, false, "Never: ram has no standby clusters."},
	{"/readiness", Health.isReady, true, "PostgreSQL runs, or the node is a witness."},
	{"/health", Health.isHealthy, false, "PostgreSQL runs and its disk is not full, or the node is a witness."},
	{"/liveness", func(Health) bool { return true }, false, "Always: ramd answers."},
}

// addHealthChecks adds the health checks, which need no token. HAProxy sends OPTIONS unless it is
// configured otherwise.
func (s *Server) addHealthChecks(mux *http.ServeMux) {
	for _, check := range healthChecks {
		for path := range strings.FieldsSeq(check.paths) {
			for _, method := range []string{http.MethodGet, http.MethodOptions} {
				mux.HandleFunc(method+" "+path, s.orPage(func(w http.ResponseWriter, r *http.Request) { s.answerHealth(w, r, check) }))
			}
		}
	}
}

func (s *Server) answerHealth(w http.ResponseWriter, r *http.Request, check healthCheck) {
	if check.paths == primaryPaths && s.AskedForPrimary != nil {
		s.AskedForPrimary(r)
	}
	h := s.Backend.Health(r.Context())
	passes := check.passes(h)
	if check.conditions {
		matches, err := h.matches(r.URL.Query())
		if err != nil {
			WriteError(w, err)
			return
		}
		passes = passes && matches
	}
	status := http.StatusOK
	if !passes {
		status = http.StatusServiceUnavailable
	}
	writePlain(w, status, h.document())
}

// document is the answer to a health check.
func (h Health) document() patroni.Node {
	node := h.Facts.DescribeNode()
	node.Reason = h.Reason
	return node
}

// matches reports whether the node meets the conditions in the query: lag=16MB is the largest
// allowed lag of a standby, tag_rack=r1 a tag that the node must have in the spec, and
// replication_state=streaming how it must receive WAL.
func (h Health) matches(query url.Values) (bool, error) {
	matches := true
	for name := range query {
		if tag, ok := strings.CutPrefix(name, "tag_"); ok {
			matches = matches && h.Tags[tag] == query.Get(name)
		}
	}
	if want := query.Get("replication_state"); want != "" && !h.isPrimary() {
		matches = matches && h.document().ReplicationState == want
	}
	if !query.Has("lag") {
		return matches, nil
	}
	allowed, err := pg.ParseBytes(query.Get("lag"))
	if err != nil {
		return false, Errorf(http.StatusBadRequest, "lag: %s", err)
	}
	return matches && h.Lag <= allowed && !h.LagUnknown, nil
}
