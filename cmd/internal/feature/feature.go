// Package feature defines how the daemon reaches the optional features, such as extraction and prewarming.
//
// Each subpackage has the work that one feature does on a host, and exports a function Open that returns its [Hooks].
// Only cmd/internal/ramd/daemon/features.go, which lists them, may import such a package.
package feature

import (
	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/jobs"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/reconcile/state"
)

// Node is the part of a member's ramd that features may use. It lasts for one membership.
type Node struct {
	// Host manages the local PostgreSQL server. It is nil on a witness.
	Host *localpg.Manager
	// Calls is the argument of peer.Register, which only Open may call.
	Calls peer.Router
	// ReportNow makes the agent send a report. It does not block.
	ReportNow func()
}

// Hooks are the parts of a feature on one node. Any of them may be nil. Every member opens every feature, because a
// witness too can lead the cluster and serve its API.
type Hooks struct {
	// Workers run for the whole membership, and add to each report.
	Workers []local.Worker
	// Jobs run the jobs of the feature that the leader assigns to this node.
	Jobs map[state.JobKind]jobs.Func
	// Serve sets the feature's service in the backend of the API.
	Serve func(core operator.Core, backend *api.Backend)
}
