package api

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// MaxReservation limits ReserveRequest.For, because a forgotten reservation delays restarts.
const MaxReservation = 7 * 24 * time.Hour

// ReserveRequest requests the permission for a node's host to go down.
type ReserveRequest struct {
	Node string `json:"node" audit:"node"`
	// For is the time after which the reservation expires. It must be positive, and at most MaxReservation.
	For time.Duration `json:"for_ns"`
	// AcceptDowntime grants the reservation even if commits would stop until the host is back.
	AcceptDowntime bool `json:"accept_downtime,omitempty"`
	// DryRun returns the decision, and reserves nothing.
	DryRun bool   `json:"dry_run,omitempty" audit:"dry run"`
	By     string `json:"by,omitempty"`
}

// ReserveResponse is the decision on a ReserveRequest.
type ReserveResponse struct {
	// Obstacles are the reasons why the host must not go down; empty if it can.
	Obstacles state.Reasons `json:"obstacles,omitempty"`
	// Until is when the reservation expires; zero if none was granted.
	Until time.Time `json:"until,omitzero"`
}

// EndReservationRequest ends the reservation of a node. It has no effect if the node has none.
type EndReservationRequest struct {
	Node string `json:"node" audit:"node"`
	By   string `json:"by,omitempty"`
}
