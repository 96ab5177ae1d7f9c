package httpapi

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/patroni"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// LocalState is one consistent snapshot of the local node, from which health checks and Patroni's paths are served.
type LocalState struct {
	api.Health
	Facts patroni.Facts
}

func (h LocalState) isPrimary() bool { return h.Running && h.Role == state.RolePrimary }

// isStandby reports whether load balancers may route reads to the node. As in Patroni, the noloadbalance tag excludes
// it.
func (h LocalState) isStandby() bool {
	return h.Running && h.Role == state.RoleStandby && h.Tags["noloadbalance"] != "true"
}

func (h LocalState) isPrimaryOrStandby() bool { return h.isPrimary() || h.isStandby() }

// healthCheck is a group of paths with the same meaning.
type healthCheck struct {
	// paths are patterns of http.ServeMux, separated by spaces.
	paths string
	// passes reports whether the status is 200. Otherwise it is 503.
	passes func(LocalState) bool
	// conditions is set if the check accepts the parameters lag, replication_state and tag_NAME.
	conditions bool
	// when describes, for the reference, when the check passes.
	when string
}

// primaryPaths are the paths by which load balancers find the primary.
const primaryPaths = "/{$} /primary /leader /read-write /master"

// healthChecks has the same paths as Patroni's health checks, so that load balancers can keep their configuration.
var healthChecks = []healthCheck{
	{primaryPaths, LocalState.isPrimary, false, "The node is the primary."},
	{"/replica /standby", LocalState.isStandby, true, "The node is a standby."},
	{"/read-only", LocalState.isPrimaryOrStandby, true, "The node is the primary or a standby."},
	{"/synchronous /sync /quorum", func(h LocalState) bool { return h.isStandby() && h.Sync }, true, "The node is a synchronous standby."},
	{"/asynchronous /async", func(h LocalState) bool { return h.isStandby() && !h.Sync }, true, "The node is an asynchronous standby."},
	{
		"/read-only-sync /read-only-synchronous /read-only-quorum",
		func(h LocalState) bool { return h.isPrimary() || h.isStandby() && h.Sync }, true,
		"The node is the primary or a synchronous standby.",
	},
	{"/standby-leader /standby_leader", func(LocalState) bool { return false }, false, "Never: ram has no standby clusters."},
	{"/readiness", LocalState.IsReady, true, "PostgreSQL runs, or the node is a witness."},
	{
		"/health", LocalState.IsHealthy, false,
		"PostgreSQL runs, its disk is not full and it has no critical condition, or the node is a witness.",
	},
	{"/liveness", func(LocalState) bool { return true }, false, "Always, while ramd is running."},
}

// addHealthChecks adds the health checks, which need no token. HAProxy sends OPTIONS by default.
func (s *Server) addHealthChecks(mux *http.ServeMux) {
	for _, check := range healthChecks {
		for path := range strings.FieldsSeq(check.paths) {
			for _, method := range []string{http.MethodGet, http.MethodOptions} {
				mux.HandleFunc(method+" "+path, s.orPage(func(w http.ResponseWriter, r *http.Request) { s.serveHealth(w, r, check) }))
			}
		}
	}
}

func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request, check healthCheck) {
	if check.paths == primaryPaths && s.OnPrimaryCheck != nil {
		s.OnPrimaryCheck(r)
	}
	h := s.Local()
	passes := check.passes(h)
	if check.conditions {
		matches, err := h.matches(r.URL.Query())
		if err != nil {
			api.WriteError(w, err)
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

// document returns the response body of a health check.
func (h LocalState) document() patroni.Node {
	node := h.Facts.DescribeNode()
	node.Reason = h.Reason
	return node
}

// matches reports whether the node meets the conditions in the query. lag=16MB limits the lag of a standby, tag_rack=r1
// requires a tag, and replication_state=streaming requires a source of WAL.
func (h LocalState) matches(query url.Values) (bool, error) {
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
		return false, api.Errorf(http.StatusBadRequest, "lag: %s", err)
	}
	return matches && h.Lag <= allowed && !h.LagUnknown, nil
}
