package api

import (
	"context"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// RamdHealth is the health of the ramd that receives the request.
type RamdHealth struct {
	// Healthy is set if ramd is a member of the cluster and has a Raft leader.
	Healthy bool   `json:"healthy"`
	Node    string `json:"node"`
	Cluster string `json:"cluster"`
	// Phase is "forming", "joining", "member" or "removed".
	Phase string `json:"phase"`
	// Leader is the Raft leader; empty if there is none.
	Leader string `json:"leader"`
	// Reason explains why ramd is unhealthy.
	Reason string `json:"reason,omitempty"`
}

// NodeHealth is the health of PostgreSQL on the node that receives the request.
type NodeHealth struct {
	// Healthy is set if PostgreSQL runs, its disk is not full and it has no critical condition, or the node is a
	// witness.
	Healthy bool `json:"healthy"`
	Health
}

// nodeHealth returns the same data as the health checks for load balancers.
func nodeHealth(s HealthService, ctx context.Context) (NodeHealth, error) {
	h := s.Health(ctx)
	return NodeHealth{Healthy: h.IsHealthy(), Health: h}, nil
}

// ClusterHealth is the health of the cluster, as reported by ramctrl health.
type ClusterHealth struct {
	Healthy bool `json:"healthy"`
	// Reasons explains why the cluster is unhealthy.
	Reasons []string `json:"reasons"`
	// Problems are the same reasons, each with its code.
	Problems state.Reasons `json:"problems"`
	// Warnings need attention but do not make the cluster unhealthy.
	Warnings []string `json:"warnings,omitempty"`
}

func clusterHealth(s StatusService, ctx context.Context) (ClusterHealth, error) {
	current, err := s.Status(ctx)
	problems := current.Conditions.Reasons()
	return ClusterHealth{
		Healthy: len(problems) == 0, Reasons: problems.Messages(), Problems: problems, Warnings: current.Warnings,
	}, err
}

// Health is the state of one node for load balancers.
type Health struct {
	Node    string     `json:"node"`
	Role    state.Role `json:"role"`
	Running bool       `json:"running"`
	State   string     `json:"state"`
	// Sync is true for a synchronous standby, including each candidate of a quorum.
	Sync bool `json:"sync"`
	// Lag is how much of the primary's WAL a standby has yet to replay.
	Lag pg.Bytes `json:"lag"`
	// LagUnknown is set while the primary's WAL position is unknown to this node. Lag is then stale, and a check with
	// the lag condition fails.
	LagUnknown bool `json:"lag_unknown,omitempty"`
	// Tags are the node's tags in the spec.
	Tags map[string]string `json:"tags,omitempty"`
	// Reason explains why the node is unhealthy although PostgreSQL is running. It reports a full disk, names a
	// critical condition, or is "logins_rejected", "closed" or "lease_expired". In the last three cases, Running is
	// false.
	Reason string `json:"reason,omitempty"`
}

// IsReady reports whether the node accepts connections. A witness, which runs no PostgreSQL, is always ready.
func (h Health) IsReady() bool { return h.Running || h.Role == state.RoleWitness }

// IsHealthy reports whether the node is ready and has no critical problem. The load balancer checks for a role, such as
// /primary, do not require a healthy node. If the primary's disk is full, no other node would accept writes, and a
// failed check would close sessions that can still read or free disk space.
func (h Health) IsHealthy() bool { return h.IsReady() && h.Reason == "" }
