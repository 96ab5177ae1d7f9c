package api

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Routes lists the routes for the server's handler, the audit log, README.md and the OpenAPI document. The endpoints
// for load balancers are in package httpapi.
//
// A route that is not internal is stable: see examples/guides/stability.md. So are the fields of its types in this
// package, unless they have the tag api:"internal". cmd/CHECKLISTS.md has the checklist for a new route.
var Routes = []Route{
	StatusRoute.route, NodesRoute.route, BarrierRoute.route, overviewRoute.route, previewRoute.route, eventsRoute.route,
	InfoRoute.route, SetLogLevelRoute.route, ClusterHealthRoute.route, AddNodeRoute.route, RemoveNodeRoute.route,
	ReplicationRoute.route, StopReplicationRoute.route, StartReplicationRoute.route, ResetSlotRoute.route,
	RamdHealthRoute.route, NodeHealthRoute.route, StopRoute.route,

	sessionsRoute.route, recentWorkRoute.route, cancelStatementRoute.route, terminateSessionRoute.route,
	logsRoute.route, BugReportRoute.route,

	activityHistoryRoute.route, topStatementsRoute.route, locksRoute.route, sizesRoute.route, DisksRoute.route,

	SpecRoute.route, HistoryRoute.route, RevisionRoute.route, revisionDiffRoute.route, PlanRoute.route,
	PendingRoute.route, ApplyRoute.route, ObservedRoute.route, TokensRoute.route, CreateTokenRoute.route,
	RotateTokenRoute.route, RevokeTokenRoute.route, auditRoute.route, CredentialsRoute.route,

	DriftRoute.route, OperationsRoute.route, OperationRoute.route, CancelOperationRoute.route, UpgradeMinorRoute.route,
	RehearseUpgradeRoute.route, FinalizeUpgradeRoute.route, RollBackUpgradeRoute.route, RetryUpgradeRoute.route,
	AcknowledgeUpgradeRoute.route,

	SourceRoute.route, commitStatusRoute.route, SyncSourceRoute.route, SuspendSourceRoute.route,
	ResumeSourceRoute.route, ApproveCommitRoute.route,

	RunsRoute.route, RunRoute.route, RestartRoute.route, ReloadRoute.route, ReinitRoute.route, RotateSecretsRoute.route,
	CleanRoute.route, ReserveRoute.route, EndReservationRoute.route, PauseRoute.route, ResumeRoute.route,

	TestNotifyRoute.route,

	preflightRoute.route, failoverRoute.route, switchoverRoute.route, CancelSwitchoverRoute.route, TakeOverRoute.route,
	decisionRoute.route,

	backupsRoute.route, backupRoute.route, restorableRoute.route, BackupOverviewRoute.route, recoveryCommandsRoute.route,
	CreateBackupRoute.route, VerifyBackupRoute.route, DeleteBackupsRoute.route,
	KeepBackupRoute.route, RetentionRoute.route, RestorePointRoute.route, RestoreRoute.route,
	ExtractRoute.route, DeleteDumpRoute.route, ClaimRepositoryRoute.route, dumpRoute.route,
}

// preflightTime is how long a server may wait for reconnecting standbys and check links before a switchover.
const preflightTime = 20 * time.Second

// planTime is how long a server may need to check a spec on the hosts.
const planTime = state.ComparisonTimeout + 35*time.Second

// The cluster and its nodes.
var (
	StatusRoute = read(StatusService.Status, Route{
		Path: "/status", Role: Viewer, ServedBy: PreferLeader,
		Summary: "Return the state of the cluster and of its nodes.",
	})
	NodesRoute = read(StatusService.Nodes, Route{
		Path: "/nodes", Role: Viewer, ServedBy: Leader,
		Summary: "List the nodes.",
	})
	// BarrierRoute does not wait for the checks that nodes run in the background, such as those of SQL objects and
	// backups. They keep their own intervals.
	BarrierRoute = read(StatusService.Barrier, Route{
		Path: "/barrier", Role: Viewer, ServedBy: Leader, Internal: true,
		Summary: "Wait up to 5 seconds for new observations of all nodes, so that later requests reflect a manual change.",
	})
	overviewRoute = query(overview, Route{
		Path: "/overview", Role: Viewer, ServedBy: PreferLeader, Internal: true,
		Query:   []string{"zone"},
		Summary: "Return the content of the live page.",
	})
	previewRoute = query(preview, Route{
		Path: "/preview/{action}", Role: Viewer, ServedBy: Leader, Internal: true,
		Query:   []string{"node"},
		Summary: "Preview a switchover, restart, pause, resume or backup.",
	})
	eventsRoute = query(events, Route{
		Path: EventsPath, Role: Viewer, ServedBy: Leader,
		Query:   []string{"after", "limit", "wait"},
		Summary: "List the latest events, wait for new ones, or stream them (Accept: text/event-stream).",
	})
	InfoRoute = read(DaemonService.Info, Route{
		Path: "/info", Role: Viewer, ServedBy: ThisNode,
		Summary: "Return the version, process and state of the ramd that receives the request.",
	})
	SetLogLevelRoute = body(LogService.SetLogLevel, Route{
		Path: "/log-level", Role: Operator, ServedBy: ThisNode, Idempotent: true, Internal: true,
		Summary: "Set the log level of one ramd or of all, until it is restarted.",
	})
	ClusterHealthRoute = read(clusterHealth, Route{
		Path: "/cluster/health", Role: Viewer, ServedBy: PreferLeader,
		Summary: "Check the health of the cluster and list its problems.",
	})
	AddNodeRoute = body(NodeService.AddNode, Route{
		Path: "/cluster/add-node", Role: Admin, ServedBy: Leader,
		Summary: "Add a node to the spec and apply it.",
	})
	RemoveNodeRoute = rawBody[RemoveNodeRequest](removeNode, Route{
		Path: "/cluster/remove-node", Role: Admin, ServedBy: Leader,
		Query:   []string{"node_id"},
		Summary: "Remove a node from the spec and apply it.",
	})
	ReplicationRoute = read(StatusService.Replication, Route{
		Path: "/replication/status", Role: Viewer, ServedBy: Leader,
		Summary: "Return the WAL positions of the standbys and the WAL retained by slots.",
	})
	StopReplicationRoute = command(setReplication(true), Route{
		Path: "/replication/stop", Role: Operator, ServedBy: Leader, Idempotent: true,
		Summary: "Stop replication to a standby until it is started again.",
	})
	StartReplicationRoute = command(setReplication(false), Route{
		Path: "/replication/start", Role: Operator, ServedBy: Leader, Idempotent: true,
		Summary: "Resume replication to a standby.",
	})
	// ResetSlotRoute responds before a declared slot has been created again.
	ResetSlotRoute = command(NodeService.ResetSlot, Route{
		Path: "/replication/reset", Role: Admin, ServedBy: Leader,
		Summary: "Reset a logical slot that is lost.",
	})
	RamdHealthRoute = read(HealthService.RamdHealth, Route{
		Path: "/health", Role: Public, ServedBy: ThisNode,
		Summary: "Check the health of the ramd that receives the request.",
	})
	NodeHealthRoute = read(nodeHealth, Route{
		Path: "/node/health", Role: Public, ServedBy: ThisNode,
		Summary: "Check the health of PostgreSQL on the node that receives the request.",
	})
	StopRoute = command(DaemonService.Stop, Route{
		Path: "/stop", Role: Admin, ServedBy: ThisNode,
		Summary: "Stop the ramd that receives the request.",
	})
)

// Sessions and logs.
var (
	sessionsRoute = query(sessions, Route{
		Path: "/sessions", Role: Viewer, ServedBy: ThisNode, Internal: true,
		Query:   []string{"node"},
		Summary: "List the sessions of all nodes, with their statements for the role admin.",
	})
	recentWorkRoute = query(recentWork, Route{
		Path: "/sessions/history", Role: Viewer, ServedBy: ThisNode, Internal: true,
		Query:   []string{"since", "node"},
		Summary: "List the top statements and wait events of the past, without literals.",
	})
	cancelStatementRoute = rawBody[SignalRequest](signalSession(false), Route{
		Path: "/sessions/{node}/{pid}/cancel", Role: Operator, ServedBy: ThisNode, Internal: true,
		Summary: "Cancel the statement of a session.",
	})
	terminateSessionRoute = rawBody[SignalRequest](signalSession(true), Route{
		Path: "/sessions/{node}/{pid}/terminate", Role: Operator, ServedBy: ThisNode, Internal: true,
		Summary: "Terminate a session.",
	})
	logsRoute = query(readLogs, Route{
		Path: "/logs", Role: Admin, ServedBy: ThisNode, Internal: true,
		Query:   []string{"since", "limit", "node", "source", "cursor"},
		Summary: "Return the merged logs of ramd, PostgreSQL and the pooler of all nodes.",
	})
	BugReportRoute = read(LogService.BugReport, Route{
		Path: "/bug-report", Role: Admin, ServedBy: PreferLeader, Internal: true,
		Summary: "Return the files for a bug report.",
		wait:    planTime,
	})
)

// The load and the disks.
var (
	activityHistoryRoute = query(activityHistory, Route{
		Path: "/activity/history", Role: Viewer, ServedBy: ThisNode,
		Query:   []string{"period", "node"},
		Summary: "Return the commits, lag, connections and wait events of up to a day, with failovers and changes.",
	})
	topStatementsRoute = query(topStatements, Route{
		Path: "/activity/statements", Role: Viewer, ServedBy: ThisNode,
		Query:   []string{"node", "limit", "watch"},
		Summary: "List the statements that have taken the most time, with their literals for the role admin.",
		wait:    MaxWatch + UsageTimeout,
	})
	locksRoute = read(ActivityService.Locks, Route{
		Path: "/activity/locks", Role: Viewer, ServedBy: ThisNode,
		Summary: "List the sessions that block others, and those that wait for them.",
	})
	sizesRoute = query(sizes, Route{
		Path: "/activity/sizes", Role: Viewer, ServedBy: ThisNode,
		Query:   []string{"node", "database", "limit"},
		Summary: "Measure the databases and their largest tables.",
		wait:    UsageTimeout,
	})
	DisksRoute = read(ActivityService.Disks, Route{
		Path: "/activity/disks", Role: Viewer, ServedBy: PreferLeader,
		Summary: "Return the free space of the nodes, and what retains their WAL.",
	})
)

// The spec, its history, and access.
var (
	SpecRoute = read(SpecService.Spec, Route{
		Path: "/spec", Role: Viewer, ServedBy: PreferLeader,
		Summary: "Return the current spec.",
	})
	// HistoryRoute returns the oldest revision first.
	HistoryRoute = read(HistoryService.History, Route{
		Path: "/history", Role: Viewer, ServedBy: PreferLeader,
		Summary: "List the revisions of the spec, without their specs.",
	})
	RevisionRoute = numbered(HistoryService.Revision, Route{
		Path: "/history/{number}", Role: Viewer, ServedBy: PreferLeader,
		Summary: "Return one revision with its spec.",
	})
	revisionDiffRoute = query(revisionDiff, Route{
		Path: "/history/{number}/diff", Role: Viewer, ServedBy: PreferLeader, Internal: true,
		Query:   []string{"from"},
		Summary: "Return the difference between a revision and another one, by default the one before it.",
	})
	PlanRoute = body(SpecService.Plan, Route{
		Path: "/plan", Role: Viewer, ServedBy: Leader, Idempotent: true,
		Summary: "Return the plan for a spec without applying it.",
		wait:    planTime,
	})
	PendingRoute = read(PageService.Pending, Route{
		Path: "/pending", Role: Viewer, ServedBy: Leader, Internal: true,
		Summary: "Return the change that is not applied yet, with its plan and the reasons why it waits.",
		wait:    planTime,
	})
	// ApplyRoute fails with ErrStalePlan if the cluster has changed since the Base of the request, and with ErrConflict
	// if the spec or its plan is rejected.
	ApplyRoute = body(SpecService.Apply, Route{
		Path: "/apply", Role: Admin, ServedBy: Leader,
		Summary: "Apply a spec.",
		wait:    planTime,
	})
	ObservedRoute = read(StatusService.Observed, Route{
		Path: "/observed", Role: Viewer, ServedBy: Leader, Internal: true,
		Summary: "Export the inputs of the planner, for offline planning.",
	})
	TokensRoute = read(TokenService.Tokens, Route{
		Path: "/tokens", Role: Admin, ServedBy: Leader,
		Summary: "List the tokens, without their secrets.",
	})
	CreateTokenRoute = body(TokenService.CreateToken, Route{
		Path: "/tokens/create", Role: Admin, ServedBy: Leader,
		Summary: "Create a token with a role.",
	})
	RotateTokenRoute = body(TokenService.RotateToken, Route{
		Path: "/tokens/rotate", Role: Admin, ServedBy: Leader,
		Summary: "Rotate a token; the old one can stay valid for a grace period.",
	})
	RevokeTokenRoute = command(TokenService.RevokeToken, Route{
		Path: "/tokens/revoke", Role: Admin, ServedBy: Leader,
		Summary: "Revoke a token.",
	})
	auditRoute = query(auditLog, Route{
		Path: "/audit", Role: Admin, ServedBy: ThisNode,
		Query:   []string{"since", "latest", "limit", "node"},
		Summary: "Return the merged audit logs of all nodes.",
	})
	CredentialsRoute = read(SecretService.Credentials, Route{
		Path: "/credentials", Role: Admin, ServedBy: PreferLeader,
		Summary: "Return the name and password of PostgreSQL's superuser.",
	})
)

// Operations and upgrades.
var (
	DriftRoute = read(StatusService.Drift, Route{
		Path: "/drift", Role: Viewer, ServedBy: Leader, Internal: true,
		Summary: "List the manual changes that are in effect or were recently reverted.",
		wait:    planTime,
	})
	OperationsRoute = read(OperationService.Operations, Route{
		Path: "/operations", Role: Viewer, ServedBy: Leader,
		Summary: "List the operations in progress and the latest finished ones.",
	})
	OperationRoute = numbered(OperationService.Operation, Route{
		Path: "/operations/{number}", Role: Viewer, ServedBy: Leader,
		Summary: "Return one operation with its progress.",
	})
	// CancelOperationRoute returns the operation, which is still in progress if it must first roll back.
	CancelOperationRoute = body(OperationService.CancelOperation, Route{
		Path: "/operations/cancel", Role: Operator, ServedBy: Leader,
		Summary: "Cancel an operation; a restore, an extraction or a change of retention requires the role admin.",
	})
	UpgradeMinorRoute = body(UpgradeService.UpgradeMinor, Route{
		Path: "/upgrade/minor", Role: Operator, ServedBy: Leader, Internal: true,
		Summary: "Start the operation that makes every server run the installed minor release.",
		wait:    preflightTime,
	})
	RehearseUpgradeRoute = body(UpgradeService.RehearseUpgrade, Route{
		Path: "/upgrade/rehearse", Role: Admin, ServedBy: Leader, Internal: true,
		Summary: "Start the checks and the rehearsal of a major upgrade, or return their state.",
	})
	FinalizeUpgradeRoute = body(UpgradeService.FinalizeUpgrade, Route{
		Path: "/upgrade/finalize", Role: Admin, ServedBy: Leader, Internal: true,
		Summary: "Upgrade the standby that a major upgrade has kept on the old version.",
	})
	RollBackUpgradeRoute = body(UpgradeService.RollBackUpgrade, Route{
		Path: "/upgrade/rollback", Role: Admin, ServedBy: Leader, Internal: true,
		Summary: "Return to the old major version, discarding the writes since the upgrade.",
	})
	RetryUpgradeRoute = body(UpgradeService.RetryUpgrade, Route{
		Path: "/upgrade/retry", Role: Admin, ServedBy: Leader, Internal: true,
		Summary: "Start a major upgrade again, after a failed check or a rollback.",
	})
	AcknowledgeUpgradeRoute = body(UpgradeService.AcknowledgeUpgrade, Route{
		Path: "/upgrade/acknowledge", Role: Admin, ServedBy: Leader, Internal: true,
		Summary: "Accept objects that a major upgrade may have left wrong, without a repair.",
	})
)

// The Git source.
var (
	SourceRoute = read(SourceService.Source, Route{
		Path: "/source", Role: Viewer, ServedBy: Leader,
		Summary: "Return the state of the Git source, and the plan of a commit that is not applied.",
		wait:    planTime,
	})
	commitStatusRoute = query(commitStatus, Route{
		Path: "/source/commits/{id}", Role: Viewer, ServedBy: Leader,
		Summary: "Return whether a commit is applied, pending or has failed.",
	})
	SyncSourceRoute = command(SourceService.SyncSource, Route{
		Path: "/source/sync", Role: Operator, ServedBy: Leader, Idempotent: true,
		Summary: "Start a fetch of the Git source.",
	})
	SuspendSourceRoute = command(SourceService.SuspendSource, Route{
		Path: "/source/suspend", Role: Operator, ServedBy: Leader, Idempotent: true,
		Summary: "Stop applying new commits.",
	})
	ResumeSourceRoute = command(SourceService.ResumeSource, Route{
		Path: "/source/resume", Role: Operator, ServedBy: Leader, Idempotent: true,
		Summary: "End a suspension of the Git source, and an override.",
	})
	ApproveCommitRoute = command(SourceService.ApproveCommit, Route{
		Path: "/source/approve", Role: Admin, ServedBy: Leader,
		Summary: "Approve the commit that awaits approval.",
	})
)

// Runs and maintenance.
var (
	// RunsRoute returns the oldest run first.
	RunsRoute = read(RunService.Runs, Route{
		Path: "/runs", Role: Viewer, ServedBy: Leader,
		Summary: "List the latest runs of plans.",
	})
	RunRoute = numbered(RunService.Run, Route{
		Path: "/runs/{number}", Role: Viewer, ServedBy: Leader,
		Summary: "Return one run with its progress.",
	})
	RestartRoute = body(onNodes(state.TriggerRestart), Route{
		Path: "/restart", Role: Operator, ServedBy: Leader,
		Summary: "Restart PostgreSQL on nodes, one at a time.",
	})
	ReloadRoute = body(onNodes(state.TriggerReload), Route{
		Path: "/reload", Role: Operator, ServedBy: Leader,
		Summary: "Reload PostgreSQL's configuration on nodes.",
	})
	ReinitRoute = body(onNodes(state.TriggerReinit), Route{
		Path: "/reinit", Role: Operator, ServedBy: Leader,
		Summary: "Re-clone a standby.",
		// The leader may wait for a deletion of backups, and then checks the backup.
		wait: 10 * time.Second,
	})
	RotateSecretsRoute = body(SecretService.RotateSecrets, Route{
		Path: "/secrets/rotate", Role: Admin, ServedBy: Leader, Internal: true,
		Summary: "Rotate the cluster's tokens and passwords.",
	})
	CleanRoute = body(NodeService.Clean, Route{
		Path: "/clean", Role: Admin, ServedBy: Leader, Internal: true,
		Summary: "Delete unused files that a node has retained.",
	})
	ReserveRoute = body(NodeService.Reserve, Route{
		Path: "/reserve", Role: Operator, ServedBy: Leader, Idempotent: true, Internal: true,
		Summary: "Check whether the host of a node can go down now, and reserve its turn.",
		// The leader checks the links, and waits for new observations.
		wait: preflightTime,
	})
	EndReservationRoute = command(NodeService.EndReservation, Route{
		Path: "/reserve/end", Role: Operator, ServedBy: Leader, Idempotent: true, Internal: true,
		Summary: "End the reservation of a node.",
	})
	PauseRoute = command(PauseService.Pause, Route{
		Path: "/pause", Role: Operator, ServedBy: Leader, Idempotent: true,
		Summary: "Pause automatic cluster management.",
	})
	ResumeRoute = command(PauseService.Resume, Route{
		Path: "/resume", Role: Operator, ServedBy: Leader, Idempotent: true,
		Summary: "Resume cluster management; the request may have to specify the primary.",
	})
)

// Notifications.
var (
	TestNotifyRoute = body(NotifyService.TestNotify, Route{
		Path: "/notify/test", Role: Operator, ServedBy: Leader, Internal: true,
		Summary: "Send a test message to the receivers of the spec's notify blocks.",
		wait:    notifyTestTime,
	})
)

// Changes of the primary.
var (
	preflightRoute = query(preflight, Route{
		Path: "/preflight/{cause}", Role: Viewer, ServedBy: Leader,
		Query:   []string{"to", "site", "accept_data_loss", "old_primary_stopped", "force", "at"},
		Summary: "Preview a failover or switchover.",
		wait:    preflightTime,
	})
	failoverRoute = body(changePrimary(state.KindFailover), Route{
		Path: "/failover", Role: Operator, ServedBy: Leader,
		Summary: "Promote a standby when the primary has failed.",
	})
	switchoverRoute = body(changePrimary(state.KindSwitchover), Route{
		Path: "/switchover", Role: Operator, ServedBy: Leader,
		Summary: "Switch over from a healthy primary to a standby, now or at a given time.",
		// The leader repeats the checks of the preflight.
		wait: preflightTime,
	})
	CancelSwitchoverRoute = body(FailoverService.CancelSwitchover, Route{
		Path: "/switchover/cancel", Role: Operator, ServedBy: Leader,
		Summary: "Cancel the scheduled switchover.",
	})
	// TakeOverRoute can also preview the takeover.
	TakeOverRoute = body(DaemonService.TakeOver, Route{
		Path: "/takeover", Role: Admin, ServedBy: ThisNode, Internal: true,
		Summary: "Make the site of the receiving node active, after the active site is lost.",
	})
	decisionRoute = query(decision, Route{
		Path: "/decisions/{event}", Role: Viewer, ServedBy: Leader, Internal: true,
		Summary: "Explain the choice of a primary that an event reports, or the latest one.",
	})
)

// Backups.
var (
	backupsRoute = query(backups, Route{
		Path: "/backups", Role: Viewer, ServedBy: Leader,
		Query:   []string{"repository"},
		Summary: "List the backups in one repository or in all.",
	})
	backupRoute = query(backup, Route{
		Path: "/backups/{id}", Role: Viewer, ServedBy: Leader,
		Query:   []string{"repository"},
		Summary: "Return one backup with its recovery range.",
		// The server lists the WAL since the backup, as for a restore.
		wait: time.Minute,
	})
	restorableRoute = query(restorable, Route{
		Path: "/backup/restorable", Role: Viewer, ServedBy: Leader, Internal: true,
		Query:   []string{"repository"},
		Summary: "List the periods that can be restored, and the damage that limits them.",
		// The server lists the whole archive.
		wait: time.Minute,
	})
	BackupOverviewRoute = read(PageService.BackupOverview, Route{
		Path: "/backup/overview", Role: Viewer, ServedBy: Leader, Internal: true,
		Summary: "Return the restorable periods, gaps, backups and restore points of each repository.",
		wait:    time.Minute,
	})
	recoveryCommandsRoute = query(recoveryCommands, Route{
		Path: "/backup/commands", Role: Viewer, ServedBy: Leader, Internal: true,
		Query:   []string{"repository", "time", "point", "backup"},
		Summary: "Return the commands that open and restore a time, a restore point or the end of a backup.",
		wait:    time.Minute,
	})
	CreateBackupRoute = body(JobService.CreateBackup, Route{
		Path: "/backup", Role: Operator, ServedBy: Leader,
		Summary: "Start a backup.",
	})
	VerifyBackupRoute = body(JobService.VerifyBackup, Route{
		Path: "/backup/verify", Role: Operator, ServedBy: Leader,
		Summary: "Start verifying a backup, by default with a test restore.",
	})
	DeleteBackupsRoute = body(JobService.DeleteBackups, Route{
		Path: "/backup/delete", Role: Admin, ServedBy: Leader,
		Summary: "Delete backups.",
	})
	KeepBackupRoute = body(JobService.KeepBackup, Route{
		Path: "/backup/keep", Role: Admin, ServedBy: Leader,
		Summary: "Set or clear the time until which a backup is kept.",
	})
	// RetentionRoute returns the oldest backup first.
	RetentionRoute = body(BackupService.Retention, Route{
		Path: "/backup/retention", Role: Viewer, ServedBy: Leader, Idempotent: true, Internal: true,
		Summary: "Explain why each backup is kept, or preview another policy.",
	})
	RestorePointRoute = body(JobService.RestorePoint, Route{
		Path: "/backup/point", Role: Operator, ServedBy: Leader,
		Summary: "Create a named restore point.",
	})
	// RestoreRoute only returns the plan in a dry run.
	RestoreRoute = body(RestoreService.Restore, Route{
		Path: "/backup/restore", Role: Admin, ServedBy: Leader,
		Summary: "Restore the whole cluster to a point in time.",
		// The leader reads the archived WAL before it responds.
		wait: time.Minute,
	})
	ExtractRoute = body(ExtractService.Extract, Route{
		Path: "/backup/extract", Role: Admin, ServedBy: Leader, Internal: true,
		Summary: "Start recovering one table, schema or database.",
		// The leader lists the archived WAL and reads the backup's catalogs before it responds.
		wait: 2 * time.Minute,
	})
	DeleteDumpRoute = command(ExtractService.DeleteDump, Route{
		Path: "/backup/dump/delete", Role: Admin, ServedBy: Leader, Idempotent: true, Internal: true,
		Summary: "Delete the dump of an extraction.",
	})
	ClaimRepositoryRoute = body(BackupService.ClaimRepository, Route{
		Path: "/backup/takeover", Role: Admin, ServedBy: Leader, Internal: true,
		Summary: "Claim a repository for this cluster.",
		// The primary first compares its WAL with the archive, for up to a minute.
		wait: time.Minute,
	})
	dumpRoute = query(readDump, Route{
		Path: "/operations/{number}/dump", Role: Admin, ServedBy: Leader, Internal: true,
		Query:   []string{"offset"},
		Summary: "Return a part of the dump of an extraction.",
		wait:    time.Minute,
	})
)
