package api

import (
	"context"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
)

// Backend executes requests. Routes maps each request to a method, and determines the node on which that method runs.
// HTTPStatus maps errors to status codes.
type Backend interface {
	Status(ctx context.Context) (status.Status, error)
	Nodes(ctx context.Context) ([]NodeInfo, error)
	// Overview returns the content of the live page, with times in zone.
	Overview(ctx context.Context, zone *time.Location) (Overview, error)
	// Preview describes the effect of an action. node is empty if the action applies to no node or to all nodes.
	Preview(ctx context.Context, action Action, node string) (PreviewResponse, error)
	Replication(ctx context.Context) (status.Replication, error)
	SetReplication(ctx context.Context, stopped bool, r ReplicationRequest) error
	// AddNode and RemoveNode edit the current spec and apply it.
	AddNode(ctx context.Context, r AddNodeRequest) (NodesChanged, error)
	RemoveNode(ctx context.Context, r RemoveNodeRequest) (NodesChanged, error)
	Plan(ctx context.Context, r PlanRequest) (PlanResponse, error)
	Apply(ctx context.Context, r ApplyRequest) (ApplyResponse, error)
	Observed(ctx context.Context) (ObservedFile, error)
	Spec(ctx context.Context) (SpecResponse, error)
	// Drift returns the manual changes that are in effect or were recently reverted.
	Drift(ctx context.Context) (DriftResponse, error)
	History(ctx context.Context) ([]state.Revision, error)
	Revision(ctx context.Context, number uint64) (state.Revision, error)
	// Events returns at most limit events whose numbers are greater than after, or the latest events if after is zero.
	// If there are no such events, it blocks until one occurs or the duration wait has passed.
	Events(ctx context.Context, after uint64, limit int, wait time.Duration) (EventsResponse, error)
	Operations(ctx context.Context) ([]state.Operation, error)
	Operation(ctx context.Context, id uint64) (OperationResponse, error)
	CancelOperation(ctx context.Context, r CancelOperationRequest) (state.Operation, error)
	UpgradeMinor(ctx context.Context, r MinorUpgradeRequest) (MinorUpgradeResponse, error)
	RehearseUpgrade(ctx context.Context, r RehearseRequest) (RehearseResponse, error)
	FinalizeUpgrade(ctx context.Context, r UpgradeRequest) (UpgradeResponse, error)
	RollBackUpgrade(ctx context.Context, r UpgradeRequest) (UpgradeResponse, error)
	RetryUpgrade(ctx context.Context, r UpgradeRequest) (UpgradeResponse, error)
	Runs(ctx context.Context) ([]state.Run, error)
	Run(ctx context.Context, id uint64) (RunResponse, error)
	// StartNodeAction restarts, reloads or reinitializes nodes.
	StartNodeAction(ctx context.Context, cause state.Trigger, r NodesRequest) (RunStarted, error)
	// Clean deletes unused files that a node has retained.
	Clean(ctx context.Context, r CleanRequest) (CleanResponse, error)
	// RotateSecrets starts rotating the cluster's tokens and passwords.
	RotateSecrets(ctx context.Context, r RotateSecretsRequest) (RotationStarted, error)
	Pause(ctx context.Context, r PauseRequest) error
	Resume(ctx context.Context, r ResumeRequest) error
	Credentials(ctx context.Context) (Credentials, error)

	// RevisionDiff returns the difference between two revisions.
	RevisionDiff(ctx context.Context, from, to uint64) (RevisionDiff, error)
	// Source, CommitStatus and the four methods that follow them fail with status 409 if the cluster has no Git source.
	Source(ctx context.Context) (SourceResponse, error)
	CommitStatus(ctx context.Context, commit string) (gitsync.CommitStatus, error)
	SyncSource(ctx context.Context, r SyncSourceRequest) error
	SuspendSource(ctx context.Context, r SuspendSourceRequest) error
	ResumeSource(ctx context.Context, r ResumeSourceRequest) error
	ApproveCommit(ctx context.Context, r ApproveCommitRequest) error

	// Preflight is a dry run of Failover.
	Preflight(ctx context.Context, cause state.FailoverKind, r FailoverRequest) (failover.Preview, error)
	Failover(ctx context.Context, cause state.FailoverKind, r FailoverRequest) (FailoverResponse, error)
	CancelSwitchover(ctx context.Context, r CancelSwitchoverRequest) (CancelSwitchoverResponse, error)
	// Decision explains the choice of a primary in the given event. Event zero selects the latest choice, or the one in
	// progress.
	Decision(ctx context.Context, event uint64) (DecisionResponse, error)

	Backups(ctx context.Context, repository string) ([]BackupInfo, error)
	Backup(ctx context.Context, repository, id string) (BackupDetail, error)
	CreateBackup(ctx context.Context, r CreateBackupRequest) (JobResponse, error)
	VerifyBackup(ctx context.Context, r VerifyBackupRequest) (JobResponse, error)
	DeleteBackups(ctx context.Context, r DeleteBackupsRequest) (JobResponse, error)
	KeepBackup(ctx context.Context, r KeepBackupRequest) (JobResponse, error)
	Retention(ctx context.Context, r RetentionRequest) ([]RetainedBackup, error)
	RestorePoint(ctx context.Context, r RestorePointRequest) (JobResponse, error)
	CancelJob(ctx context.Context, r CancelJobRequest) (JobResponse, error)
	Restore(ctx context.Context, r RestoreRequest) (RestoreResponse, error)
	Extract(ctx context.Context, r ExtractRequest) (ExtractResponse, error)
	ReadDump(ctx context.Context, r DumpRequest) (DumpChunk, error)
	DeleteDump(ctx context.Context, r DeleteDumpRequest) error
	ClaimRepository(ctx context.Context, r ClaimRepositoryRequest) (ClaimRepositoryResponse, error)
	Jobs(ctx context.Context) ([]JobResponse, error)
	Job(ctx context.Context, id uint64) (JobResponse, error)

	Tokens(ctx context.Context) ([]TokenInfo, error)
	CreateToken(ctx context.Context, r CreateTokenRequest) (TokenResponse, error)
	RotateToken(ctx context.Context, r RotateTokenRequest) (TokenResponse, error)
	RevokeToken(ctx context.Context, r RevokeTokenRequest) error
	// AuditLog returns the merged audit logs of the nodes.
	AuditLog(ctx context.Context, r AuditRequest) (AuditResponse, error)

	// TestNotify sends a test message to the receivers of notify blocks.
	TestNotify(ctx context.Context, r TestNotifyRequest) ([]NotifyTestResult, error)

	// SetLogLevel sets the log level of one ramd or of all.
	SetLogLevel(ctx context.Context, r LogLevelRequest) (LogLevelResponse, error)

	// Info, Stop, Health and RamdHealth apply to the ramd that receives the request.
	Info(ctx context.Context) (Info, error)
	Stop(ctx context.Context, r StopRequest) error
	Health(ctx context.Context) Health
	RamdHealth(ctx context.Context) (RamdHealth, error)
}
