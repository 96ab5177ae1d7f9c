package daemon

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/cmd/internal/server/patroni"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// healthChecks responds to the health checks of a node with a membership. It implements api.HealthService. Its methods
// neither read a disk nor query PostgreSQL. Only on a primary without a known lease, they query the guard.
type healthChecks struct {
	cluster    string
	node       spec.Node
	record     func() *state.Record
	raft       *raftstore.Store
	lastLeader *lastLeader
	agent      *agent.Agent
	host       *localpg.Manager // nil on a witness
	// waitsFor returns the reason why this node is not yet a member.
	waitsFor func() string
	// wasRemoved reports whether this node was removed from its cluster, and has not joined it again.
	wasRemoved func() bool
}

// phase returns "joining", "member" or "removed".
func (c healthChecks) phase() string {
	switch {
	case c.raft.IsMember():
		return "member"
	case c.wasRemoved():
		return "removed"
	}
	return "joining"
}

// RamdHealth implements api.HealthService.
func (c healthChecks) RamdHealth(context.Context) (api.RamdHealth, error) {
	h := api.RamdHealth{Node: c.node.Name, Cluster: c.cluster, Phase: c.phase()}
	h.Leader, _, _ = c.raft.Leader()
	switch {
	case h.Phase != "member":
		h.Reason = cmp.Or(c.waitsFor(), "this ramd is not a member of the cluster")
	case h.Leader == "":
		h.Reason = "there is no Raft leader: a majority of the voters must be up"
	}
	h.Healthy = h.Reason == ""
	return h, nil
}

// Health implements api.HealthService.
func (c healthChecks) Health(context.Context) api.Health { return c.localState().Health }

// localState returns this node's state for health checks. The tag noloadbalance makes the checks for standbys fail, so
// that load balancers send it no reads.
func (c healthChecks) localState() httpapi.LocalState {
	rec := c.record()
	promoted := c.agent.JustPromoted() // read first, or the report could predate an unnoticed promotion
	r := c.agent.CurrentReport().Displayed()
	// A report shows a promotion only after the next observation, for which load balancers should not wait.
	r.Server.Recovery = r.Server.Recovery && !promoted
	h := unknownHealth(c.node.Name)
	h.Facts = patroni.Facts{Node: h.Node, Report: r, Record: rec, LeaderSeen: c.lastLeader.lastSeen(time.Now())}
	if rec.Spec != nil {
		n, _ := rec.Spec.Node(h.Node)
		h.Tags = n.Tags
	}
	// The standby is delayed, on an old major version, unfit for the databases, or has WAL that may not be the
	// cluster's.
	if !health.MayServeReads(rec, h.Node, r) {
		h.Tags = map[string]string{"noloadbalance": "true"}
	}
	if !c.node.HasData() {
		h.Role = state.RoleWitness
		return h
	}
	h.State, h.Running = string(r.Server.State), r.Server.State == pg.ServerRunning
	h.Reason = serverFailure(rec, r)
	switch {
	case h.Running && r.Server.Recovery:
		h.Role = state.RoleStandby
		// Commits wait for K of the members of the sync set.
		h.Sync = rec.Sync.Current.K > 0 && slices.Contains(rec.Sync.Current.Members, h.Node)
		lag, known := c.host.PrimaryWAL.ReplayLag(r.Server.ReplayLSN)
		h.Lag, h.LagUnknown = lag, !known
	case h.Running:
		h.Role = state.RolePrimary
	}
	if r.Admission == state.AdmissionClosed {
		// A new primary admits only ram's own roles for as long as a logical consumer could miss its commits.
		h.Running, h.Reason = false, "closed"
	}
	if r.LoginFailure != nil { // no new client can use it
		h.Running, h.Reason = false, "logins_rejected"
	}
	if h.Role == state.RolePrimary && c.host.InDoubt() { // another node may have been promoted
		h.Running, h.Reason = false, "lease_expired"
	}
	return h
}

// serverFailure returns the most important failure of a node's server, or "".
func serverFailure(rec *state.Record, r state.Report) string {
	if disk, full := r.FullDisk(); full {
		return disk.Name() + " is full"
	}
	for _, condition := range health.OfServer(rec.Spec, r) {
		if condition.Severity == state.Failure {
			// Health checks need no token, so they omit the message, which names database objects.
			return string(condition.Code)
		}
	}
	return ""
}

func unknownHealth(node string) httpapi.LocalState {
	return httpapi.LocalState{
		Health: api.Health{Node: node, Role: state.RoleUnknown, State: string(pg.ServerStopped)},
		Facts:  patroni.Facts{Node: node},
	}
}

// hasObservedPostgres reports whether this ramd has observed its PostgreSQL server and, for a standby, its lag. Responding to
// health checks earlier would make load balancers take a healthy server out of service.
func (c healthChecks) hasObservedPostgres() bool {
	if c.host == nil {
		return true // a witness has no server
	}
	server := c.agent.CurrentReport().Server
	if server.State == "" {
		return false // the server has not been observed yet
	}
	isRunningStandby := server.State == pg.ServerRunning && server.Recovery
	if !isRunningStandby {
		return true
	}
	_, known := c.host.PrimaryWAL.ReplayLag(server.ReplayLSN)
	return known
}
