package httpapi

import (
	"context"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
)

// methods is a backend that records which of its methods are called.
type methods struct{ called []string }

// backend returns a backend with m as every service.
func (m *methods) backend() api.Backend {
	return api.Backend{
		Status: m, Events: m, Page: m, Spec: m, History: m, Source: m, Nodes: m, Runs: m, Pause: m, Operations: m,
		Failover: m, Upgrades: m, Backups: m, Jobs: m, Restore: m, Extract: m, Tokens: m, Secrets: m, Logs: m,
		Notify: m, Sessions: m, Activity: m, Daemon: m, Health: m,
	}
}

func record[T any](m *methods, name string) (out T, err error) {
	m.called = append(m.called, name)
	return out, nil
}

func (m *methods) Status(_ context.Context) (status.Status, error) {
	return record[status.Status](m, "Status")
}

func (m *methods) Barrier(_ context.Context) (api.BarrierResponse, error) {
	return record[api.BarrierResponse](m, "Barrier")
}

func (m *methods) Nodes(_ context.Context) ([]api.NodeInfo, error) {
	return record[[]api.NodeInfo](m, "Nodes")
}

func (m *methods) Overview(_ context.Context, _ *time.Location) (api.Overview, error) {
	return record[api.Overview](m, "Overview")
}

func (m *methods) Preview(_ context.Context, _ api.Action, _ string) (api.PreviewResponse, error) {
	return record[api.PreviewResponse](m, "Preview")
}

func (m *methods) Pending(_ context.Context) (api.PendingChange, error) {
	return record[api.PendingChange](m, "Pending")
}

func (m *methods) BackupOverview(_ context.Context) (api.BackupOverview, error) {
	return record[api.BackupOverview](m, "BackupOverview")
}

func (m *methods) RecoveryCommands(_ context.Context, _ string, _ api.Moment) (api.RecoveryCommands, error) {
	return record[api.RecoveryCommands](m, "RecoveryCommands")
}

func (m *methods) Replication(_ context.Context) (status.Replication, error) {
	return record[status.Replication](m, "Replication")
}

func (m *methods) SetReplication(_ context.Context, _ bool, _ api.ReplicationRequest) error {
	_, err := record[struct{}](m, "SetReplication")
	return err
}

func (m *methods) ResetSlot(_ context.Context, _ api.ResetSlotRequest) error {
	_, err := record[struct{}](m, "ResetSlot")
	return err
}

func (m *methods) Reserve(_ context.Context, _ api.ReserveRequest) (api.ReserveResponse, error) {
	return record[api.ReserveResponse](m, "Reserve")
}

func (m *methods) EndReservation(_ context.Context, _ api.EndReservationRequest) error {
	_, err := record[struct{}](m, "EndReservation")
	return err
}

func (m *methods) AddNode(_ context.Context, _ api.AddNodeRequest) (api.NodesChanged, error) {
	return record[api.NodesChanged](m, "AddNode")
}

func (m *methods) RemoveNode(_ context.Context, _ api.RemoveNodeRequest) (api.NodesChanged, error) {
	return record[api.NodesChanged](m, "RemoveNode")
}

func (m *methods) Plan(_ context.Context, _ api.PlanRequest) (api.PlanResponse, error) {
	return record[api.PlanResponse](m, "Plan")
}

func (m *methods) Apply(_ context.Context, _ api.ApplyRequest) (api.ApplyResponse, error) {
	return record[api.ApplyResponse](m, "Apply")
}

func (m *methods) Observed(_ context.Context) (api.ObservedFile, error) {
	return record[api.ObservedFile](m, "Observed")
}

func (m *methods) Spec(_ context.Context) (api.SpecResponse, error) {
	return record[api.SpecResponse](m, "Spec")
}

func (m *methods) History(_ context.Context) ([]state.Revision, error) {
	return record[[]state.Revision](m, "History")
}

func (m *methods) Revision(_ context.Context, _ uint64) (state.Revision, error) {
	return record[state.Revision](m, "Revision")
}

func (m *methods) Events(_ context.Context, _ uint64, _ int, _ time.Duration) (api.EventsResponse, error) {
	return record[api.EventsResponse](m, "Events")
}

func (m *methods) Drift(_ context.Context) (api.DriftResponse, error) {
	return record[api.DriftResponse](m, "Drift")
}

func (m *methods) Operations(_ context.Context) ([]state.Operation, error) {
	return record[[]state.Operation](m, "Operations")
}

func (m *methods) Operation(_ context.Context, _ uint64) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "Operation")
}

func (m *methods) CancelOperation(_ context.Context, _ api.CancelOperationRequest) (state.Operation, error) {
	return record[state.Operation](m, "CancelOperation")
}

func (m *methods) RehearseUpgrade(context.Context, api.RehearseRequest) (api.RehearseResponse, error) {
	return record[api.RehearseResponse](m, "RehearseUpgrade")
}

func (m *methods) FinalizeUpgrade(context.Context, api.UpgradeRequest) (api.UpgradeResponse, error) {
	return record[api.UpgradeResponse](m, "FinalizeUpgrade")
}

func (m *methods) RollBackUpgrade(context.Context, api.UpgradeRequest) (api.UpgradeResponse, error) {
	return record[api.UpgradeResponse](m, "RollBackUpgrade")
}

func (m *methods) AcknowledgeUpgrade(context.Context, api.AcknowledgeRequest) (api.AcknowledgeResponse, error) {
	return record[api.AcknowledgeResponse](m, "AcknowledgeUpgrade")
}

func (m *methods) RetryUpgrade(context.Context, api.UpgradeRequest) (api.UpgradeResponse, error) {
	return record[api.UpgradeResponse](m, "RetryUpgrade")
}

func (m *methods) UpgradeMinor(_ context.Context, _ api.MinorUpgradeRequest) (api.MinorUpgradeResponse, error) {
	return record[api.MinorUpgradeResponse](m, "UpgradeMinor")
}

func (m *methods) Runs(_ context.Context) ([]state.Run, error) {
	return record[[]state.Run](m, "Runs")
}

func (m *methods) Run(_ context.Context, _ uint64) (api.RunResponse, error) {
	return record[api.RunResponse](m, "Run")
}

func (m *methods) StartNodeAction(_ context.Context, _ state.Trigger, _ api.NodesRequest) (api.RunStarted, error) {
	return record[api.RunStarted](m, "StartNodeAction")
}

func (m *methods) Clean(_ context.Context, _ api.CleanRequest) (api.CleanResponse, error) {
	return record[api.CleanResponse](m, "Clean")
}

func (m *methods) RotateSecrets(_ context.Context, _ api.RotateSecretsRequest) (api.RotationStarted, error) {
	return record[api.RotationStarted](m, "RotateSecrets")
}

func (m *methods) Resume(_ context.Context, _ api.ResumeRequest) error {
	_, err := record[struct{}](m, "Resume")
	return err
}

func (m *methods) Pause(_ context.Context, _ api.PauseRequest) error {
	_, err := record[struct{}](m, "Pause")
	return err
}

func (m *methods) Credentials(_ context.Context) (api.Credentials, error) {
	return record[api.Credentials](m, "Credentials")
}

func (m *methods) Preflight(_ context.Context, _ state.FailoverKind, _ api.FailoverRequest) (dryrun.Preview, error) {
	return record[dryrun.Preview](m, "Preflight")
}

func (m *methods) Failover(_ context.Context, _ state.FailoverKind, _ api.FailoverRequest) (api.FailoverResponse, error) {
	return record[api.FailoverResponse](m, "Failover")
}

func (m *methods) CancelSwitchover(_ context.Context, _ api.CancelSwitchoverRequest) (api.CancelSwitchoverResponse, error) {
	return record[api.CancelSwitchoverResponse](m, "CancelSwitchover")
}

func (m *methods) Decision(_ context.Context, _ uint64) (api.DecisionResponse, error) {
	return record[api.DecisionResponse](m, "Decision")
}

func (m *methods) Backups(_ context.Context, _ string) ([]api.BackupInfo, error) {
	return record[[]api.BackupInfo](m, "Backups")
}

func (m *methods) Backup(_ context.Context, _, _ string) (api.BackupDetail, error) {
	return record[api.BackupDetail](m, "Backup")
}

func (m *methods) CreateBackup(_ context.Context, _ api.CreateBackupRequest) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "CreateBackup")
}

func (m *methods) VerifyBackup(_ context.Context, _ api.VerifyBackupRequest) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "VerifyBackup")
}

func (m *methods) KeepBackup(_ context.Context, _ api.KeepBackupRequest) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "KeepBackup")
}

func (m *methods) Restorable(_ context.Context, _ string) (api.Restorable, error) {
	return record[api.Restorable](m, "Restorable")
}

func (m *methods) Retention(_ context.Context, _ api.RetentionRequest) ([]api.RetainedBackup, error) {
	return record[[]api.RetainedBackup](m, "Retention")
}

func (m *methods) Extract(_ context.Context, _ api.ExtractRequest) (api.ExtractResponse, error) {
	return record[api.ExtractResponse](m, "Extract")
}

func (m *methods) ReadDump(_ context.Context, _ api.DumpRequest) (api.DumpChunk, error) {
	return record[api.DumpChunk](m, "ReadDump")
}

func (m *methods) DeleteDump(_ context.Context, _ api.DeleteDumpRequest) error {
	_, err := record[struct{}](m, "DeleteDump")
	return err
}

func (m *methods) DeleteBackups(_ context.Context, _ api.DeleteBackupsRequest) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "DeleteBackups")
}

func (m *methods) RestorePoint(_ context.Context, _ api.RestorePointRequest) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "RestorePoint")
}

func (m *methods) Restore(_ context.Context, _ api.RestoreRequest) (api.RestoreResponse, error) {
	return record[api.RestoreResponse](m, "Restore")
}

func (m *methods) ClaimRepository(_ context.Context, _ api.ClaimRepositoryRequest) (api.ClaimRepositoryResponse, error) {
	return record[api.ClaimRepositoryResponse](m, "ClaimRepository")
}

func (m *methods) Tokens(_ context.Context) ([]api.TokenInfo, error) {
	return record[[]api.TokenInfo](m, "Tokens")
}

func (m *methods) CreateToken(_ context.Context, _ api.CreateTokenRequest) (api.TokenResponse, error) {
	return record[api.TokenResponse](m, "CreateToken")
}

func (m *methods) RotateToken(_ context.Context, _ api.RotateTokenRequest) (api.TokenResponse, error) {
	return record[api.TokenResponse](m, "RotateToken")
}

func (m *methods) RevokeToken(_ context.Context, _ api.RevokeTokenRequest) error {
	_, err := record[struct{}](m, "RevokeToken")
	return err
}

func (m *methods) AuditLog(_ context.Context, _ api.AuditRequest) (api.AuditResponse, error) {
	return record[api.AuditResponse](m, "AuditLog")
}

func (m *methods) ReadLogs(context.Context, api.LogsRequest) (api.LogsResponse, error) {
	return record[api.LogsResponse](m, "ReadLogs")
}

func (m *methods) BugReport(context.Context) (api.BugReport, error) {
	return record[api.BugReport](m, "BugReport")
}

func (m *methods) RecentWork(context.Context, string, time.Time) (api.WorkResponse, error) {
	return record[api.WorkResponse](m, "RecentWork")
}

func (m *methods) ActivityHistory(context.Context, string, time.Duration) (api.ActivityHistory, error) {
	return record[api.ActivityHistory](m, "ActivityHistory")
}

func (m *methods) TopStatements(context.Context, api.StatementsRequest) (api.TopStatements, error) {
	return record[api.TopStatements](m, "TopStatements")
}

func (m *methods) Sizes(context.Context, api.SizesRequest) (api.Sizes, error) {
	return record[api.Sizes](m, "Sizes")
}

func (m *methods) Locks(context.Context) (api.Locks, error) { return record[api.Locks](m, "Locks") }

func (m *methods) Disks(context.Context) (api.Disks, error) { return record[api.Disks](m, "Disks") }

func (m *methods) Sessions(context.Context, string) (api.SessionsResponse, error) {
	return record[api.SessionsResponse](m, "Sessions")
}

func (m *methods) SignalSession(context.Context, string, pg.BackendSignal) error {
	_, err := record[struct{}](m, "SignalSession")
	return err
}

func (m *methods) TestNotify(_ context.Context, _ api.TestNotifyRequest) ([]api.NotifyTestResult, error) {
	return record[[]api.NotifyTestResult](m, "TestNotify")
}

func (m *methods) SetLogLevel(_ context.Context, _ api.LogLevelRequest) (api.LogLevelResponse, error) {
	return record[api.LogLevelResponse](m, "SetLogLevel")
}

func (m *methods) Info(_ context.Context) (api.Info, error) {
	return record[api.Info](m, "Info")
}

func (m *methods) TakeOver(_ context.Context, _ api.TakeoverRequest) (api.TakeoverResponse, error) {
	return record[api.TakeoverResponse](m, "TakeOver")
}

func (m *methods) Stop(_ context.Context, _ api.StopRequest) error {
	_, err := record[struct{}](m, "Stop")
	return err
}

func (m *methods) Health(_ context.Context) api.Health {
	m.called = append(m.called, "Health")
	return api.Health{}
}

func (m *methods) RamdHealth(_ context.Context) (api.RamdHealth, error) {
	return record[api.RamdHealth](m, "RamdHealth")
}

func (m *methods) RevisionDiff(_ context.Context, _, _ uint64) (api.RevisionDiff, error) {
	return record[api.RevisionDiff](m, "RevisionDiff")
}

func (m *methods) Source(_ context.Context) (api.SourceResponse, error) {
	return record[api.SourceResponse](m, "Source")
}

func (m *methods) CommitStatus(_ context.Context, _ string) (gitsync.CommitStatus, error) {
	return record[gitsync.CommitStatus](m, "CommitStatus")
}

func (m *methods) SyncSource(_ context.Context, _ api.SyncSourceRequest) error {
	_, err := record[struct{}](m, "SyncSource")
	return err
}

func (m *methods) SuspendSource(_ context.Context, _ api.SuspendSourceRequest) error {
	_, err := record[struct{}](m, "SuspendSource")
	return err
}

func (m *methods) ResumeSource(_ context.Context, _ api.ResumeSourceRequest) error {
	_, err := record[struct{}](m, "ResumeSource")
	return err
}

func (m *methods) ApproveCommit(_ context.Context, _ api.ApproveCommitRequest) error {
	_, err := record[struct{}](m, "ApproveCommit")
	return err
}
