package api

import (
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/spec"
)

// RehearseRequest starts the checks and the rehearsal of a major upgrade, or returns their state.
type RehearseRequest struct {
	// ID is empty to start a rehearsal. Repeat the request with the ID in the response until the rehearsal has
	// finished.
	ID string `json:"id,omitempty"`
	// Spec is the spec with the new version. It defaults to the current spec.
	Spec *spec.Cluster `json:"spec,omitempty"`
	// Version and BinDir replace postgres.version and postgres.bin_dir, unless Version is zero.
	Version int    `json:"version,omitempty"`
	BinDir  string `json:"bin_dir,omitempty"`
}

// RehearseResponse is the state of a rehearsal.
type RehearseResponse struct {
	ID string `json:"id"`
	// From and To are the major versions.
	From     int                   `json:"from"`
	To       int                   `json:"to"`
	Findings majorupgrade.Findings `json:"findings"`
}

// UpgradeRequest finalizes, rolls back or retries a major upgrade.
type UpgradeRequest struct {
	// DryRun only checks the request, and returns its effects.
	DryRun bool `json:"dry_run,omitempty" audit:"dry run"`
	// Operation is the ID of the upgrade that the operator reviewed. If it is set, the request fails if another upgrade
	// is current.
	Operation uint64 `json:"operation,omitempty"`
	// OldPrimaryStopped confirms, for a rollback, that PostgreSQL is stopped on the primary.
	OldPrimaryStopped bool   `json:"old_primary_stopped,omitempty"`
	By                string `json:"by,omitempty"`
}

// UpgradeResponse identifies the operation that a request concerns.
type UpgradeResponse struct {
	// Operation is zero in the dry run of a retry that would start a new one.
	Operation uint64 `json:"operation"`
	// Rollback describes the effects of a rollback; nil for other requests.
	Rollback *majorupgrade.RollbackPlan `json:"rollback,omitempty"`
}

// AcknowledgeRequest accepts objects that a major upgrade may have left wrong, without a repair.
type AcknowledgeRequest struct {
	// DryRun only returns the objects.
	DryRun bool `json:"dry_run,omitempty" audit:"dry run"`
	// Objects are the paths of the objects. The default is all, except the indexes that ram is rebuilding.
	Objects []string `json:"objects,omitempty"`
	By      string   `json:"by,omitempty"`
}

// AcknowledgeResponse lists the objects that a request has acknowledged, or would.
type AcknowledgeResponse struct {
	Objects []SuspectObject `json:"objects"`
}

// SuspectObject is an object that a major upgrade may have left wrong.
type SuspectObject struct {
	// Path is its name, beginning with the database.
	Path string `json:"path"`
	// Message describes the evidence, and ends with the repair.
	Message string `json:"message"`
}
