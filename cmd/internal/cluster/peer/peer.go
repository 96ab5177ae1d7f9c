// Package peer implements the calls between the ramds of a cluster: paths and messages, the client and the server, and
// the identity with which a ramd authenticates as a member.
//
// Members call each other several times a second over persistent, mutually authenticated TLS connections (conn.go). A
// ramd that is not yet a member uses plain HTTP.
//
// A persistent connection carries the calls of one ramd to another, one at a time. It begins as an HTTP request with an
// Upgrade header, so it needs no separate port or handshake, and continues inside TLS without HTTP. A call is two JSON
// values, the path and the body. A response is also two JSON values, the result and the data.
//
// A stream carries bulk data between two members, in both directions and without a limit on its size or duration. It
// begins as a call with an Upgrade header, and continues inside TLS without HTTP.
package peer

import (
	"encoding/json"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/source/filechange"
	"github.com/ramhq/ram/spec"
)

// Prefix is the common prefix of the paths below.
const Prefix = "/internal/"

// Paths of the calls between ramds. Only members may use them, except for the first three, with which a ramd becomes a
// member. NodeInfo requires no authentication. A bootstrap or join request is accepted only if the ramd at the sender's
// address in the spec confirms it: its NodeInfo must contain the fingerprint of the sender's secret.
const (
	PathNodeInfo  = "/internal/v1/node-info"
	PathBootstrap = "/internal/v1/bootstrap"
	PathJoin      = "/internal/v1/join"

	PathReport       = "/internal/v1/report" // state.Report; returns agent.Instructions
	PathAssign       = "/internal/v1/assign" // agent.Instructions
	PathSpecFile     = "/internal/v1/spec-file"
	PathLease        = "/internal/v1/lease" // liveness.LeaseRequest; returns liveness.LeaseReply
	PathProbe        = "/internal/v1/probe"
	PathRevokeLeases = "/internal/v1/refuse-leases"
	PathPing         = "/internal/v1/ping" // the incarnation of the receiver; see CheckReceiver
	// PathUpgradeBundle takes state.UpgradeTask.Attempt, and is a stream with the files of a major upgrade.
	PathUpgradeBundle = "/internal/v1/upgrade-bundle"
	// PathStagedWAL takes state.StagedBranch, and is a stream with the WAL of a staged restore.
	PathStagedWAL = "/internal/v1/staged-wal"
	// PathClone is called only by ram 0.2 and earlier, and returns an error with the remedy.
	PathClone = "/internal/v1/clone"
	// PathStoredWAL is a stream on which a witness serves its WAL with the replication protocol.
	PathStoredWAL = "/internal/v1/stored-wal"

	pathConnect = "/internal/v1/connect"
)

// PathOf returns the path of a call that has no constant, because it is made through a Func.
func PathOf(name string) string { return Prefix + "v1/" + name }

// IsPublic reports whether non-members may call path.
func IsPublic(path string) bool {
	return path == PathNodeInfo || path == PathBootstrap || path == PathJoin
}

// NodeInfo is the public description of a ramd, available without authentication.
type NodeInfo struct {
	Cluster     string `json:"cluster"`
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
	// HasState is set once the node belongs to a Raft group, and Formed once it has the cluster state.
	HasState bool `json:"has_state"`
	Formed   bool `json:"formed"`
	// RecordFormat is the newest format of the cluster state that this ramd supports.
	RecordFormat int `json:"record_format,omitempty"`
	// CAID is the ID of the cluster's CA; empty before this ramd belongs to a cluster.
	CAID string `json:"ca_id,omitempty"`
	// HasKey reports whether the ramd's host has a cluster key.
	HasKey bool `json:"has_key,omitempty"`
	// Voters are the initial voters in the spec that this ramd was started with.
	Voters []string `json:"voters"`
	// BootstrapFingerprint is the fingerprint of the peer token with which this node
	// bootstraps the cluster; JoinFingerprint is that of JoinRequest.Nonce.
	BootstrapFingerprint string `json:"bootstrap_fingerprint,omitempty"`
	JoinFingerprint      string `json:"join_fingerprint,omitempty"`
	// JoinKey is the public key of the ramd's JoinKey.
	JoinKey []byte `json:"join_key,omitempty"`
	// Replaced holds the state.ReplacedMark of each previous peer token of the cluster.
	Replaced []string `json:"replaced,omitempty"`
	// Superseded holds the marks of the Raft groups that takeovers have replaced; see state.Record.GroupMarks.
	Superseded []string `json:"superseded,omitempty"`
	// WaitsFor is the reason why the node is not yet a member; empty once it is one.
	WaitsFor string `json:"waits_for,omitempty"`
}

// UnmarshalJSON ignores unknown fields, unlike the decoding of other messages, because two ramds exchange NodeInfo before
// they have a common format.
func (n *NodeInfo) UnmarshalJSON(text []byte) error {
	type plain NodeInfo
	return json.Unmarshal(text, (*plain)(n))
}

// BootstrapRequest sends the cluster's identity to another initial voter before the Raft group is created.
type BootstrapRequest struct {
	Cluster string   `json:"cluster"`
	Founder string   `json:"founder"` // the node that bootstraps the cluster
	Voters  []string `json:"voters"`
	Sealed  []byte   `json:"sealed"` // as in JoinResponse
}

// SpecFileChange notifies the leader that a watched spec file was edited. The response is a string that describes what
// blocks the change; it is empty if the change was applied.
type SpecFileChange struct {
	Node string `json:"node"`
	// Baseline is the content of the file when it last matched the applied spec.
	Baseline filechange.Baseline `json:"baseline"`
	Apply    api.ApplyRequest    `json:"apply"`
	// Positions maps blocks to their file and line; see planner.Plan.Locate.
	Positions map[string]string `json:"positions,omitempty"`
}

// ProbeRequest makes a node probe a PostgreSQL server. The response is true if the server responded in time.
type ProbeRequest struct {
	Address  string `json:"address"`
	WithinMS int64  `json:"within_ms"`
}

// RevokeLeasesRequest instructs a voter to stop granting leases for terms below Term.
type RevokeLeasesRequest struct {
	Term uint64 `json:"term"`
	// Receiver is the incarnation of the voter; see CheckReceiver.
	Receiver string `json:"receiver,omitempty"`
}

// CheckUpgradeRequest starts the check for a major upgrade to Spec, unless the node already has a check with this ID.
// The result arrives in the node's reports.
type CheckUpgradeRequest struct {
	ID   string       `json:"id"`
	Spec spec.Cluster `json:"spec"`
}
