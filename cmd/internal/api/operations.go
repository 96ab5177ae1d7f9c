package api

import (
	"time"

	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/operation/minorupgrade"
	"github.com/ramhq/ram/reconcile/state"
)

// OperationResponse is an operation with its progress.
type OperationResponse struct {
	Operation state.Operation `json:"operation"`
	// Elapsed is the duration of the operation so far, by the leader's clock.
	Elapsed time.Duration `json:"elapsed_ns"`
	// Progress contains the completed and remaining steps of the operation. The steps may belong to several runs, so
	// only Steps is set in Progress.Run. Window is also set while the operation waits for a maintenance window.
	Progress RunResponse `json:"progress"`
	// JobProgress is the latest report from the node of a running job. A job has no steps.
	JobProgress *state.JobReport `json:"job_progress,omitempty"`
}

// CancelOperationRequest cancels an operation.
type CancelOperationRequest struct {
	ID uint64 `json:"id" audit:"operation"`
	// DryRun only checks that the operation can be canceled.
	DryRun bool   `json:"dry_run,omitempty" audit:"dry run"`
	By     string `json:"by,omitempty"`
}

// MinorUpgradeRequest starts a minor upgrade.
type MinorUpgradeRequest struct {
	// DryRun only returns the plan.
	DryRun bool `json:"dry_run,omitempty" audit:"dry run"`
	// Now exempts the upgrade from maintenance windows, even if it has already started.
	Now bool `json:"now,omitempty"`
	// Confirmed is the plan that the operator reviewed. If it is set, the request fails if the plan has changed.
	Confirmed *minorupgrade.Plan `json:"confirmed,omitempty"`
	By        string             `json:"by,omitempty"`
}

// MinorUpgradeResponse is the plan of a minor upgrade.
type MinorUpgradeResponse struct {
	Plan minorupgrade.Plan `json:"plan"`
	// Preflight is the preview of the switchover, if the plan has one.
	Preflight *dryrun.Preview `json:"preflight,omitempty"`
	// Window is the maintenance window that the upgrade waits for; nil if it need not wait.
	Window *state.WindowWait `json:"window,omitempty"`
	// Operation is the ID of the upgrade that was started or, in a dry run, is in progress. It is zero if there is
	// none.
	Operation uint64 `json:"operation,omitempty"`
}
