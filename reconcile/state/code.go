package state

import (
	"fmt"
	"strings"
)

// Code is the machine-readable kind of an error, blocker, problem or rejection. Unlike the accompanying message, a code
// never changes its value or meaning. New codes may be added, so clients must tolerate unknown ones.
type Code string

// Generic codes of API errors, used when no more specific code applies. Each corresponds to an HTTP status.
const (
	// CodeInvalidRequest: the request is malformed, too large, or uses the wrong method or media type.
	CodeInvalidRequest Code = "invalid_request"
	// CodeUnauthenticated: the token is missing, wrong or expired.
	CodeUnauthenticated Code = "unauthenticated"
	// CodeForbidden: the token's role or the client's address is not permitted.
	CodeForbidden Code = "forbidden"
	// CodeNotFound: the path or object does not exist.
	CodeNotFound Code = "not_found"
	// CodeConflict: the request conflicts with the state of the cluster.
	CodeConflict Code = "conflict"
	// CodeStalePlan: the cluster has changed since the plan was made.
	CodeStalePlan Code = "stale_plan"
	// CodeLeaderChanged: the request had no effect because the Raft leader changed; retry it.
	CodeLeaderChanged Code = "leader_changed"
	// CodeRateLimited: the client has sent too many requests.
	CodeRateLimited Code = "rate_limited"
	// CodeUnavailable: the cluster has no leader, or this ramd is starting.
	CodeUnavailable Code = "unavailable"
	// CodeInternal: an unexpected error.
	CodeInternal Code = "internal"
)

// Codes of the state of the cluster.
const (
	// CodeNotFormed: the cluster has not been formed.
	CodeNotFormed Code = "not_formed"
	// CodeNoQuorum: a majority of the voters is unreachable.
	CodeNoQuorum Code = "no_quorum"
	// CodeNoSpec: no spec has been applied.
	CodeNoSpec Code = "no_spec"
	// CodeNoPrimary: the cluster has no primary.
	CodeNoPrimary Code = "no_primary"
	// CodePaused: the cluster is paused.
	CodePaused Code = "paused"
	// CodeStateChanged: the cluster state changed while the request was processed.
	CodeStateChanged Code = "state_changed"
	// CodeFailoverInProgress: a failover or switchover is in progress.
	CodeFailoverInProgress Code = "failover_in_progress"
	// CodeOperationInProgress: an operation excludes the request.
	CodeOperationInProgress Code = "operation_in_progress"
	// CodeOperationBlocked: an operation cannot continue.
	CodeOperationBlocked Code = "operation_blocked"
	// CodeRunInProgress: a plan is being carried out.
	CodeRunInProgress Code = "run_in_progress"
	// CodeNotConverged: the cluster does not match its spec.
	CodeNotConverged Code = "not_converged"
	// CodeWritesBlocked: commits wait for synchronous standbys.
	CodeWritesBlocked Code = "writes_blocked"
	// CodeSingleZone: commits are stored in one zone, although the cluster is meant to survive its loss.
	CodeSingleZone Code = "single_zone"
	// CodeEndpointUnavailable: no host or several hosts serve the endpoint, or its command has not succeeded.
	CodeEndpointUnavailable Code = "endpoint_unavailable"
	// CodeReleased: the servers are being released, or have been.
	CodeReleased Code = "released"
)

// Codes of a spec or a plan.
const (
	// CodeWrongCluster: the spec names another cluster.
	CodeWrongCluster Code = "wrong_cluster"
	// CodeUnsupportedChange: an attribute cannot change in this way.
	CodeUnsupportedChange Code = "unsupported_change"
	// CodeSpecFileProblem: a watched spec file is not applied.
	CodeSpecFileProblem Code = "spec_file_problem"
	// CodeHostCheckFailed: a host lacks something that the spec requires.
	CodeHostCheckFailed Code = "host_check_failed"
	// CodeSettingsRejected: PostgreSQL does not start with the settings, or rejects them at a reload.
	CodeSettingsRejected Code = "settings_rejected"
	// CodeTooFewStandbys: the change leaves too few standbys.
	CodeTooFewStandbys Code = "too_few_standbys"
	// CodeDestructive: the change destroys data, and the operator has not approved that.
	CodeDestructive Code = "destructive"
	// CodeSwitchoverRequired: another node must become the primary first.
	CodeSwitchoverRequired Code = "switchover_required"
	// CodeApplyRequired: an operator must apply the spec again.
	CodeApplyRequired Code = "apply_required"
	// CodeWindowTooShort: no maintenance window is long enough.
	CodeWindowTooShort Code = "window_too_short"
	// CodeRestartIneffective: settings are still pending after a restart.
	CodeRestartIneffective Code = "restart_ineffective"
	// CodeRamdRestartRequired: ramd must be restarted on the node.
	CodeRamdRestartRequired Code = "ramd_restart_required"
)

// Codes of a node.
const (
	// CodeNodeUnreachable: the node's ramd does not report.
	CodeNodeUnreachable Code = "node_unreachable"
	// CodeNodeUnhealthy: the node's server is not in its assigned state.
	CodeNodeUnhealthy Code = "node_unhealthy"
	// CodeNodeReserved: the host of another node has the permission to go down.
	CodeNodeReserved Code = "node_reserved"
	// CodeActionFailed: an action of the node's agent failed, and is retried.
	CodeActionFailed Code = "action_failed"
	// CodeActionImpossible: an action failed, and a retry cannot succeed.
	CodeActionImpossible Code = "action_impossible"
	// CodeChangeHeld: a database was in use, and is not renamed or dropped until the next apply.
	CodeChangeHeld Code = "change_held"
	// CodeObservationFailed: the agent cannot observe its host.
	CodeObservationFailed Code = "observation_failed"
	// CodeDataDirUnusable: the data directory is missing, or has unexpected contents.
	CodeDataDirUnusable Code = "data_dir_unusable"
	// CodeInsufficientSpace: the file system has too little free space.
	CodeInsufficientSpace Code = "insufficient_space"
	// CodeManuallyPromoted: the server was promoted outside ram and has diverged.
	CodeManuallyPromoted Code = "manually_promoted"
	// CodeTLSProblem: the server cannot use TLS as assigned.
	CodeTLSProblem Code = "tls_problem"
	// CodeCertificateExpired: a certificate has expired.
	CodeCertificateExpired Code = "certificate_expired"
	// CodeVersionMismatch: the hosts have different PostgreSQL releases.
	CodeVersionMismatch Code = "version_mismatch"
)

// Codes of a failover or switchover.
const (
	// CodeNoCandidate: no standby can become the primary.
	CodeNoCandidate Code = "no_candidate"
	// CodeTargetIneligible: the requested node cannot become the primary.
	CodeTargetIneligible Code = "target_ineligible"
	// CodeTargetUnfit: the node is unfit for the databases or lacks what a primary needs, and the switchover is not forced.
	CodeTargetUnfit Code = "target_unfit"
	// CodeSlotLost: the consumer of a logical slot has missed changes, or cannot continue.
	CodeSlotLost Code = "slot_lost"
	// CodeReplicationLag: a standby is too far behind.
	CodeReplicationLag Code = "replication_lag"
	// CodeReplicationStopped: an operator has stopped a standby's replication.
	CodeReplicationStopped Code = "replication_stopped"
	// CodePrimaryUnreachable: a switchover needs the primary, which does not respond.
	CodePrimaryUnreachable Code = "primary_unreachable"
	// CodePrimaryNotFenced: the old primary may still accept writes.
	CodePrimaryNotFenced Code = "primary_not_fenced"
)

// Codes of backups.
const (
	// CodeArchiveFailing: WAL is not being archived.
	CodeArchiveFailing Code = "archive_failing"
	// CodeBackupUnusable: a backup cannot be restored, or cannot reach the recovery target.
	CodeBackupUnusable Code = "backup_unusable"
	// CodeBackupProtected: the deletion would remove a backup that is needed.
	CodeBackupProtected Code = "backup_protected"
)

// Reason is a message for operators together with its code.
type Reason struct {
	Code    Code   `json:"code"`
	Message string `json:"message"`
}

// Reasons is a list of reasons, the most important one first.
type Reasons []Reason

// Add appends a reason whose message is formatted as by fmt.Sprintf.
func (r *Reasons) Add(code Code, format string, args ...any) {
	*r = append(*r, Reason{code, fmt.Sprintf(format, args...)})
}

// Messages returns the messages. The result is never nil.
func (r Reasons) Messages() []string {
	messages := make([]string, len(r))
	for i, reason := range r {
		messages[i] = reason.Message
	}
	return messages
}

// String returns the messages, separated by semicolons.
func (r Reasons) String() string { return strings.Join(r.Messages(), "; ") }
