package status

import (
	"cmp"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Status is the state of the cluster for operators and their scripts. Its JSON form is part of
// ramctrl's interface and does not change.
type Status struct {
	Cluster   string       `json:"cluster"`
	Revision  uint64       `json:"revision"`
	Converged bool         `json:"converged"`
	Paused    bool         `json:"paused"`
	Raft      RaftStatus   `json:"raft"`
	Primary   string       `json:"primary"`
	Term      uint64       `json:"term"`
	Timeline  pg.Timeline  `json:"timeline"`
	Nodes     []NodeStatus `json:"nodes"`

	// ClusterVersion is the version of the formats that all nodes write. It rises when every node supports a higher one.
	ClusterVersion int `json:"cluster_version,omitempty"`
	// Sites are the sites of the spec, sorted by name.
	Sites []SiteStatus `json:"sites,omitempty"`
	// Endpoint is nil if the spec has no endpoint.
	Endpoint *EndpointStatus `json:"endpoint,omitempty"`
	// Source is the state of the Git source; nil if the cluster follows none.
	Source *gitsync.Status `json:"source,omitempty"`
	// Scheduled is the switchover that begins at a given time; nil for none.
	Scheduled *state.ScheduledSwitchover `json:"scheduled_switchover,omitempty"`
	// Failover is the failover or switchover in progress; nil for none.
	Failover *FailoverStatus `json:"failover,omitempty"`
	// RecentFailover is the latest failover of the last 24 hours; nil for none.
	RecentFailover *RecentFailover `json:"recent_failover,omitempty"`
	// Operations are the operations in progress.
	Operations []state.Operation `json:"operations,omitempty"`
	// Upgrade is set while a major upgrade keeps a standby on the old version.
	Upgrade *UpgradeStatus `json:"upgrade,omitempty"`
	// Slots are the logical replication slots.
	Slots []SlotStatus `json:"logical_slots,omitempty"`
	// Backups is nil if the spec has no repository.
	Backups *BackupStatus `json:"backups,omitempty"`
	// Run is the ID of the run in progress; zero for none.
	Run uint64 `json:"run,omitempty"`
	// Window is set if the cluster is healthy and differs from its spec only by steps that wait for a maintenance
	// window. Converged is false meanwhile.
	Window *state.WindowWait `json:"awaiting_window,omitempty"`
	// Blocked lists the blockers that prevent convergence, and Drift the manual changes.
	Blocked []planner.Blocker `json:"blocked,omitempty"`
	Drift   []planner.Change  `json:"drift,omitempty"`
	// ReportedDrift lists the manual changes that the drift policy keeps and reports. They do not affect Converged.
	ReportedDrift []NodeDrift `json:"reported_drift,omitempty"`
	// Notify is the delivery status of the spec's notify blocks. Only the Raft leader reports it.
	Notify []ReceiverStatus `json:"notify,omitempty"`
	// WritesWait is why commits wait: too few standbys replicate, or they do not confirm. It is empty if commits succeed.
	WritesWait string `json:"writes_wait,omitempty"`
	// NoPrimary is why no server accepts writes although no failover has begun; empty otherwise, and if that is unknown.
	NoPrimary string `json:"no_primary,omitempty"`
	// CutOff is set in the status of a node of a passive site that has no contact with the active site.
	CutOff *health.CutOff `json:"cut_off,omitempty"`
	// SingleZone is the primary's zone while commits may be stored only there, although the cluster is meant to survive
	// its loss. It is empty otherwise.
	SingleZone string `json:"single_zone,omitempty"`
	// Survival is what the cluster survives in its current state. It is nil without a quorum or a working primary.
	Survival survival.Table `json:"survival,omitempty"`
	// Conditions are all current problems: the errors, the warnings and then the notices.
	Conditions health.List `json:"conditions,omitempty"`
	// Warnings are the texts of the conditions that do not make the cluster unhealthy, except for known defects.
	Warnings []string `json:"warnings,omitempty"`
	// SyncStandbys is for metrics.
	SyncStandbys health.SyncStandbys `json:"-"`
}

// RaftStatus is this ramd's view of the Raft group.
type RaftStatus struct {
	Leader    string   `json:"leader"`
	Voters    []string `json:"voters"`
	HasQuorum bool     `json:"has_quorum"`
}

// NodeState is the state of a node's PostgreSQL.
type NodeState string

const (
	NodeAbsent    NodeState = "absent"
	NodeStarting  NodeState = "starting"
	NodeRunning   NodeState = "running"
	NodeStopped   NodeState = "stopped"
	NodeCloning   NodeState = "cloning"
	NodeRestoring NodeState = "restoring"
	NodeRewinding NodeState = "rewinding"
	// NodeDemoted is a previous primary that stays stopped until there is a new primary.
	NodeDemoted     NodeState = "fenced"
	NodeUnreachable NodeState = "unreachable"
	// NodeUnknown is a node whose ramd responds, but cannot determine the state of PostgreSQL.
	NodeUnknown NodeState = "unknown"
)

// NodeStatus describes one node.
type NodeStatus struct {
	Name     string      `json:"name"`
	Role     state.Role  `json:"role"`
	State    NodeState   `json:"state"`
	Host     string      `json:"host"`
	Port     int         `json:"port"`
	Timeline pg.Timeline `json:"timeline"`
	// LSN is the end of the node's WAL; empty if unknown. LagBytes is how much of the primary's WAL the node has not
	// received; -1 if unknown. For a replicating standby, both are taken from the primary's last report.
	LSN      string `json:"lsn"`
	LagBytes int64  `json:"lag_bytes"`
	// ReplayLagBytes is how much of the primary's WAL a standby has not replayed, including LagBytes; -1 if unknown.
	ReplayLagBytes int64 `json:"replay_lag_bytes"`
	// Ramd is the version of the node's ramd, and SupportedVersion the highest cluster version that it supports. Both are
	// omitted until the node has reported.
	Ramd             string `json:"ramd,omitempty"`
	SupportedVersion int    `json:"supported_cluster_version,omitempty"`
	// Upstream is the node from which a standby is assigned to receive WAL; empty for none.
	Upstream string `json:"upstream,omitempty"`
	// DelaySeconds is the delay of a delayed standby; zero for other nodes.
	DelaySeconds float64 `json:"delay_seconds,omitempty"`
	// ReplayPaused is set if WAL replay is paused on a standby.
	ReplayPaused bool `json:"replay_paused,omitempty"`
	// ReplayWait is why replay has not advanced for at least 3 s; empty if it advances or waits for more WAL.
	ReplayWait pg.ReplayWait `json:"replay_wait,omitempty"`
	Sync       string        `json:"sync"`
	Healthy    bool          `json:"healthy"`
	// Conditions are those of the cluster that the periodic checks of the node's server have found.
	Conditions []Condition `json:"conditions,omitempty"`
	// Unmet are the needs that keep the node from voting, confirming commits or serving as the primary.
	Unmet []readiness.Unmet `json:"unmet,omitempty"`
	// Unfit is the reason why a standby serves no reads and is avoided as the next primary; empty if it is fit.
	Unfit string `json:"unfit,omitempty"`
	// Incompatibilities are the requirements of the databases that the node's host does not meet.
	Incompatibilities []pg.Incompatibility `json:"incompatibilities,omitempty"`
	// BrokenSequences are the unlogged sequences that a primary cannot read.
	BrokenSequences []pg.BrokenSequence `json:"broken_sequences,omitempty"`
	// DiskFull is set if PostgreSQL has, or will soon have, no more space for writes.
	DiskFull bool `json:"disk_full,omitempty"`
	// PendingRestart is set if a changed setting needs a restart.
	PendingRestart bool `json:"pending_restart"`
	// LastSeen is the time since the last report, in milliseconds; -1 before the first one.
	LastSeen int64             `json:"last_seen_ms"`
	Reason   string            `json:"reason"`
	Zone     string            `json:"zone,omitempty"`
	Tags     map[string]string `json:"tags,omitempty"`
	// ManualPromotion is the WAL that a standby has written since a manual promotion; nil for none.
	ManualPromotion *pg.DivergedWAL `json:"manual_promotion,omitempty"`
	// Kept lists the files that the node retains although its server no longer uses them.
	Kept []pg.KeptFiles `json:"kept,omitempty"`
	// UndeclaredSlots are replication slots of other clients that the spec does not declare.
	UndeclaredSlots []state.UndeclaredSlot `json:"undeclared_slots,omitempty"`
	// Certificates are the server certificates of ramd and PostgreSQL on the node.
	Certificates []state.Certificate `json:"certificates,omitempty"`
	// Pooler is the state of PgBouncer on the node; nil if the spec has no pooler, or the node is unreachable.
	Pooler *state.PoolerReport `json:"pooler,omitempty"`
	// ReadPooler is the state of the PgBouncer on the pooler's read_port; nil like Pooler, or if the spec has none.
	ReadPooler *state.PoolerReport `json:"read_pooler,omitempty"`
	// Binaries compares the running PostgreSQL binaries with the installed ones; nil if unknown.
	Binaries *pg.BinaryVersions `json:"binaries,omitempty"`
	// WALStore is the state of a WAL witness; nil for other nodes.
	WALStore *state.WALStoreReport `json:"wal_store,omitempty"`
	// Cache is how warm a standby is; nil if it does not follow the primary's hot blocks.
	Cache *state.CacheReport `json:"cache,omitempty"`
	// Activity is set during a long-running action.
	Activity *state.Activity `json:"activity,omitempty"`
}

// Of returns the status of the cluster. The plan must have been computed from rec and obs. Before the first spec is
// accepted, the members are listed as nodes. It leaves Survival to the callers that display it.
func Of(rec *state.Record, obs state.Observed, plan planner.Plan, raft RaftStatus) Status {
	s := Status{
		Cluster: rec.Cluster, Revision: rec.Revision, Paused: rec.Pause != nil, Raft: raft,
		Primary: rec.Primary, Term: rec.Term, Nodes: []NodeStatus{}, Blocked: plan.Blocked, Scheduled: switchover.Scheduled(rec),
		ClusterVersion: rec.Format,
	}
	if rec.Run != nil {
		s.Run = rec.Run.ID
	}
	for _, c := range plan.Changes {
		if c.Drift {
			s.Drift = append(s.Drift, c)
		}
	}
	primary := obs.Nodes[rec.Primary]
	s.Timeline = primary.Report.Server.Timeline
	s.Upgrade = upgradeStatus(rec)
	s.addConditions(health.Of(rec, obs, plan, raft.HasQuorum))
	unmet := readiness.Of(rec, obs)
	healthy := true
	for _, n := range health.Nodes(rec) {
		node := nodeStatus(n, rec, obs)
		node.Unmet = unmet[n.Name]
		node.addFindings(rec, obs)
		node.addHealth(s.Conditions)
		s.Upgrade.describeFallback(&node)
		healthy = healthy && node.Healthy
		s.Nodes = append(s.Nodes, node)
	}
	s.Failover = failoverStatus(rec, obs, raft)
	s.RecentFailover = recentFailover(rec, obs.Now)
	s.Operations = rec.ActiveOperations()
	s.ReportedDrift = reportedDrift(rec, obs)
	s.Sites = sitesOf(rec, obs)
	s.Endpoint = endpointStatus(rec, obs)
	s.Slots = logicalSlots(rec, obs)
	s.Backups = backupStatus(rec, obs, s.Conditions)
	s.SyncStandbys = health.SyncStandbysOf(rec, obs)
	s.SingleZone = rec.SingleZone()
	// The remaining fields need current reports, which only a Raft leader has.
	if !raft.HasQuorum {
		s.CutOff = health.CutOffOf(rec, obs)
		return s
	}
	s.WritesWait = health.BlockedWritesReason(rec, obs)
	s.NoPrimary = health.NoPrimaryReason(rec, obs)
	switch {
	case !healthy || len(plan.Blocked) > 0:
	case plan.AwaitsWindow():
		s.Window = plan.Window
	case s.Upgrade != nil && plan.AwaitsFinalize():
		s.Upgrade.RestartsWait = true
	default:
		s.Converged = rec.Revision > 0 && rec.Failover == nil && plan.Empty()
	}
	return s
}

// addFindings completes the result of nodeStatus with the state of the node's replication, disks and databases.
func (s *NodeStatus) addFindings(rec *state.Record, obs state.Observed) {
	view := obs.Nodes[s.Name]
	s.addReplication(rec, obs)
	s.Unfit = rec.Unfit[s.Name]
	if view.Reachable {
		_, s.DiskFull = view.Report.FullDisk()
	}
	if found := view.Report.Databases; found != nil && view.Running() {
		s.Incompatibilities = found.Incompatibilities
		if s.Role == state.RolePrimary {
			s.BrokenSequences = found.BrokenSequences
		}
	}
}

// nodeStatus returns the part of the status that follows from the spec and the last report of a node. A node that has
// not joined the cluster is absent, and one without data is a witness.
func nodeStatus(n spec.Node, rec *state.Record, obs state.Observed) NodeStatus {
	view := obs.Nodes[n.Name]
	// The report may predate a long action such as a clone. Displayed discards the state of a server that has stopped
	// since.
	view.Report = view.Report.Displayed()
	r := view.Report
	s := NodeStatus{
		Name: n.Name, Role: state.RoleUnknown, State: nodeState(view, rec.Assignments[n.Name]),
		Host: cmp.Or(rec.Assignments[n.Name].Server.Host, n.Host), Port: n.Ports.Postgres,
		Zone: n.Zone, Tags: n.Tags, Activity: r.Activity, LastSeen: -1, ManualPromotion: r.ManualPromotion, Kept: r.Kept,
		Certificates: r.Certificates, Ramd: r.Ramd, SupportedVersion: r.RecordFormat,
	}
	// The last report of an unreachable node would show a pooler that seems to work, and may name an earlier primary.
	if view.Reachable {
		s.Pooler = r.Pooler
		s.ReadPooler = r.ReadPooler
	}
	if view.Reported {
		s.LastSeen = int64(view.SinceReport / time.Millisecond)
	}
	if _, member := rec.Members[n.Name]; !member {
		s.State = NodeAbsent
		return s
	}
	if !n.HasData() {
		s.Role = state.RoleWitness
		if n.IsWALWitness() {
			s.addWALStore(rec, obs)
		}
		return s
	}
	if view.RunsAsStandby() {
		s.Cache = r.Cache
	}
	s.addServer(rec, view, obs.Nodes[rec.Primary])
	return s
}

// addServer sets the role and the WAL position of a data node.
func (s *NodeStatus) addServer(rec *state.Record, view, primary state.NodeView) {
	r := view.Report
	if view.Running() {
		s.Role = state.RoleStandby
		if !r.Server.Recovery {
			s.Role = state.RolePrimary
		}
		s.Timeline = r.Server.Timeline
		s.Binaries = r.Server.Binaries
		s.PendingRestart = len(r.Server.PendingRestart) > 0
		s.ReplayPaused = r.Server.ReplayPaused
		if r.Server.ReplayWaitFor >= replayWaitLimit {
			s.ReplayWait = r.Server.ReplayWait
		}
		s.UndeclaredSlots = rec.Assignments[s.Name].UndeclaredSlots(r.Server)
	}
	// Unlike view.Running, this includes an unreachable node, whose last position is shown with an unknown lag.
	if r.Server.LSN != 0 && r.Server.State == pg.ServerRunning {
		s.LSN, s.LagBytes = position(s.Name, view, primary)
		s.ReplayLagBytes = s.LagBytes
		if s.LagBytes >= 0 && r.Server.Recovery {
			s.ReplayLagBytes = max(s.LagBytes, int64(state.ReplayLag(s.Name, r.Server, primary.Report.Server)))
		}
	}
	if s.Role == state.RoleStandby {
		s.Sync = "async"
		// Commits wait for K of the members of this set.
		if set := rec.Sync.Current; set.K > 0 && slices.Contains(set.Members, s.Name) {
			s.Sync = "quorum"
		}
	}
}

// replayWaitLimit is how long replay waits before NodeStatus shows the reason.
const replayWaitLimit = 3 * time.Second

// position returns the end of a running server's WAL, and its lag in bytes, or -1 if unknown. Two nodes report at
// different times, so for a streaming standby both values are taken from the primary's report.
func position(node string, view, primary state.NodeView) (lsn string, lag int64) {
	own := view.Report.Server.LSN
	if !view.Running() || !primary.Running() || primary.Report.Server.Recovery {
		return own.String(), -1
	}
	for _, sender := range primary.Report.Server.Senders {
		if sender.Application == pg.ApplicationName(node) && sender.FlushLSN != 0 {
			own = sender.FlushLSN
		}
	}
	return own.String(), int64(own.Behind(primary.Report.Server.LSN))
}

func nodeState(view state.NodeView, assigned state.Assignment) NodeState {
	if !view.Reachable {
		return NodeUnreachable
	}
	switch view.Report.DataReplacement() {
	case state.StepClone:
		return NodeCloning
	case state.StepRestore:
		return NodeRestoring
	case state.StepRewind:
		return NodeRewinding
	}
	switch view.Report.Server.State {
	case pg.ServerRunning:
		return NodeRunning
	case pg.ServerStarting, pg.ServerUnresponsive:
		return NodeStarting
	case pg.ServerUnknown:
		return NodeUnknown
	case pg.ServerStopped, pg.ServerStopping:
		// A directory that could not be inspected must not be shown as absent.
		if view.Report.Data.State == pg.DirUnknown {
			return NodeStopped
		}
	}
	if view.Report.Data.State != pg.DirCluster {
		return NodeAbsent
	}
	// A detached node is assigned to be a standby without an upstream, as during a failover.
	if assigned.Detached() && view.Report.Data.WasPrimary() {
		return NodeDemoted
	}
	return NodeStopped
}
