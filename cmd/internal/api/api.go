// Package api is the HTTP interface of ramd: the table of routes, the types of requests and
// responses, and the client that ramctrl uses. Package httpapi serves it. README.md is its reference.
package api

import (
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// Root is the path prefix of every request except health checks.
	Root = "/api/"
	// Prefix is the path prefix of this version of the API.
	Prefix = Root + "v1"
)

// PlanRequest requests the plan for a spec. With an admin token, the nodes also check the spec against their hosts.
type PlanRequest struct {
	// Spec defaults to the current spec or, before the first apply, to the file that the leader was started with.
	Spec *spec.Cluster `json:"spec,omitempty"`
	// Now plans as if there were no maintenance windows.
	Now bool `json:"now,omitempty"`
}

// PlanResponse is a plan and its target spec.
type PlanResponse struct {
	Plan planner.Plan  `json:"plan"`
	Spec *spec.Cluster `json:"spec"`
	// Override is a warning, set if applying the spec would override the cluster's Git source.
	Override string `json:"override,omitempty"`
	// Approval has a warning if the spec would wait for approval as a commit, or as an edit of a watched file.
	Approval []string `json:"approval,omitempty" api:"internal"`
	// Rehearse is set if the spec implies a major upgrade that the client may rehearse. A plan that is requested after
	// the rehearsal includes its results.
	Rehearse bool `json:"rehearse,omitempty" api:"internal"`
}

// ApplyRequest applies a spec.
type ApplyRequest struct {
	// Spec defaults to the current spec or, before the first apply, to the file that the leader was started with.
	Spec *spec.Cluster `json:"spec,omitempty"`
	// Source is the text that the spec was read from. It is kept with the revision.
	Source  string `json:"source,omitempty"`
	Message string `json:"message,omitempty"`
	By      string `json:"by,omitempty"`
	// Inputs are the variables and files from which the spec was evaluated. They are kept with the revision.
	Inputs state.Inputs `json:"inputs,omitzero" api:"internal"`
	// Base is the base of the plan that the operator reviewed. The request is rejected if the cluster has changed
	// since. If it is omitted, the current plan is applied.
	Base *planner.Base `json:"base,omitempty"`
	// Now exempts the steps of the plan from maintenance windows.
	Now bool `json:"now,omitempty"`
	// AllowDestroy permits steps that delete data.
	AllowDestroy bool          `json:"allow_destroy,omitempty"`
	Cause        state.Trigger `json:"cause,omitempty" api:"internal"`
}

// ApplyResponse identifies the revision and the run that an apply started.
type ApplyResponse struct {
	Revision uint64 `json:"revision"`
	// Run is zero if there was nothing to do.
	Run  uint64       `json:"run"`
	Plan planner.Plan `json:"plan"`
	// Override is a warning, set if the revision overrides the cluster's Git source.
	Override string `json:"override,omitempty"`
}

// RunResponse is a run with the current activity of its nodes.
type RunResponse struct {
	Run state.Run `json:"run"`
	// Elapsed is the duration of the run so far, by the leader's clock.
	Elapsed time.Duration `json:"elapsed_ns"`
	// StepElapsed is the duration of each step so far, in the order of Run.Steps.
	StepElapsed []time.Duration `json:"step_elapsed_ns" api:"internal"`
	// Activities and Problems are keyed by node name.
	Activities map[string]state.Activity `json:"activities,omitempty" api:"internal"`
	Problems   map[string]state.Problem  `json:"problems,omitempty" api:"internal"`
	// Waits describes the condition that each step is waiting for, keyed by step ID.
	Waits   map[string]string `json:"waits,omitempty" api:"internal"`
	Blocked []planner.Blocker `json:"blocked,omitempty"`
	// Leftovers describes the files that remain on the hosts of removed nodes, and the commands that delete them.
	Leftovers []string `json:"leftovers,omitempty"`
	// Failovers describes each failover and switchover that was completed during a run that has ended, oldest first.
	Failovers []string `json:"failovers,omitempty"`
	// Warnings describe how a cluster that the run has created from a backup differs from the original one.
	Warnings []string `json:"warnings,omitempty"`
}

// ObservedFile holds all inputs of the planner, for offline planning. It contains no secrets.
type ObservedFile struct {
	// Format is the version of this file.
	Format   int            `json:"format"`
	Record   *state.Record  `json:"record"`
	Observed state.Observed `json:"observed"`
}

// ObservedFormat is the Format that this version of ram writes.
const ObservedFormat = 1

// SpecResponse is the current spec.
type SpecResponse struct {
	Revision uint64        `json:"revision"`
	Source   string        `json:"source,omitempty"`
	Spec     *spec.Cluster `json:"spec"`
	// Waiting is a change to a watched spec file that awaits approval, if there is one.
	Waiting *state.ProposedSpec `json:"waiting,omitempty" api:"internal"`
	// TLS is set if every PostgreSQL server has a certificate signed by a CA in ca.crt.
	TLS bool `json:"tls,omitempty"`
	// CA is the content of ca.crt. It does not apply to the servers of a spec with its own tls_ca_file.
	CA string `json:"ca,omitempty" api:"internal"`
	// PublicKey is the age recipient for which the passwords of roles are encrypted.
	PublicKey string `json:"public_key,omitempty"`
}

// DriftResponse is the result of comparing the servers with the spec.
type DriftResponse struct {
	// Drift lists the manual changes that were recently reverted, followed by those in effect.
	Drift []status.NodeDrift `json:"drift"`
	// NotCompared describes each node or object that could not be compared, with the reason. It may have changes that
	// Drift lacks.
	NotCompared []string `json:"not_compared,omitempty"`
}

// EventsResponse lists events, oldest first.
type EventsResponse struct {
	Events []state.Event `json:"events"`
	// Last is the number to send as the parameter after in the next request.
	Last uint64 `json:"last"`
}

// NodesRequest names the nodes to restart, reload or reinitialize.
type NodesRequest struct {
	// Nodes defaults to all nodes. It is required for a reinit.
	Nodes []string `json:"nodes,omitempty" audit:"node"`
	// Restore makes a reinit restore a backup instead of cloning the primary.
	Restore *state.RestoreSource `json:"restore,omitempty" api:"internal"`
	// FullCopy makes a reinit from a backup download all blocks, including those in the node's data directory.
	FullCopy bool   `json:"full_copy,omitempty"`
	By       string `json:"by,omitempty"`
}

// CleanRequest deletes unused files that a node has retained.
type CleanRequest struct {
	Node string `json:"node" audit:"node"`
	// Paths are the paths to delete, as listed in the status.
	Paths []string `json:"paths"`
	By    string   `json:"by,omitempty"`
}

// CleanResponse is the result of a CleanRequest.
type CleanResponse struct {
	// InProgress is set if the node is still deleting, which can take minutes.
	InProgress bool `json:"in_progress,omitempty"`
}

// RunStarted is the number of the run that a request started.
type RunStarted struct {
	Run uint64 `json:"run"`
}

// RotateSecretsRequest rotates the cluster's tokens and passwords.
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
	// only the primary has, which needs the role admin.
	Primary string `json:"primary,omitempty"`
	// OldPrimaryStopped confirms, for such a failover, that PostgreSQL does not run on an unreachable primary.
	OldPrimaryStopped bool   `json:"old_primary_stopped,omitempty" admin:"confirming that the old primary is stopped"`
	By                string `json:"by,omitempty"`
}

// PauseRequest pauses automatic cluster management.
type PauseRequest struct {
	Reason string `json:"reason,omitempty"`
	By     string `json:"by,omitempty"`
}

// NodeInfo is the detailed state of one node.
type NodeInfo struct {
	status.NodeStatus
	ID       int  `json:"id"`
	Priority int  `json:"priority"`
	Voter    bool `json:"voter"`

	Incarnation string       `json:"incarnation,omitempty" api:"internal"`
	APIPort     int          `json:"api_port"`
	RaftPort    int          `json:"raft_port"`
	DataDir     string       `json:"data_dir,omitempty"`
	Report      state.Report `json:"report" api:"internal"`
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
	// Spec is the path of the spec file. Watch is set if ramd watches it for changes.
	Spec        string `json:"spec"`
	Watch       bool   `json:"watch"`
	Incarnation string `json:"incarnation" api:"internal"`
	// Phase is "forming", "joining", "member" or "removed".
	Phase string `json:"phase"`
	// Role is the current role of PostgreSQL on the node.
	Role state.Role `json:"role,omitempty"`
	// Uptime is how long ramd has run, in seconds.
	Uptime float64 `json:"uptime_seconds,omitempty"`
	// Host describes the resources of the host. It is omitted if they are not available.
	Host *HostInfo `json:"host,omitempty"`
	// Reason explains why ramd is not a member yet.
	Reason    string        `json:"reason,omitempty"`
	RaftState string        `json:"raft_state" api:"internal"`
	Leader    string        `json:"leader"`
	Report    *state.Report `json:"report,omitempty" api:"internal"`
	// Lease is how long the primary on this node keeps running after ramd was stopped. It is zero
	// if there is no limit, and if the node is not the primary.
	Lease time.Duration `json:"lease_ns,omitempty"`
}

// LogLevelRequest sets the log level of ramd.
type LogLevelRequest struct {
	// Node is the name of a node; empty means all nodes.
	Node string `json:"node,omitempty"`
	// Component is a component of ramd, as named in the log; empty means all components.
	Component string `json:"component,omitempty"`
	// Level is trace, debug, info, warn, error, or default for the level with which ramd was started.
	Level string `json:"level"`
}

// LogLevelResponse lists the nodes whose log level was set.
type LogLevelResponse struct {
	Nodes []string `json:"nodes"`
	// Missing maps each node whose level was not set to the reason.
	Missing map[string]string `json:"missing,omitempty"`
}

// HostInfo describes the resources of a host and their usage.
type HostInfo struct {
	CPUs int `json:"cpus"`
	// Load is the load average over 1, 5 and 15 minutes.
	Load [3]float64 `json:"load"`
	// MemoryBytes is the total memory of the host, and AvailableBytes the part that is available to processes.
	MemoryBytes    int64 `json:"memory_bytes"`
	AvailableBytes int64 `json:"memory_available_bytes"`
	// Disks are the file systems that the node uses.
	Disks []DiskInfo `json:"disks"`
}

// DiskInfo is a file system that a node uses.
type DiskInfo struct {
	// Contents lists the contents of the file system, such as "data, WAL".
	Contents  string `json:"contents"`
	SizeBytes int64  `json:"size_bytes"`
	FreeBytes int64  `json:"free_bytes"`
}

// StopRequest stops the ramd that receives it.
type StopRequest struct {
	// Postgres also stops PostgreSQL on that node.
	Postgres bool `json:"postgres"`
}
