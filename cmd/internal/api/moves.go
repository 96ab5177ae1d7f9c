package api

import (
	"context"
	"net/http"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// MoveStatus is the state of one database that is moved in from an origin.
type MoveStatus struct {
	// Database is the name in the cluster. Origin is the origin's host, port and database.
	Database string          `json:"database"`
	Origin   string          `json:"origin"`
	Stage    state.MoveStage `json:"stage"`
	// Serving is the side that accepts the applications.
	Serving spec.Side `json:"serving"`
	// Reverse is set if the origin follows the cluster after a cutover.
	Reverse bool `json:"reverse"`
	// Serial increases with each change of Stage.
	Serial uint64 `json:"serial"`
	// Comparison is the latest one since the copy and since the last cutover.
	Comparison state.MoveComparison `json:"comparison,omitzero"`
	// Stopped is why the move no longer replicates, with the next action.
	Stopped string `json:"stopped,omitempty"`
	// Operation is the ID of the cutover in progress.
	Operation uint64 `json:"operation,omitempty"`

	// Reported is set if the primary has reported on this stage. The remaining fields are as in state.MoveReport.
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

// MoveRequest compares, restarts or cuts over the move of a database.
type MoveRequest struct {
	Database string `json:"database"`
	// To, SkipComparison and AcceptSchema apply only to a cutover; see move.Params.
	To             spec.Side `json:"to,omitempty"`
	SkipComparison bool      `json:"skip_comparison,omitempty"`
	AcceptSchema   bool      `json:"accept_schema,omitempty"`
	// DryRun only checks the request.
	DryRun bool   `json:"dry_run,omitempty"`
	By     string `json:"by,omitempty"`
}

// Moves returns the state of all moves, oldest first.
func (c *Client) Moves(ctx context.Context) (moves []MoveStatus, err error) {
	err = c.do(ctx, call{method: http.MethodGet, path: "/moves"}, &moves)
	return moves, err
}

// CompareMove begins a comparison of all tables, and returns the new state of the move.
func (c *Client) CompareMove(ctx context.Context, r MoveRequest) (MoveStatus, error) {
	return post[MoveStatus](ctx, c, "/moves/compare", r)
}

// RestartMove discards the copy of a database and begins a new one. It returns the new state of the move.
func (c *Client) RestartMove(ctx context.Context, r MoveRequest) (MoveStatus, error) {
	return post[MoveStatus](ctx, c, "/moves/restart", r)
}

// CutOver starts a cutover, and returns the new state of the move.
func (c *Client) CutOver(ctx context.Context, r MoveRequest) (MoveStatus, error) {
	return post[MoveStatus](ctx, c, "/moves/cutover", r)
}
