// Package backendtest provides a fake backend for tests of the HTTP API.
package backendtest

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

// Methods is a backend that records which of its methods are called. Each returns zero values. It is not safe for
// concurrent use.
type Methods struct{ Called []string }

// Backend returns a backend with m as every service.
func (m *Methods) Backend() api.Backend {
	return api.Backend{
		Status: m, Events: m, Page: m, Spec: m, History: m, Source: m, Nodes: m, Runs: m, Pause: m, Operations: m,
		Failover: m, Upgrades: m, Backups: m, Jobs: m, Restore: m, Extract: m, Tokens: m, Secrets: m, Logs: m,
		Notify: m, Sessions: m, Activity: m, Daemon: m, Health: m,
	}
}

func record[T any](m *Methods, name string) (out T, err error) {
	m.Called = append(m.Called, name)
	return out, nil
}

func (m *Methods) Status(_ context.Context) (status.Status, error) {
	return record[status.Status](m, "Status")
}

func (m *Methods) Barrier(_ context.Context) (api.BarrierResponse, error) {
	return record[api.BarrierResponse](m, "Barrier")
}

func (m *Methods) Nodes(_ context.Context) ([]api.NodeInfo, error) {
	return record[[]api.NodeInfo](m, "Nodes")
}

func (m *Methods) Overview(_ context.Context, _ *time.Location) (api.Overview, error) {
	return record[api.Overview](m, "Overview")
}

func (m *Methods) Preview(_ context.Context, _ api.Action, _ string) (api.PreviewResponse, error) {
	return record[api.PreviewResponse](m, "Preview")
}

func (m *Methods) Pending(_ context.Context) (api.PendingChange, error) {
	return record[api.PendingChange](m, "Pending")
}

func (m *Methods) BackupOverview(_ context.Context) (api.BackupOverview, error) {
	return record[api.BackupOverview](m, "BackupOverview")
}

func (m *Methods) RecoveryCommands(_ context.Context, _ string, _ api.Moment) (api.RecoveryCommands, error) {
	return record[api.RecoveryCommands](m, "RecoveryCommands")
}

func (m *Methods) Replication(_ context.Context) (status.Replication, error) {
	return record[status.Replication](m, "Replication")
}

func (m *Methods) SetReplication(_ context.Context, _ bool, _ api.ReplicationRequest) error {
	_, err := record[struct{}](m, "SetReplication")
	return err
}

func (m *Methods) ResetSlot(_ context.Context, _ api.ResetSlotRequest) error {
	_, err := record[struct{}](m, "ResetSlot")
	return err
}

func (m *Methods) Reserve(_ context.Context, _ api.ReserveRequest) (api.ReserveResponse, error) {
	return record[api.ReserveResponse](m, "Reserve")
}

func (m *Methods) EndReservation(_ context.Context, _ api.EndReservationRequest) error {
	_, err := record[struct{}](m, "EndReservation")
	return err
}

func (m *Methods) AddNode(_ context.Context, _ api.AddNodeRequest) (api.NodesChanged, error) {
	return record[api.NodesChanged](m, "AddNode")
}

func (m *Methods) RemoveNode(_ context.Context, _ api.RemoveNodeRequest) (api.NodesChanged, error) {
	return record[api.NodesChanged](m, "RemoveNode")
}

func (m *Methods) Plan(_ context.Context, _ api.PlanRequest) (api.PlanResponse, error) {
	return record[api.PlanResponse](m, "Plan")
}

func (m *Methods) Apply(_ context.Context, _ api.ApplyRequest) (api.ApplyResponse, error) {
	return record[api.ApplyResponse](m, "Apply")
}

func (m *Methods) Observed(_ context.Context) (api.ObservedFile, error) {
	return record[api.ObservedFile](m, "Observed")
}

func (m *Methods) Spec(_ context.Context) (api.SpecResponse, error) {
	return record[api.SpecResponse](m, "Spec")
}

func (m *Methods) History(_ context.Context) ([]state.Revision, error) {
	return record[[]state.Revision](m, "History")
}

func (m *Methods) Revision(_ context.Context, _ uint64) (state.Revision, error) {
	return record[state.Revision](m, "Revision")
}

func (m *Methods) Events(_ context.Context, _ uint64, _ int, _ time.Duration) (api.EventsResponse, error) {
	return record[api.EventsResponse](m, "Events")
}

func (m *Methods) Drift(_ context.Context) (api.DriftResponse, error) {
	return record[api.DriftResponse](m, "Drift")
}

func (m *Methods) Operations(_ context.Context) ([]state.Operation, error) {
	return record[[]state.Operation](m, "Operations")
}

func (m *Methods) Operation(_ context.Context, _ uint64) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "Operation")
}

func (m *Methods) CancelOperation(_ context.Context, _ api.CancelOperationRequest) (state.Operation, error) {
	return record[state.Operation](m, "CancelOperation")
}

func (m *Methods) RehearseUpgrade(context.Context, api.RehearseRequest) (api.RehearseResponse, error) {
	return record[api.RehearseResponse](m, "RehearseUpgrade")
}

func (m *Methods) FinalizeUpgrade(context.Context, api.UpgradeRequest) (api.UpgradeResponse, error) {
	return record[api.UpgradeResponse](m, "FinalizeUpgrade")
}

func (m *Methods) RollBackUpgrade(context.Context, api.UpgradeRequest) (api.UpgradeResponse, error) {
	return record[api.UpgradeResponse](m, "RollBackUpgrade")
}

func (m *Methods) AcknowledgeUpgrade(context.Context, api.AcknowledgeRequest) (api.AcknowledgeResponse, error) {
	return record[api.AcknowledgeResponse](m, "AcknowledgeUpgrade")
}

func (m *Methods) RetryUpgrade(context.Context, api.UpgradeRequest) (api.UpgradeResponse, error) {
	return record[api.UpgradeResponse](m, "RetryUpgrade")
}

func (m *Methods) UpgradeMinor(_ context.Context, _ api.MinorUpgradeRequest) (api.MinorUpgradeResponse, error) {
	return record[api.MinorUpgradeResponse](m, "UpgradeMinor")
}

func (m *Methods) Runs(_ context.Context) ([]state.Run, error) {
	return record[[]state.Run](m, "Runs")
}

func (m *Methods) Run(_ context.Context, _ uint64) (api.RunResponse, error) {
	return record[api.RunResponse](m, "Run")
}

func (m *Methods) StartNodeAction(_ context.Context, _ state.Trigger, _ api.NodesRequest) (api.RunStarted, error) {
	return record[api.RunStarted](m, "StartNodeAction")
}

func (m *Methods) Clean(_ context.Context, _ api.CleanRequest) (api.CleanResponse, error) {
	return record[api.CleanResponse](m, "Clean")
}

func (m *Methods) RotateSecrets(_ context.Context, _ api.RotateSecretsRequest) (api.RotationStarted, error) {
	return record[api.RotationStarted](m, "RotateSecrets")
}

func (m *Methods) Resume(_ context.Context, _ api.ResumeRequest) error {
	_, err := record[struct{}](m, "Resume")
	return err
}

func (m *Methods) Pause(_ context.Context, _ api.PauseRequest) error {
	_, err := record[struct{}](m, "Pause")
	return err
}

func (m *Methods) Credentials(_ context.Context) (api.Credentials, error) {
	return record[api.Credentials](m, "Credentials")
}

func (m *Methods) Preflight(_ context.Context, _ state.FailoverKind, _ api.FailoverRequest) (dryrun.Preview, error) {
	return record[dryrun.Preview](m, "Preflight")
}

func (m *Methods) Failover(_ context.Context, _ state.FailoverKind, _ api.FailoverRequest) (api.FailoverResponse, error) {
	return record[api.FailoverResponse](m, "Failover")
}

func (m *Methods) CancelSwitchover(_ context.Context, _ api.CancelSwitchoverRequest) (api.CancelSwitchoverResponse, error) {
	return record[api.CancelSwitchoverResponse](m, "CancelSwitchover")
}

func (m *Methods) Decision(_ context.Context, _ uint64) (api.DecisionResponse, error) {
	return record[api.DecisionResponse](m, "Decision")
}

func (m *Methods) Backups(_ context.Context, _ string) ([]api.BackupInfo, error) {
	return record[[]api.BackupInfo](m, "Backups")
}

func (m *Methods) Backup(_ context.Context, _, _ string) (api.BackupDetail, error) {
	return record[api.BackupDetail](m, "Backup")
}

func (m *Methods) CreateBackup(_ context.Context, _ api.CreateBackupRequest) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "CreateBackup")
}

func (m *Methods) VerifyBackup(_ context.Context, _ api.VerifyBackupRequest) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "VerifyBackup")
}

func (m *Methods) KeepBackup(_ context.Context, _ api.KeepBackupRequest) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "KeepBackup")
}

func (m *Methods) Restorable(_ context.Context, _ string) (api.Restorable, error) {
	return record[api.Restorable](m, "Restorable")
}

func (m *Methods) Retention(_ context.Context, _ api.RetentionRequest) ([]api.RetainedBackup, error) {
	return record[[]api.RetainedBackup](m, "Retention")
}

func (m *Methods) Extract(_ context.Context, _ api.ExtractRequest) (api.ExtractResponse, error) {
	return record[api.ExtractResponse](m, "Extract")
}

func (m *Methods) ReadDump(_ context.Context, _ api.DumpRequest) (api.DumpChunk, error) {
	return record[api.DumpChunk](m, "ReadDump")
}

func (m *Methods) DeleteDump(_ context.Context, _ api.DeleteDumpRequest) error {
	_, err := record[struct{}](m, "DeleteDump")
	return err
}

func (m *Methods) DeleteBackups(_ context.Context, _ api.DeleteBackupsRequest) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "DeleteBackups")
}

func (m *Methods) RestorePoint(_ context.Context, _ api.RestorePointRequest) (api.OperationResponse, error) {
	return record[api.OperationResponse](m, "RestorePoint")
}

func (m *Methods) Restore(_ context.Context, _ api.RestoreRequest) (api.RestoreResponse, error) {
	return record[api.RestoreResponse](m, "Restore")
}

func (m *Methods) ClaimRepository(_ context.Context, _ api.ClaimRepositoryRequest) (api.ClaimRepositoryResponse, error) {
	return record[api.ClaimRepositoryResponse](m, "ClaimRepository")
}

func (m *Methods) Tokens(_ context.Context) ([]api.TokenInfo, error) {
	return record[[]api.TokenInfo](m, "Tokens")
}

func (m *Methods) CreateToken(_ context.Context, _ api.CreateTokenRequest) (api.TokenResponse, error) {
	return record[api.TokenResponse](m, "CreateToken")
}

func (m *Methods) RotateToken(_ context.Context, _ api.RotateTokenRequest) (api.TokenResponse, error) {
	return record[api.TokenResponse](m, "RotateToken")
}

func (m *Methods) RevokeToken(_ context.Context, _ api.RevokeTokenRequest) error {
	_, err := record[struct{}](m, "RevokeToken")
	return err
}

func (m *Methods) AuditLog(_ context.Context, _ api.AuditRequest) (api.AuditResponse, error) {
	return record[api.AuditResponse](m, "AuditLog")
}

func (m *Methods) ReadLogs(context.Context, api.LogsRequest) (api.LogsResponse, error) {
	return record[api.LogsResponse](m, "ReadLogs")
}

func (m *Methods) BugReport(context.Context) (api.BugReport, error) {
	return record[api.BugReport](m, "BugReport")
}

func (m *Methods) RecentWork(context.Context, string, time.Time) (api.WorkResponse, error) {
	return record[api.WorkResponse](m, "RecentWork")
}

func (m *Methods) ActivityHistory(context.Context, string, time.Duration) (api.ActivityHistory, error) {
	return record[api.ActivityHistory](m, "ActivityHistory")
}

func (m *Methods) TopStatements(context.Context, api.StatementsRequest) (api.TopStatements, error) {
	return record[api.TopStatements](m, "TopStatements")
}

func (m *Methods) Sizes(context.Context, api.SizesRequest) (api.Sizes, error) {
	return record[api.Sizes](m, "Sizes")
}

func (m *Methods) Locks(context.Context) (api.Locks, error) { return record[api.Locks](m, "Locks") }

func (m *Methods) Disks(context.Context) (api.Disks, error) { return record[api.Disks](m, "Disks") }

func (m *Methods) Sessions(context.Context, string) (api.SessionsResponse, error) {
	return record[api.SessionsResponse](m, "Sessions")
}

func (m *Methods) SignalSession(context.Context, string, pg.BackendSignal) error {
	_, err := record[struct{}](m, "SignalSession")
	return err
}

func (m *Methods) TestNotify(_ context.Context, _ api.TestNotifyRequest) ([]api.NotifyTestResult, error) {
	return record[[]api.NotifyTestResult](m, "TestNotify")
}

func (m *Methods) SetLogLevel(_ context.Context, _ api.LogLevelRequest) (api.LogLevelResponse, error) {
	return record[api.LogLevelResponse](m, "SetLogLevel")
}

func (m *Methods) Info(_ context.Context) (api.Info, error) {
	return record[api.Info](m, "Info")
}

func (m *Methods) TakeOver(_ context.Context, _ api.TakeoverRequest) (api.TakeoverResponse, error) {
	return record[api.TakeoverResponse](m, "TakeOver")
}

func (m *Methods) Stop(_ context.Context, _ api.StopRequest) error {
	_, err := record[struct{}](m, "Stop")
	return err
}

func (m *Methods) Health(_ context.Context) api.Health {
	m.Called = append(m.Called, "Health")
	return api.Health{}
}

func (m *Methods) RamdHealth(_ context.Context) (api.RamdHealth, error) {
	return record[api.RamdHealth](m, "RamdHealth")
}

func (m *Methods) RevisionDiff(_ context.Context, _, _ uint64) (api.RevisionDiff, error) {
	return record[api.RevisionDiff](m, "RevisionDiff")
}

func (m *Methods) Source(_ context.Context) (api.SourceResponse, error) {
	return record[api.SourceResponse](m, "Source")
}

func (m *Methods) CommitStatus(_ context.Context, _ string) (gitsync.CommitStatus, error) {
	return record[gitsync.CommitStatus](m, "CommitStatus")
}

func (m *Methods) SyncSource(_ context.Context, _ api.SyncSourceRequest) error {
	_, err := record[struct{}](m, "SyncSource")
	return err
}

func (m *Methods) SuspendSource(_ context.Context, _ api.SuspendSourceRequest) error {
	_, err := record[struct{}](m, "SuspendSource")
	return err
}

func (m *Methods) ResumeSource(_ context.Context, _ api.ResumeSourceRequest) error {
	_, err := record[struct{}](m, "ResumeSource")
	return err
}

func (m *Methods) ApproveCommit(_ context.Context, _ api.ApproveCommitRequest) error {
	_, err := record[struct{}](m, "ApproveCommit")
	return err
}
