package api

import (
	"net/http"
	"time"

	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/state"
)

// FailoverRequest starts a failover or a switchover.
type FailoverRequest struct {
	// To is the node that becomes the primary. If it is empty, ram chooses the best one.
	To string `json:"to,omitempty" audit:"to node"`
	// Site is a passive site that becomes the active one. To must then be empty, or a node of that site.
	Site string `json:"site,omitempty"`
	// AcceptLoss permits a failover that loses acknowledged writes. It needs the role admin.
	AcceptLoss bool `json:"accept_data_loss,omitempty" admin:"accepting a loss of data"`
	// OldPrimaryStopped confirms that PostgreSQL is not running on the old primary. It is required with AcceptLoss when
	// the cluster cannot verify this, and needs the role admin.
	OldPrimaryStopped bool `json:"old_primary_stopped,omitempty" admin:"confirming that the old primary is stopped"`
	// Force permits an immediate switchover to the node To although its host is unfit for the databases, or it
	// lacks something that a primary needs. It needs the role admin, because an unfit host can corrupt indexes.
	Force bool `json:"force,omitempty" admin:"forcing a switchover"`
	// ColdCache begins a switchover without waiting for a warm cache, because the host may lose power soon.
	ColdCache bool `json:"cold_cache,omitempty" api:"internal"`
	// At is when a switchover begins. Zero means now.
	At time.Time `json:"at,omitzero"`
	By string    `json:"by,omitempty"`
	// Term is the term of the preflight that the operator reviewed. The request is rejected if the term has changed. If
	// it is omitted, the request is valid in any term.
	Term *uint64 `json:"term,omitempty"`
}

// FailoverResponse describes the failover or switchover that was started or scheduled.
type FailoverResponse struct {
	// Operation is the ID of the operation that was started.
	Operation uint64 `json:"operation"`
	// Term is the term of the new primary, or the current one if the switchover begins later.
	Term uint64 `json:"term"`
	// OldPrimary is the node that is being replaced as the primary.
	OldPrimary string `json:"old_primary"`
	// Target is the node that is expected to become the primary, if that is known yet.
	Target string `json:"target,omitempty"`
	// Event is the number of the latest event at the time when the failover started.
	Event   uint64         `json:"event"`
	Preview dryrun.Preview `json:"preview"`
	// Scheduled is set if the switchover begins later.
	Scheduled *state.ScheduledSwitchover `json:"scheduled_switchover,omitempty"`
}

// TakeoverRequest makes a site active although it cannot reach a majority of the voters.
type TakeoverRequest struct {
	// Site is the surviving site. The node that receives the request must be in it.
	Site string `json:"site" audit:"site"`
	// OldSiteStopped confirms that no other site accepts writes, and accepts the loss of the writes that Site lacks. It is
	// required unless DryRun is set.
	OldSiteStopped bool `json:"old_site_stopped,omitempty"`
	// To is the new primary in the preview that the operator reviewed. The request is rejected if that node has become
	// unavailable, because more would be lost.
	To string `json:"to,omitempty"`
	// DryRun returns the preview, and changes nothing.
	DryRun bool   `json:"dry_run,omitempty" audit:"dry run"`
	By     string `json:"by,omitempty"`
}

// TakeoverResponse describes a takeover.
type TakeoverResponse struct {
	// Operation is the ID of the operation that was started; zero in a dry run.
	Operation uint64         `json:"operation,omitempty"`
	Preview   dryrun.Preview `json:"preview"`
}

// CancelSwitchoverRequest cancels the scheduled switchover.
type CancelSwitchoverRequest struct {
	By string `json:"by,omitempty"`
}

// CancelSwitchoverResponse is the switchover that was canceled.
type CancelSwitchoverResponse struct {
	Scheduled state.ScheduledSwitchover `json:"scheduled_switchover"`
}

// DecisionResponse explains the choice of a primary.
type DecisionResponse struct {
	state.DecisionRecord
	// Began is the event that reports why the failover began. It is omitted if it is no longer retained.
	Began *state.Event `json:"began,omitempty"`
}

// check returns an error if At is set in a request for a failover, or together with AcceptLoss or Site, and if Force is
// set in anything but an immediate switchover to a named node.
func (r FailoverRequest) check(kind state.FailoverKind) error {
	mayBeForced := kind == state.KindSwitchover && r.To != "" && r.At.IsZero()
	switch {
	case r.Force && !mayBeForced:
		return Errorf(http.StatusBadRequest, "only an immediate switchover to a named node can be forced: name the node "+
			"with to, or omit force")
	case r.At.IsZero():
		return nil
	case kind != state.KindSwitchover:
		return Errorf(http.StatusBadRequest, "only a switchover can be scheduled: omit at")
	case r.Site != "":
		return Errorf(http.StatusBadRequest, "a switchover to another site cannot be scheduled: omit at")
	case r.AcceptLoss:
		return Errorf(http.StatusBadRequest, "a switchover loses no data: omit accept_data_loss")
	}
	return nil
}
