package api

import (
	"context"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
)

// Backend holds the services that execute requests, one per resource. Routes maps each request to a method of a
// service, and determines the node on which that method runs. HTTPStatus maps errors to status codes. A service may be
// nil only if no request can reach it.
type Backend struct {
	Status     StatusService
	Events     EventService
	Page       PageService
	Spec       SpecService
	History    HistoryService
	Source     SourceService
	Nodes      NodeService
	Runs       RunService
	Pause      PauseService
	Operations OperationService
	Failover   FailoverService
	Upgrades   UpgradeService
	Backups    BackupService
	Jobs       JobService
	Restore    RestoreService
	Extract    ExtractService
	Tokens     TokenService
	Secrets    SecretService
	Logs       LogService
	Sessions   SessionService
	Activity   ActivityService
	Notify     NotifyService
	Daemon     DaemonService
	Health     HealthService
}

// StatusService reports the observed state of the cluster.
type StatusService interface {
	Status(ctx context.Context) (status.Status, error)
	Nodes(ctx context.Context) ([]NodeInfo, error)
	// Barrier waits up to 5 seconds until every reachable node has observed its host again.
	Barrier(ctx context.Context) (BarrierResponse, error)
	Replication(ctx context.Context) (status.Replication, error)
	// Drift returns the manual changes that are in effect or were recently reverted.
	Drift(ctx context.Context) (DriftResponse, error)
	Observed(ctx context.Context) (ObservedFile, error)
}

// EventService reads the event log.
type EventService interface {
	// Events returns at most limit events whose numbers are greater than after, or the latest events if after is zero.
	// If there are no such events, it blocks until one occurs or the duration wait has passed.
	Events(ctx context.Context, after uint64, limit int, wait time.Duration) (EventsResponse, error)
}

// PageService renders the content of the live page.
type PageService interface {
	// Overview returns the content of the live page, with times in zone.
	Overview(ctx context.Context, zone *time.Location) (Overview, error)
	// Preview describes the effect of an action. node is empty if the action applies to no node or to all nodes.
	Preview(ctx context.Context, action Action, node string) (PreviewResponse, error)
	// Pending returns the next change of the cluster. With an admin token, the hosts check a commit that awaits approval.
	Pending(ctx context.Context) (PendingChange, error)
	// BackupOverview lists all repositories.
	BackupOverview(ctx context.Context) (BackupOverview, error)
	// RecoveryCommands returns no error for a moment that cannot be restored; the response has the reason. repository
	// may be empty if the spec has only one.
	RecoveryCommands(ctx context.Context, repository string, m Moment) (RecoveryCommands, error)
}

// SpecService reads, plans and applies the spec.
type SpecService interface {
	Spec(ctx context.Context) (SpecResponse, error)
	Plan(ctx context.Context, r PlanRequest) (PlanResponse, error)
	Apply(ctx context.Context, r ApplyRequest) (ApplyResponse, error)
}

// HistoryService reads the revisions of the spec.
type HistoryService interface {
	History(ctx context.Context) ([]state.Revision, error)
	Revision(ctx context.Context, number uint64) (state.Revision, error)
	// RevisionDiff returns the difference between two revisions.
	RevisionDiff(ctx context.Context, from, to uint64) (RevisionDiff, error)
}

// SourceService controls synchronization with the Git source. Its methods fail with status 409 if the cluster has none.
type SourceService interface {
	Source(ctx context.Context) (SourceResponse, error)
	CommitStatus(ctx context.Context, commit string) (gitsync.CommitStatus, error)
	SyncSource(ctx context.Context, r SyncSourceRequest) error
	SuspendSource(ctx context.Context, r SuspendSourceRequest) error
	ResumeSource(ctx context.Context, r ResumeSourceRequest) error
	ApproveCommit(ctx context.Context, r ApproveCommitRequest) error
}

// NodeService adds, removes and maintains single nodes.
type NodeService interface {
	// AddNode and RemoveNode edit the current spec and apply it.
	AddNode(ctx context.Context, r AddNodeRequest) (NodesChanged, error)
	RemoveNode(ctx context.Context, r RemoveNodeRequest) (NodesChanged, error)
	SetReplication(ctx context.Context, stopped bool, r ReplicationRequest) error
	ResetSlot(ctx context.Context, r ResetSlotRequest) error
	// Reserve returns no error if the host must not go down; the response has the reasons.
	Reserve(ctx context.Context, r ReserveRequest) (ReserveResponse, error)
	EndReservation(ctx context.Context, r EndReservationRequest) error
	// Clean deletes unused files that a node has retained.
	Clean(ctx context.Context, r CleanRequest) (CleanResponse, error)
}

// RunService starts runs and reports their progress.
type RunService interface {
	Runs(ctx context.Context) ([]state.Run, error)
	Run(ctx context.Context, id uint64) (RunResponse, error)
	// StartNodeAction restarts, reloads or reinitializes nodes.
	StartNodeAction(ctx context.Context, cause state.Trigger, r NodesRequest) (RunStarted, error)
}

// PauseService pauses and resumes automatic management.
type PauseService interface {
	Pause(ctx context.Context, r PauseRequest) error
	Resume(ctx context.Context, r ResumeRequest) error
}

// OperationService lists and cancels operations of all kinds.
type OperationService interface {
	Operations(ctx context.Context) ([]state.Operation, error)
	Operation(ctx context.Context, id uint64) (OperationResponse, error)
	CancelOperation(ctx context.Context, r CancelOperationRequest) (state.Operation, error)
}

// FailoverService changes the primary, and explains such changes.
type FailoverService interface {
	// Preflight is a dry run of Failover.
	Preflight(ctx context.Context, cause state.FailoverKind, r FailoverRequest) (dryrun.Preview, error)
	Failover(ctx context.Context, cause state.FailoverKind, r FailoverRequest) (FailoverResponse, error)
	CancelSwitchover(ctx context.Context, r CancelSwitchoverRequest) (CancelSwitchoverResponse, error)
	// Decision explains the choice of a primary in the given event. Event zero selects the latest choice, or the one in
	// progress.
	Decision(ctx context.Context, event uint64) (DecisionResponse, error)
}

// UpgradeService controls minor and major upgrades of PostgreSQL.
type UpgradeService interface {
	UpgradeMinor(ctx context.Context, r MinorUpgradeRequest) (MinorUpgradeResponse, error)
	RehearseUpgrade(ctx context.Context, r RehearseRequest) (RehearseResponse, error)
	FinalizeUpgrade(ctx context.Context, r UpgradeRequest) (UpgradeResponse, error)
	RollBackUpgrade(ctx context.Context, r UpgradeRequest) (UpgradeResponse, error)
	RetryUpgrade(ctx context.Context, r UpgradeRequest) (UpgradeResponse, error)
	AcknowledgeUpgrade(ctx context.Context, r AcknowledgeRequest) (AcknowledgeResponse, error)
}

// BackupService describes the backups in repositories, and claims repositories.
type BackupService interface {
	Backups(ctx context.Context, repository string) ([]BackupInfo, error)
	Backup(ctx context.Context, repository, id string) (BackupDetail, error)
	Restorable(ctx context.Context, repository string) (Restorable, error)
	Retention(ctx context.Context, r RetentionRequest) ([]RetainedBackup, error)
	ClaimRepository(ctx context.Context, r ClaimRepositoryRequest) (ClaimRepositoryResponse, error)
}

// JobService starts the operations that run backup jobs.
type JobService interface {
	CreateBackup(ctx context.Context, r CreateBackupRequest) (OperationResponse, error)
	VerifyBackup(ctx context.Context, r VerifyBackupRequest) (OperationResponse, error)
	DeleteBackups(ctx context.Context, r DeleteBackupsRequest) (OperationResponse, error)
	KeepBackup(ctx context.Context, r KeepBackupRequest) (OperationResponse, error)
	RestorePoint(ctx context.Context, r RestorePointRequest) (OperationResponse, error)
}

// RestoreService starts a point-in-time restore of the cluster.
type RestoreService interface {
	Restore(ctx context.Context, r RestoreRequest) (RestoreResponse, error)
}

// ExtractService starts extractions, and transfers their dumps.
type ExtractService interface {
	Extract(ctx context.Context, r ExtractRequest) (ExtractResponse, error)
	ReadDump(ctx context.Context, r DumpRequest) (DumpChunk, error)
	DeleteDump(ctx context.Context, r DeleteDumpRequest) error
}

// TokenService manages API tokens.
type TokenService interface {
	Tokens(ctx context.Context) ([]TokenInfo, error)
	CreateToken(ctx context.Context, r CreateTokenRequest) (TokenResponse, error)
	RotateToken(ctx context.Context, r RotateTokenRequest) (TokenResponse, error)
	RevokeToken(ctx context.Context, r RevokeTokenRequest) error
}

// SecretService returns and rotates the cluster's own credentials.
type SecretService interface {
	Credentials(ctx context.Context) (Credentials, error)
	// RotateSecrets starts rotating the cluster's tokens and passwords.
	RotateSecrets(ctx context.Context, r RotateSecretsRequest) (RotationStarted, error)
}

// LogService reads the members' logs and audit logs, and sets their log levels.
type LogService interface {
	// AuditLog returns the merged audit logs of the nodes.
	AuditLog(ctx context.Context, r AuditRequest) (AuditResponse, error)
	// SetLogLevel sets the log level of one ramd or of all.
	SetLogLevel(ctx context.Context, r LogLevelRequest) (LogLevelResponse, error)
	// ReadLogs returns the merged logs of ramd, PostgreSQL, its guard and the pooler.
	ReadLogs(ctx context.Context, r LogsRequest) (LogsResponse, error)
	// BugReport returns ramd's logs with the spec, the status and the events.
	BugReport(ctx context.Context) (BugReport, error)
}

// SessionService lists and ends the sessions of the PostgreSQL servers.
type SessionService interface {
	// Sessions returns the sessions of one node, or of all data nodes if node is empty.
	Sessions(ctx context.Context, node string) (SessionsResponse, error)
	// RecentWork summarizes their sessions since a time.
	RecentWork(ctx context.Context, node string, since time.Time) (WorkResponse, error)
	// SignalSession fails with status 409 if the signal is unsafe or useless.
	SignalSession(ctx context.Context, node string, s pg.BackendSignal) error
}

// ActivityService reports the load of the servers, and what fills their disks. The first three methods fail with status
// 409 until all members have a ramd that supports them.
type ActivityService interface {
	// ActivityHistory returns the load of one node or, if node is empty, of the primary at each time.
	ActivityHistory(ctx context.Context, node string, period time.Duration) (ActivityHistory, error)
	TopStatements(ctx context.Context, r StatementsRequest) (TopStatements, error)
	Sizes(ctx context.Context, r SizesRequest) (Sizes, error)
	Locks(ctx context.Context) (Locks, error)
	Disks(ctx context.Context) (Disks, error)
}

// NotifyService tests the delivery of notifications.
type NotifyService interface {
	// TestNotify sends a test message to the receivers of notify blocks.
	TestNotify(ctx context.Context, r TestNotifyRequest) ([]NotifyTestResult, error)
}

// DaemonService describes and controls the ramd that receives the request.
type DaemonService interface {
	Info(ctx context.Context) (Info, error)
	Stop(ctx context.Context, r StopRequest) error
	// TakeOver makes this ramd found a new Raft group for its site.
	TakeOver(ctx context.Context, r TakeoverRequest) (TakeoverResponse, error)
}

// HealthService checks the node that receives the request. Its routes need no token.
type HealthService interface {
	Health(ctx context.Context) Health
	RamdHealth(ctx context.Context) (RamdHealth, error)
}
