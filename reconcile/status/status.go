package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/gitsync"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/readiness"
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
	// Blocked lists the blockers that prevent convergence, Drift the manual changes, and Watch the reasons why a
	// changed spec file is not applied.
	Blocked []reconcile.Blocker `json:"blocked,omitempty"`
	Drift   []reconcile.Change  `json:"drift,omitempty"`
	Watch   []string            `json:"watch,omitempty"`
	// ReportedDrift lists the manual changes that the drift policy keeps and reports. They do not affect Converged.
	ReportedDrift []NodeDrift `json:"reported_drift,omitempty"`
	// Disks lists the disks that are low on space, and their main consumers.
	Disks []string `json:"disks,omitempty"`
	// StandbyBacklogs lists the standbys that keep WAL which the primary has archived, or should have.
	StandbyBacklogs []string `json:"standby_backlogs,omitempty"`
	// Certificates lists the certificates that must be replaced soon, with reasons.
	Certificates []string `json:"certificates,omitempty"`
	// Notify is the delivery status of the spec's notify blocks. Only the Raft leader reports it.
	Notify []ReceiverStatus `json:"notify,omitempty"`
	// WritesWait is why commits wait: too few standbys replicate, or they do not confirm. It is empty if commits succeed.
	WritesWait string `json:"writes_wait,omitempty"`
	// NoPrimary is why no server accepts writes although no failover has begun; empty otherwise, and if that is unknown.
	NoPrimary string `json:"no_primary,omitempty"`
	// CutOff is set in the status of a node of a passive site that has no contact with the active site.
	CutOff *CutOff `json:"cut_off,omitempty"`
	// SingleZone is the primary's zone while commits may be stored only there, although the cluster is meant to survive
	// its loss. It is empty otherwise.
	SingleZone string `json:"single_zone,omitempty"`
	// Survival is what the cluster survives in its current state. It is nil without a quorum or a working primary.
	Survival survival.Table `json:"survival,omitempty"`
	// Warnings are other conditions that need an operator's attention.
	Warnings []string `json:"warnings,omitempty"`
	// SyncStandbys is for metrics.
	SyncStandbys SyncStandbys `json:"-"`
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
	// Conditions are the problems of the node's running server.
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
	// Pooler is the state of PgBouncer on the node; nil if the spec has no pooler.
	Pooler *state.PoolerReport `json:"pooler,omitempty"`
	// ReadPooler is the state of the PgBouncer on the pooler's read_port; nil if the spec has none.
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
func Of(rec *state.Record, obs state.Observed, plan reconcile.Plan, raft RaftStatus) Status {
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
	s.Timeline, s.Upgrade = primary.Report.Server.Timeline, upgradeStatus(rec)
	healthy, ready := true, readiness.Of(rec, obs)
	for _, n := range statusNodes(rec) {
		view := obs.Nodes[n.Name]
		node := nodeStatus(n, rec, obs, raft)
		node.Ramd, node.SupportedVersion = view.Report.Ramd, view.Report.RecordFormat
		node.addFindings(rec, obs, s.Upgrade)
		node.addUnmet(ready[n.Name])
		s.Disks = append(s.Disks, diskWarnings(n.Name, view)...)
		healthy = healthy && node.Healthy
		if problem := view.Report.CertificateProblem; problem != "" && view.Reachable {
			s.Certificates = append(s.Certificates, fmt.Sprintf("node %s: %s", n.Name, problem))
		}
		if problem := view.Report.SpecFileProblem; problem != "" && view.Reachable {
			s.Watch = append(s.Watch, fmt.Sprintf("node %s: %s", n.Name, problem))
		}
		s.Nodes = append(s.Nodes, node)
	}
	s.Failover, s.Operations = failoverStatus(rec, obs, raft), rec.ActiveOperations()
	s.ReportedDrift = reportedDrift(rec, obs)
	s.Sites, s.Endpoint, s.Slots = sitesOf(rec, obs), endpointStatus(rec, obs), logicalSlots(rec, obs)
	s.Backups, s.StandbyBacklogs = backupStatus(rec, obs), standbyBacklogs(rec, obs)
	s.SyncStandbys, s.SingleZone = syncStandbys(rec, obs), rec.SingleZone()
	if raft.HasQuorum {
		s.WritesWait, s.NoPrimary = blockedWritesReason(rec, obs), noPrimaryReason(rec, obs)
	}
	s.Warnings = s.collectWarnings(rec, obs)
	switch {
	case !healthy || len(plan.Blocked) > 0:
	case plan.AwaitsWindow():
		s.Window = plan.Window
	case s.Upgrade != nil && plan.AwaitsFinalize():
		s.Upgrade.RestartsWait = true
	default:
		s.Converged = rec.Revision > 0 && rec.Failover == nil && plan.Empty()
	}
	if rec.PendingSpec != nil {
		s.Watch = append(s.Watch, "the changed spec file needs approval (ramctrl apply --allow-destroy): "+rec.PendingSpec.Reason)
	}
	return s
}

// collectWarnings returns Warnings, in the order of display. Nodes, Backups and Upgrade must be set.
func (s Status) collectWarnings(rec *state.Record, obs state.Observed) []string {
	return slices.Concat(
		clusterWarnings(rec, obs, s.Raft), keyWarnings(rec, obs), passwordKeyWarnings(rec, obs),
		poolerWarnings(rec, obs, s.Nodes), balancerWarnings(obs), slotWarnings(rec, obs, s.Nodes), ProgramWarnings(obs),
		backupWarnings(rec, obs, s.Backups), hostNameWarnings(obs), stallWarnings(rec, obs), reportedWarnings(obs),
		singleCopyWarnings(rec, obs), bypassWarnings(rec, s.Nodes), s.conditionWarnings(), overrideWarnings(rec, obs),
		s.Upgrade.warnings(), s.StandbyBacklogs, lostSlots(rec),
		lagWarnings(rec, obs),
	)
}

// addFindings completes the result of nodeStatus with the state of the node's replication, disks and databases. upgrade
// may be nil.
func (s *NodeStatus) addFindings(rec *state.Record, obs state.Observed, upgrade *UpgradeStatus) {
	view := obs.Nodes[s.Name]
	s.addReplication(rec, obs)
	if outdated := outdatedReason(*s, rec, obs); outdated != "" && s.Healthy {
		s.Healthy, s.Reason = false, outdated
	}
	if obs.NeedsRestartToStream(rec, s.Name) {
		s.Reason = "it receives no WAL, and needs a restart because its binaries were replaced"
	}
	upgrade.describeFallback(s, view)
	if full, is := view.Report.FullDisk(); is && view.Reachable {
		s.Healthy, s.DiskFull, s.Reason = false, true, cmp.Or(s.Reason, "only "+full.String())
	}
	s.addConditions(rec.Spec, view)
	s.addDatabaseFindings(rec, view)
}

// statusNodes returns the nodes of the spec by ID, then the members that are not in the spec.
func statusNodes(rec *state.Record) []spec.Node {
	var nodes []spec.Node
	if rec.Spec != nil {
		nodes = spec.NodesByID(rec.Spec.Nodes)
	}
	for _, name := range slices.Sorted(maps.Keys(rec.Members)) {
		if !slices.ContainsFunc(nodes, func(n spec.Node) bool { return n.Name == name }) {
			nodes = append(nodes, spec.Node{Name: name, Host: rec.Members[name].Host})
		}
	}
	return nodes
}

func nodeStatus(n spec.Node, rec *state.Record, obs state.Observed, raft RaftStatus) NodeStatus {
	view := obs.Nodes[n.Name]
	view.Report = view.Report.Displayed()
	r := view.Report
	s := NodeStatus{
		Name: n.Name, Role: state.RoleUnknown, State: nodeState(view, rec.Assignments[n.Name]),
		Host: cmp.Or(rec.Assignments[n.Name].Server.Host, n.Host), Port: n.Ports.Postgres,
		Zone: n.Zone, Tags: n.Tags, Activity: r.Activity, LastSeen: -1, ManualPromotion: r.ManualPromotion, Kept: r.Kept,
		Certificates: r.Certificates, Pooler: r.Pooler, ReadPooler: r.ReadPooler,
	}
	if view.Reported {
		s.LastSeen = int64(view.SinceReport / time.Millisecond)
	}
	if _, member := rec.Members[n.Name]; !member {
		s.State = NodeAbsent
		s.Reason = "not a member yet: run ramd start --node " + n.Name + " on its host"
		return s
	}
	if !n.HasData() {
		s.Role = state.RoleWitness
		s.Healthy = view.Reachable
		s.Reason = reasonOf(view, raft)
		if n.IsWALWitness() {
			s.addWALStore(rec, obs)
		}
		return s
	}
	if view.RunsAsStandby() {
		s.Cache = r.Cache
	}
	s.addServer(rec, view, obs.Nodes[rec.Primary])
	s.addHealth(rec, obs, view, raft)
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
		s.Timeline, s.Binaries = r.Server.Timeline, r.Server.Binaries
		s.PendingRestart, s.ReplayPaused = len(r.Server.PendingRestart) > 0, r.Server.ReplayPaused
		if r.Server.ReplayWaitFor >= replayWaitLimit {
			s.ReplayWait = r.Server.ReplayWait
		}
		s.UndeclaredSlots = rec.Assignments[s.Name].UndeclaredSlots(r.Server)
	}
	if r.Server.LSN != 0 && r.Server.State == pg.ServerRunning {
		s.LSN, s.LagBytes = position(s.Name, view, primary)
		if s.ReplayLagBytes = s.LagBytes; s.LagBytes >= 0 && r.Server.Recovery {
			s.ReplayLagBytes = max(s.LagBytes, int64(state.ReplayLag(s.Name, r.Server, primary.Report.Server)))
		}
	}
	if s.Role == state.RoleStandby {
		s.Sync = "async"
		if set := rec.Sync.Current; set.K > 0 && slices.Contains(set.Members, s.Name) {
			s.Sync = "quorum"
		}
	}
}

// addHealth sets Healthy and Reason for a data node whose Role is set.
func (s *NodeStatus) addHealth(rec *state.Record, obs state.Observed, view state.NodeView, raft RaftStatus) {
	r, assigned, primary := view.Report, rec.Assignments[s.Name], obs.Nodes[rec.Primary]
	s.Reason = reasonOf(view, raft)
	if r.ManualPromotion != nil && view.Reachable {
		s.Reason = "it was promoted manually, and has writes that the primary lacks" // the remedy is in Status.Blocked
	}
	if r.Server.CrashRecoveryFor > 0 && s.Reason == "" {
		s.Reason = "PostgreSQL is recovering from the crash of one of its processes"
	}
	if s.State == NodeDemoted && s.Reason == "" {
		s.Reason = "old primary, stopped; it rejoins as a standby when there is a new primary"
	}
	switch s.Role {
	case state.RolePrimary:
		s.Healthy = assigned.Role() == state.RolePrimary && r.OpenToApplications()
		if !r.OpenToApplications() {
			s.Reason = cmp.Or(s.Reason, "it is closed to applications until it has prepared the logical slots")
		}
	case state.RoleStandby:
		s.Healthy = assigned.Role() == state.RoleStandby && view.StreamingFrom(assigned.Upstream())
		if assigned.Delay != 0 && !assigned.StopReceiver {
			s.Healthy = view.Follows(assigned)
		}
	}
	s.Healthy = s.Healthy && r.Data.State != pg.DirUnknown
	if !s.Healthy && s.Reason == "" {
		s.Reason = missingWALReason(s.Name, rec, view, primary)
	}
	if s.Reason == "" && s.Role == state.RoleStandby && assigned.Detached() {
		s.Reason = failover.NotPromisedReason(rec, obs, s.Name)
	}
	if !s.Healthy && s.Reason == "" && s.State == NodeRunning {
		s.Reason = unhealthyReason(s.Role, assigned, view.SinceReport)
	}
	// A standby does not try to connect while the archive has more WAL, so its last error may be long resolved.
	receiverFails := r.ReceiverError != "" && r.Problem == nil && !fetchesFromArchive(r)
	if !s.Healthy && view.Reachable && receiverFails {
		s.Reason = cmp.Or(s.Reason, "it receives no WAL") + ": " + r.ReceiverError
	}
}

// replayWaitLimit is how long replay waits before NodeStatus shows the reason.
const replayWaitLimit = 3 * time.Second

// reportLimit is the age at which a report no longer shows that a node is healthy. A node reports every second, and is
// considered unreachable slightly after this limit.
const reportLimit = 3 * time.Second

// outdatedReason returns the reason why a node's report may be stale, or an empty string. Other nodes detect the loss of a
// host before its reports are overdue: the voters miss a primary's heartbeats, and the primary loses its connection to
// a standby.
func outdatedReason(node NodeStatus, rec *state.Record, obs state.Observed) string {
	age, silence := obs.Nodes[node.Name].SinceReport, obs.Primary.SinceContact
	assigned, sender, name := rec.Assignments[node.Name], obs.Nodes[rec.SenderOf(node.Name)], "primary "+rec.Primary
	if assigned.Cascaded() {
		name = "standby " + assigned.Upstream().Node
	}
	switch {
	case age > reportLimit:
		return fmt.Sprintf("its last report is %s old", spec.Duration(age.Round(100*time.Millisecond)))
	case node.Name == rec.Primary && rec.Spec != nil && silence > rec.Spec.Failover.Detect.Std()/2:
		return fmt.Sprintf("it has sent no heartbeat for %s", spec.Duration(silence.Round(10*time.Millisecond)))
	case obs.Nodes[node.Name].Report.ReleasedTo != "": // a released standby replicates under another application name
	case obs.ReceiverHangs(rec, node.Name):
		return fmt.Sprintf("its WAL receiver hangs, and %s sends it no WAL: run ramctrl restart %s", name, node.Name)
	case node.Role != state.RoleStandby, assigned.Delay != 0:
	case sender.Running() && sender.SinceReport < age && !sender.Report.Server.SendsTo(node.Name):
		return name + " sends it no WAL"
	case assigned.Cascaded() && obs.StreamLost(assigned.Upstream().Node, rec.Primary):
		return fmt.Sprintf("its upstream, %s, receives no WAL", name)
	}
	return ""
}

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

// unhealthyReason returns the reason why a node is unhealthy although its server was running at its last report.
func unhealthyReason(role state.Role, assigned state.Assignment, sinceReport time.Duration) string {
	switch {
	case assigned.Role() == "" && role != "":
		return "it is not managed by ram until ramctrl apply adopts it"
	case role == state.RolePrimary && assigned.Detached():
		return "it accepts writes until it has stopped for the failover"
	case role == state.RolePrimary:
		// The old primary's host is often lost, but is not considered unreachable until later.
		return fmt.Sprintf("it was the primary when it last reported, %s ago, and is now assigned to be a standby",
			spec.Duration(sinceReport.Round(100*time.Millisecond)))
	case assigned.Upgrade() != nil && assigned.Detached() && assigned.Duty.Replay.CatchUpTo != 0:
		return "it takes part in a major upgrade"
	case assigned.StopReceiver:
		return state.ReplicationStopped
	case assigned.Spools():
		return "it replays a backlog of WAL; meanwhile its ramd spools new WAL and confirms commits"
	case assigned.Data.Spooled():
		return "it replays the WAL that its ramd has spooled, and then connects to the primary"
	case assigned.Detached():
		return "it has disconnected from the old primary, and waits for the new one"
	case assigned.Role() == state.RolePrimary:
		return "it is becoming the primary"
	case assigned.Upstream() != nil:
		return "it does not replicate from node " + assigned.Upstream().Node
	}
	return "it has no role in the cluster"
}

func reasonOf(view state.NodeView, raft RaftStatus) string {
	switch {
	case !view.Reported && !raft.HasQuorum:
		return "its state is not known without a Raft leader"
	case !view.Reported:
		return "its ramd has not reported yet"
	case !view.Reachable:
		return "its ramd does not respond"
	case view.Report.Problem != nil:
		return view.Report.Problem.Text
	}
	return ""
}

func nodeState(view state.NodeView, assigned state.Assignment) NodeState {
	if !view.Reachable {
		return NodeUnreachable
	}
	if a := view.Report.Activity; a != nil {
		switch a.Step {
		case state.StepClone:
			return NodeCloning
		case state.StepRestore:
			return NodeRestoring
		case state.StepRewind:
			return NodeRewinding
		}
	}
	switch view.Report.Server.State {
	case pg.ServerRunning:
		return NodeRunning
	case pg.ServerStarting, pg.ServerUnresponsive:
		return NodeStarting
	case pg.ServerUnknown:
		return NodeUnknown
	case pg.ServerStopped, pg.ServerStopping:
		if view.Report.Data.State == pg.DirUnknown {
			return NodeStopped
		}
	}
	if view.Report.Data.State != pg.DirCluster {
		return NodeAbsent
	}
	if assigned.Detached() && view.Report.Data.WasPrimary() {
		return NodeDemoted
	}
	return NodeStopped
}
