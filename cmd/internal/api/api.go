// Package api is the HTTP interface of ramd: the table of routes, the types of requests and
// responses, and the client that ramctrl uses. Package httpapi serves it. README.md is its reference.
package api

import (
	"time"

	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
	"github.com/ramhq/ram/spec"
)

const (
	// Root is the beginning of the path of every request but health checks.
	Root = "/api/"
	// Prefix is the same for this version of the API.
	Prefix = Root + "v1"
)

// PlanRequest asks for the plan that leads to a spec. For a token with the role admin, the nodes also try on their hosts
// what the spec asks for.
type PlanRequest struct {
	// Spec is the spec in force if it is missing; before the first one, it is the file that the
	// leader was started with.
	Spec *spec.Cluster `json:"spec,omitempty"`
	// Now plans as if there were no maintenance windows.
	Now bool `json:"now,omitempty"`
}

// PlanAnswer is a plan and the spec that it leads to.
type PlanAnswer struct {
	Plan reconcile.Plan `json:"plan"`
	Spec *spec.Cluster  `json:"spec"`
	// Override is the warning that applying the spec would override the cluster's Git source.
	Override string `json:"override,omitempty"`
}

// ApplyRequest asks the cluster to accept a spec and to carry it out.
type ApplyRequest struct {
	// Spec is the spec in force if it is missing; before the first one, it is the file that the
	// leader was started with.
	Spec *spec.Cluster `json:"spec,omitempty"`
	// Source is the text that the spec was read from. It is kept with the revision.
	Source  string `json:"source,omitempty"`
	Message string `json:"message,omitempty"`
	By      string `json:"by,omitempty"`
	// Inputs are the variables and files from which the spec was evaluated. They are kept with the revision.
	Inputs state.Inputs `json:"inputs,omitzero"`
	// Base is the base of the plan that the operator has seen. The request is refused if the
	// cluster has changed since. Without it, whatever the plan is now is carried out.
	Base *reconcile.Base `json:"base,omitempty"`
	// Now exempts the steps of the plan from maintenance windows.
	Now bool `json:"now,omitempty"`
	// AllowDestroy permits steps that delete data.
	AllowDestroy bool          `json:"allow_destroy,omitempty"`
	Cause        state.Trigger `json:"cause,omitempty"`
}

// ApplyAnswer says what was begun.
type ApplyAnswer struct {
	Revision uint64 `json:"revision"`
	// Run is zero if there was nothing to do.
	Run  uint64         `json:"run"`
	Plan reconcile.Plan `json:"plan"`
	// Override is the warning that the revision overrides the cluster's Git source.
	Override string `json:"override,omitempty"`
}

// RunAnswer is a run with what its nodes are doing now.
type RunAnswer struct {
	Run state.Run `json:"run"`
	// Elapsed is how long the run has taken so far, or took, by the leader's clock.
	Elapsed time.Duration `json:"elapsed_ns"`
	// StepElapsed is the same for each step, in the order of Run.Steps.
	StepElapsed []time.Duration `json:"step_elapsed_ns"`
	// StepNumbers has the number of each step, in the order of Run.Steps. It is set only for an operation, whose steps
	// are selected from runs. The steps of a run are numbered from 1, as in its plan.
	StepNumbers []int `json:"step_numbers,omitempty"`
	// Activities and Problems are by node.
	Activities map[string]state.Activity `json:"activities,omitempty"`
	Problems   map[string]state.Problem  `json:"problems,omitempty"`
	// Waits says what a step waits for, by step ID.
	Waits   map[string]string    `json:"waits,omitempty"`
	Blocked []reconcile.Obstacle `json:"blocked,omitempty"`
	// Remains says what removed nodes have left on their hosts, and which commands delete it.
	Remains []string `json:"remains,omitempty"`
	// Failovers describes each failover and switchover that was completed during a run that has ended, oldest first.
	Failovers []string `json:"failovers,omitempty"`
}

// ObservedFile is all input of a plan, for planning offline. It contains no secret.
type ObservedFile struct {
	// Format is the version of this file.
	Format   int            `json:"format"`
	Record   *state.Record  `json:"record"`
	Observed state.Observed `json:"observed"`
}

// ObservedFormat is the Format that this version of ram writes.
const ObservedFormat = 1

// SpecAnswer is the spec in force.
type SpecAnswer struct {
	Revision uint64        `json:"revision"`
	Source   string        `json:"source,omitempty"`
	Spec     *spec.Cluster `json:"spec"`
	// Waiting is a changed spec file that an operator has to apply, if there is one.
	Waiting *state.ProposedSpec `json:"waiting,omitempty"`
	// TLS is set if every PostgreSQL server proves who it is, with a certificate of the authorities in ca.crt.
	TLS bool `json:"tls,omitempty"`
	// PublicKey is the age recipient for which the passwords of roles are encrypted.
	PublicKey string `json:"public_key,omitempty"`
}

// EventsAnswer lists events, oldest first.
type EventsAnswer struct {
	Events []state.Event `json:"events"`
	// Last is the number to send as the parameter after in the next request.
	Last uint64 `json:"last"`
}

// NodesRequest names the nodes to restart, reload or reinitialise.
type NodesRequest struct {
	// Nodes are all nodes if the list is empty. A reinit has to name its nodes.
	Nodes []string `json:"nodes,omitempty"`
	// Restore is for a reinit that copies a backup instead of the primary.
	Restore *state.RestoreSource `json:"restore,omitempty"`
	By      string               `json:"by,omitempty"`
}

// CleanRequest asks to delete files that a node keeps and does not use.
type CleanRequest struct {
	Node string `json:"node"`
	// Paths are those to delete, as the status lists them.
	Paths []string `json:"paths"`
	By    string   `json:"by,omitempty"`
}

// CleanAnswer says what has become of a CleanRequest.
type CleanAnswer struct {
	// InProgress is set if the node is still deleting: that can take minutes.
	InProgress bool `json:"in_progress,omitempty"`
}

// RunStarted is the number of the run that a request started.
type RunStarted struct {
	Run uint64 `json:"run"`
}

// RotateSecretsRequest asks for new tokens and passwords.
type RotateSecretsRequest struct {
	By string `json:"by,omitempty"`
}

// RotationStarted identifies the operation that replaces the tokens and passwords. The old admin token is rejected once
// it has ended, so the client needs the new one to follow it.
type RotationStarted struct {
	Operation  uint64 `json:"operation"`
	AdminToken string `json:"admin_token"`
}

// ResumeRequest ends a pause.
type ResumeRequest struct {
	// Primary is the node whose data the cluster continues with. It is required if a manually promoted standby has
	// commits that the primary lacks. Naming that standby begins a failover, and accepts the loss of the commits that
	// only the primary has.
	Primary string `json:"primary,omitempty"`
	// OldPrimaryStopped confirms, for such a failover, that PostgreSQL does not run on an unreachable primary.
	OldPrimaryStopped bool   `json:"old_primary_stopped,omitempty"`
	By                string `json:"by,omitempty"`
}

// PauseRequest pauses the cluster's decisions.
type PauseRequest struct {
	Reason string `json:"reason,omitempty"`
	By     string `json:"by,omitempty"`
}

// NodeInfo is one member in detail.
type NodeInfo struct {
	status.NodeStatus
	ID       int  `json:"id"`
	Priority int  `json:"priority"`
	Voter    bool `json:"voter"`
	// Ramd is the version of ramd there.
	Ramd        string       `json:"ramd,omitempty"`
	Incarnation string       `json:"incarnation,omitempty"`
	APIPort     int          `json:"api_port"`
	RaftPort    int          `json:"raft_port"`
	DataDir     string       `json:"data_dir,omitempty"`
	Report      state.Report `json:"report"`
}

// Credentials are the name and password of PostgreSQL's superuser.
type Credentials struct {
	User     string `json:"user"`
	Password string `json:"password"`
}

// Info is the state of one ramd.
type Info struct {
	Node    string    `json:"node"`
	Cluster string    `json:"cluster"`
	Version string    `json:"version"`
	PID     int       `json:"pid"`
	Started time.Time `json:"started"`
	DataDir string    `json:"data_dir"`
	// Spec is the path of the spec file, and Watch says whether ramd watches it for changes.
	Spec        string `json:"spec"`
	Watch       bool   `json:"watch"`
	Incarnation string `json:"incarnation"`
	// Phase is "forming", "joining", "member" or "removed".
	Phase string `json:"phase"`
	// Role is what PostgreSQL on the node is now.
	Role state.Role `json:"role,omitempty"`
	// Uptime is how long ramd has run, in seconds.
	Uptime float64 `json:"uptime_seconds,omitempty"`
	// Host is what the node's host has. It is missing if the host does not say.
	Host *HostInfo `json:"host,omitempty"`
	// Reason says why ramd is not a member yet.
	Reason    string        `json:"reason,omitempty"`
	RaftState string        `json:"raft_state"`
	Leader    string        `json:"leader"`
	Report    *state.Report `json:"report,omitempty"`
	// Lease is how long the primary on this node keeps running after ramd was stopped. It is zero
	// if there is no limit, and if the node is not the primary.
	Lease time.Duration `json:"lease_ns,omitempty"`
}

// LogLevelRequest sets the log level of ramd.
type LogLevelRequest struct {
	// Node is the name of a node; empty means all nodes.
	Node string `json:"node,omitempty"`
	// Component is a part of ramd, as the log names it; empty means all of them.
	Component string `json:"component,omitempty"`
	// Level is trace, debug, info, warn, error, or default for the level with which ramd was started.
	Level string `json:"level"`
}

// LogLevelAnswer says which nodes have set their log level.
type LogLevelAnswer struct {
	Nodes []string `json:"nodes"`
	// Missing has the nodes that have not, with the reasons.
	Missing map[string]string `json:"missing,omitempty"`
}

// HostInfo says what a host has, and how much of it is in use.
type HostInfo struct {
	CPUs int `json:"cpus"`
	// Load is how many processes were running or waiting for a disk on average in the last 1, 5 and 15 minutes.
	Load [3]float64 `json:"load"`
	// MemoryBytes is the memory of the host, and AvailableBytes what programs can still get of it.
	MemoryBytes    int64 `json:"memory_bytes"`
	AvailableBytes int64 `json:"memory_available_bytes"`
	// Disks are the file systems that the node uses.
	Disks []DiskInfo `json:"disks"`
}

// DiskInfo is a file system that a node uses.
type DiskInfo struct {
	// Holds says for what, such as "data, WAL".
	Holds     string `json:"holds"`
	SizeBytes int64  `json:"size_bytes"`
	FreeBytes int64  `json:"free_bytes"`
}

// StopRequest stops the ramd that receives it.
type StopRequest struct {
	// Postgres also stops PostgreSQL on that node.
	Postgres bool `json:"postgres"`
}
