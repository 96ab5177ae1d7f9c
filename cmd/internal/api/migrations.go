package api

import (
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// MigrationStatus is the state of one database that is migrated in from an origin.
type MigrationStatus struct {
	// Database is the name in the cluster. Origin is the origin's host, port and database.
	Database string               `json:"database"`
	Origin   string               `json:"origin"`
	Stage    state.MigrationStage `json:"stage"`
	// Serving is the side that accepts the applications.
	Serving spec.Side `json:"serving"`
	// Reverse is set if the origin follows the cluster after a cutover.
	Reverse bool `json:"reverse"`
	// Serial increases with each change of Stage.
	Serial uint64 `json:"serial"`
	// Comparison is the latest one since the copy and since the last cutover.
	Comparison state.MigrationComparison `json:"comparison,omitzero"`
	// Stopped is why the migration no longer replicates, with the next action.
	Stopped string `json:"stopped,omitempty"`
	// Operation is the ID of the cutover in progress.
	Operation uint64 `json:"operation,omitempty"`

	// Reported is set if the primary has reported on this stage. The remaining fields are as in state.MigrationReport.
	Reported      bool          `json:"reported"`
	Problem       string        `json:"problem,omitempty"`
	Activity      string        `json:"activity,omitempty"`
	Done          pg.Bytes      `json:"done,omitempty"`
	Total         pg.Bytes      `json:"total,omitempty"`
	Lag           time.Duration `json:"lag_ns"`
	RetainedWAL   pg.Bytes      `json:"retained_wal"`
	WALLimit      pg.Bytes      `json:"max_retained_wal"`
	SchemaChanges []string      `json:"schema_changes,omitempty"`
}

// MigrationRequest compares, restarts or cuts over the migration of a database.
type MigrationRequest struct {
	Database string `json:"database"`
	// To, SkipComparison and AcceptSchema apply only to a cutover; see migration.Params.
	To             spec.Side `json:"to,omitempty"`
	SkipComparison bool      `json:"skip_comparison,omitempty"`
	AcceptSchema   bool      `json:"accept_schema,omitempty"`
	// DryRun only checks the request.
	DryRun bool   `json:"dry_run,omitempty"`
	By     string `json:"by,omitempty"`
}
