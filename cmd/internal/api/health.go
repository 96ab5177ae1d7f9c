package api

import (
	"context"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// RamdHealth says whether the ramd that receives the request can do its work.
type RamdHealth struct {
	// Healthy is set if it is a member of the cluster, and knows a Raft leader.
	Healthy bool   `json:"healthy"`
	Node    string `json:"node"`
	Cluster string `json:"cluster"`
	// Phase is "forming", "joining", "member" or "removed".
	Phase string `json:"phase"`
	// Leader is the node whose ramd decides; empty if none does.
	Leader string `json:"leader"`
	// Reason says why it is not healthy.
	Reason string `json:"reason,omitempty"`
}

// NodeHealth says how PostgreSQL is on the node that receives the request.
type NodeHealth struct {
	// Healthy is set if PostgreSQL runs, its disk is not full and it has no critical condition, or the node is a witness.
	Healthy bool `json:"healthy"`
	Health
}

// nodeHealth answers with the same facts as the health checks of load balancers.
func nodeHealth(b Backend, ctx context.Context) (NodeHealth, error) {
	h := b.Health(ctx)
	return NodeHealth{Healthy: h.IsHealthy(), Health: h}, nil
}

// ClusterHealth is a verdict on the cluster, as ramctrl health gives it.
type ClusterHealth struct {
	Healthy bool `json:"healthy"`
	// Reasons says why the cluster is not healthy.
	Reasons []string `json:"reasons"`
	// Problems are the same reasons, each with its code.
	Problems state.Reasons `json:"problems"`
	// Warnings are what operators should know although the cluster is healthy.
	Warnings []string `json:"warnings,omitempty"`
}

func clusterHealth(b Backend, ctx context.Context) (ClusterHealth, error) {
	s, err := b.Status(ctx)
	problems := s.ProblemReasons()
	return ClusterHealth{
		Healthy: len(problems) == 0, Reasons: problems.Messages(), Problems: problems, Warnings: s.Warnings,
	}, err
}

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
	// Reason is why the node is not healthy although PostgreSQL runs: its disk is full, or the type of a critical
	// condition.
	Reason string `json:"reason,omitempty"`
}

// IsReady reports whether the node takes connections. A witness runs no PostgreSQL.
func (h Health) IsReady() bool { return h.Running || h.Role == state.RoleWitness }

// IsHealthy reports whether the node does its job. The checks of single roles do not ask for that: no other node
// would take the writes of a primary whose disk is full, and a load balancer would end the sessions that can still
// read, and delete what fills the disk.
func (h Health) IsHealthy() bool { return h.IsReady() && h.Reason == "" }
