// Package peer carries the calls that the ramds of a cluster make to each other: paths and
// messages, the calling and the answering side, and the identity with which a ramd proves
// that it belongs to the cluster.
//
// Members call each other several times a second, over persistent connections (conn.go). Both sides
// prove who they are by TLS before anything else is sent. A ramd that is not a member yet uses plain HTTP.
package peer

import (
	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/filechange"
)

// Prefix is what the paths between ramds begin with.
const Prefix = "/internal/"

// Paths between ramds. Only members may make these calls, except the first three, with which a ramd
// becomes a member. Anybody may ask for a NodeInfo. A bootstrap or join request is believed
// only if the ramd at the sender's address in the spec confirms it: its NodeInfo must show the
// fingerprint of a secret that only the sender knows.
const (
	PathNodeInfo  = "/internal/v1/node-info"
	PathBootstrap = "/internal/v1/bootstrap"
	PathJoin      = "/internal/v1/join"

	PathReport       = "/internal/v1/report" // state.Report, answered with agent.Instructions
	PathAssign       = "/internal/v1/assign" // agent.Instructions
	PathSpecFile     = "/internal/v1/spec-file"
	PathLease        = "/internal/v1/lease" // failover.LeaseRequest, answered with failover.LeaseReply
	PathProbe        = "/internal/v1/probe"
	PathRefuseLeases = "/internal/v1/refuse-leases"
	PathTryStart     = "/internal/v1/try-start"     // state.Assignment, answered with the reason why PostgreSQL would not start
	PathCheckHost    = "/internal/v1/check-host"    // spec.Cluster, answered with state.HostCheck
	PathPrimaryOnly  = "/internal/v1/primary-only"  // answered with pg.PrimaryOnly
	PathCheckRestore = "/internal/v1/check-restore" // state.Assignment, answered with the reason why the node cannot restore its backup
	PathHoldClients  = "/internal/v1/hold-clients"  // whether to hold the clients of the node's pooler, or to let them go on
	PathCheckpoint   = "/internal/v1/checkpoint"    // answered when the node's server has done a checkpoint
	PathTransactions = "/internal/v1/transactions"  // process IDs of sessions, answered with when their transactions began
	PathRemoveKept   = "/internal/v1/remove-kept"   // a list of paths, answered with whether that is done
	PathAudit        = "/internal/v1/audit"         // api.AuditRequest, answered with the entries of this node's audit log
	PathLogLevel     = "/internal/v1/log-level"     // api.LogLevelRequest

	pathConnect = "/internal/v1/connect"
)

// IsForAnybody reports whether ramds that are no members may make a call.
func IsForAnybody(path string) bool {
	return path == PathNodeInfo || path == PathBootstrap || path == PathJoin
}

// NodeInfo is what a ramd tells anybody about itself.
type NodeInfo struct {
	Cluster     string `json:"cluster"`
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
	// HasState is set once the node belongs to a Raft group, Formed once it has the
	// cluster's record.
	HasState bool `json:"has_state"`
	Formed   bool `json:"formed"`
	// RecordFormat is the newest format of the cluster's record that this ramd supports.
	RecordFormat int `json:"record_format,omitempty"`
	// Authority is the ID of the cluster's authority; empty before this ramd belongs to a cluster.
	Authority string `json:"authority,omitempty"`
	// HasKey reports whether its host has a cluster key.
	HasKey bool `json:"has_key,omitempty"`
	// Voters are the initial voters in the spec that this ramd was started with.
	Voters []string `json:"voters"`
	// BootstrapFingerprint is the fingerprint of the peer token with which this node
	// bootstraps the cluster; JoinFingerprint is that of JoinRequest.Nonce.
	BootstrapFingerprint string `json:"bootstrap_fingerprint,omitempty"`
	JoinFingerprint      string `json:"join_fingerprint,omitempty"`
	// JoinKey is the public part of the JoinKey of a ramd that asks to join.
	JoinKey []byte `json:"join_key,omitempty"`
	// Replaced has the state.ReplacedMark of earlier peer tokens of the cluster.
	Replaced []string `json:"replaced,omitempty"`
	// WaitsFor says why the node is not a member yet; empty once it is one.
	WaitsFor string `json:"waits_for,omitempty"`
}

// BootstrapRequest gives the cluster's identity to another initial voter, before the Raft
// group is made.
type BootstrapRequest struct {
	Cluster string   `json:"cluster"`
	Founder string   `json:"founder"` // the node that bootstraps the cluster
	Voters  []string `json:"voters"`
	Sealed  []byte   `json:"sealed"` // as in JoinAnswer
}

// SpecFileChange tells the leader that a watched spec file was edited. The answer says what
// the change waits for; it is empty when the change was applied.
type SpecFileChange struct {
	Node string `json:"node"`
	// Baseline is what the file held when it was last the version in force.
	Baseline filechange.Baseline `json:"baseline"`
	Apply    api.ApplyRequest    `json:"apply"`
}

// ProbeRequest asks a node whether a PostgreSQL server answers. The answer is a bool.
type ProbeRequest struct {
	Address  string `json:"address"`
	WithinMS int64  `json:"within_ms"`
}

// RefuseLeases tells a voter to grant no lease for a term below Term any more.
type RefuseLeases struct {
	Term uint64 `json:"term"`
	// Receiver is the incarnation of the voter; see CheckReceiver.
	Receiver string `json:"receiver,omitempty"`
}
