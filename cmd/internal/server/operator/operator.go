// Package operator handles operators' requests from ramctrl and the HTTP API. It has one type for each service of
// api.Backend, except those that concern a single ramd. New shows how they depend on each other.
//
// Each request that changes something becomes one command on the replicated cluster state; the leader's loop and the
// agents do the rest. Requests that cannot succeed are rejected before anything is changed.
package operator

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Observer is the read-only view of the Raft leader's control loop. On other nodes it has no observations.
type Observer interface {
	Leads() bool
	// ReadyToDecide reports whether every node has reported to this leader, or has had the time to.
	ReadyToDecide() bool
	Observed() state.Observed
	// Barrier waits for observations that begin after the call. Those that take more than a few seconds are state.Stale
	// in the result.
	Barrier(ctx context.Context) state.Observed
	Plan(want *spec.Cluster) planner.Plan
}

// Notifier delivers events to the receivers in the spec's notify blocks.
type Notifier interface {
	// Status returns the delivery status of each receiver, if this node is the leader.
	Status(rec *state.Record) []status.ReceiverStatus
	// Try sends a message to a receiver and returns its response.
	Try(ctx context.Context, n spec.Notify, m notify.Message) (response string, err error)
}

// checkNodeExists returns an error if name is neither empty nor a node in the spec.
func checkNodeExists(rec *state.Record, name string) error {
	if name == "" || rec.Spec == nil {
		return nil
	}
	if _, known := rec.Spec.Node(name); known {
		return nil
	}
	return errNoNode(name)
}

func errNoNode(name string) error {
	return api.Errorf(http.StatusNotFound, "there is no node %q: see ramctrl nodes", name)
}

// await polls the leader's observations until done returns true, the timeout expires, or ctx ends.
func await(ctx context.Context, leader Observer, timeout time.Duration, done func(state.Observed) bool) {
	clock.PollFor(ctx, timeout, 20*time.Millisecond, func() bool { return done(leader.Observed()) })
}

// conflict returns err with HTTP status 409, and with the code of the *state.Conflict that it wraps, if any.
func conflict(err error) error {
	if c, ok := errors.AsType[*state.Conflict](err); ok {
		return api.Conflictf(c.Code, "%s", err)
	}
	return api.Errorf(http.StatusConflict, "%s", err)
}

// badRequest and unavailable return err as an API error with status 400 and 503.
func badRequest(err error) error  { return api.Errorf(http.StatusBadRequest, "%s", err) }
func unavailable(err error) error { return api.Errorf(http.StatusServiceUnavailable, "%s", err) }
