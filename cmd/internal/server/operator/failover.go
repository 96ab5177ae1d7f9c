package operator

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
)

// FailoverService changes the primary, and explains such changes.
type FailoverService struct {
	store      statestore.Store
	leader     Observer
	hosts      *hostChecker
	operations *OperationService

	callCheckLinks peer.Func[[]state.Link, []state.LinkResult]
}

// Preflight implements api.FailoverService. Unlike Failover, it also queries the primary for unreplicated state.
func (s *FailoverService) Preflight(
	ctx context.Context, kind state.FailoverKind, r api.FailoverRequest,
) (dryrun.Preview, error) {
	links := s.prepare(ctx, kind, r)
	r.To = s.targetOf(kind, r)
	rec := s.store.Record()
	p, err := s.preview(rec, links, kind, r)
	if err != nil || p.Rejected() {
		return p, err
	}
	p.LostState = dryrun.LostWithPrimary(s.hosts.primaryOnly(ctx, rec))
	return p, nil
}

// prepare delays an immediate switchover while replication resumes after a restart. If that takes too long, the preview
// rejects the switchover. It then checks all links, because the periodic checks may predate a change of a firewall. A
// link is a connection that a node would need after the switchover. The result is nil for a failover or a scheduled
// switchover.
func (s *FailoverService) prepare(ctx context.Context, kind state.FailoverKind, r api.FailoverRequest) linkResults {
	if kind != state.KindSwitchover || !r.At.IsZero() {
		return nil
	}
	await(ctx, s.leader, dryrun.ReconnectTimeout, func(obs state.Observed) bool {
		return !dryrun.AwaitsReconnect(s.store.Record(), obs) && !dryrun.AwaitsSite(s.store.Record(), obs, r.Site)
	})
	return checkLinks(ctx, s.callCheckLinks, readiness.Checkable(s.store.Record(), s.leader.Observed()), checkAllTimeout)
}

// preview returns the expected outcome of a request, including any reasons to reject it. r.At is the time of a
// scheduled switchover. links replace the reported results of link checks.
func (s *FailoverService) preview(
	rec *state.Record, links linkResults, kind state.FailoverKind, r api.FailoverRequest,
) (dryrun.Preview, error) {
	if !s.leader.ReadyToDecide() { // also after losing leadership; ramctrl retries on this status
		return dryrun.Preview{}, errNewLeader
	}
	if err := checkNodeExists(rec, r.To); err != nil {
		return dryrun.Preview{}, err
	}
	if !r.At.IsZero() {
		return switchover.PreviewScheduled(rec, s.leader.Observed(), r.To, r.At, time.Now()), nil
	}
	return dryrun.PreviewOf(rec, links.into(s.leader.Observed()), kind, r.To, consentOf(r)), nil
}

// targetOf returns the requested node or, if only a site is requested, its best node.
func (s *FailoverService) targetOf(kind state.FailoverKind, r api.FailoverRequest) string {
	return cmp.Or(r.To, dryrun.TargetIn(s.store.Record(), s.leader.Observed(), kind, r.Site))
}

func consentOf(r api.FailoverRequest) failover.Consent {
	return failover.Consent{
		Loss: r.AcceptLoss, OldPrimaryStopped: r.OldPrimaryStopped, Unfit: r.Force, ColdCache: r.ColdCache, Site: r.Site,
	}
}

// Failover implements api.FailoverService. It starts a failover or a switchover, or schedules a switchover, unless the
// preview rejects it. The leader's loop does the rest.
func (s *FailoverService) Failover(
	ctx context.Context, kind state.FailoverKind, r api.FailoverRequest,
) (api.FailoverResponse, error) {
	links := s.prepare(ctx, kind, r)
	r.To = s.targetOf(kind, r)
	rec, p, err := s.permit(ctx, links, kind, r)
	if err != nil {
		return api.FailoverResponse{}, err
	}
	if !r.At.IsZero() {
		return s.scheduleSwitchover(ctx, rec, r, p)
	}
	after, err := s.operations.operate(ctx, r.By, switchover.Start(rec, s.leader.Observed(), kind, r.To, consentOf(r)))
	if err != nil {
		return api.FailoverResponse{}, err
	}
	term := after.Term
	if kind == state.KindSwitchover {
		term = rec.Term + 1 // it begins after the preparation
	}
	return api.FailoverResponse{
		Operation: after.LastOperation, Term: term, OldPrimary: p.Primary, Target: p.To, Event: after.LastEvent, Preview: p,
	}, nil
}

// permit returns the cluster state and the preview of a failover or switchover, or an error if it is rejected.
func (s *FailoverService) permit(
	ctx context.Context, links linkResults, kind state.FailoverKind, r api.FailoverRequest,
) (*state.Record, dryrun.Preview, error) {
	rec := s.store.Record()
	if rec.Failover != nil && rec.Failover.AcceptLoss {
		// The request inherits that consent, and another target could lose more.
		if err := api.RequireAdmin(ctx, "changing a failover that may lose data"); err != nil {
			return nil, dryrun.Preview{}, err
		}
	}
	if r.Term != nil && *r.Term != rec.Term {
		return nil, dryrun.Preview{}, api.Conflictf(state.CodeStateChanged, "the primary has changed in the "+
			"meantime (from term %d to term %d): check ramctrl status, and repeat the command if it is still needed",
			*r.Term, rec.Term)
	}
	p, err := s.preview(rec, links, kind, r)
	if err != nil {
		return rec, p, err
	}
	if p.Rejected() {
		return rec, p, api.Conflictf(p.Rejections[0].Code, "%s", p.Rejections.String())
	}
	// The spec may permit a loss when the primary fails. Abandoning one that works is the requester's own choice.
	if p.Loss != nil && s.leader.Observed().Nodes[rec.Primary].Running() {
		return rec, p, api.RequireAdmin(ctx, "a failover that may lose the writes of a running primary")
	}
	return rec, p, nil
}

func (s *FailoverService) scheduleSwitchover(
	ctx context.Context, rec *state.Record, r api.FailoverRequest, p dryrun.Preview,
) (api.FailoverResponse, error) {
	after, err := s.operations.operate(ctx, r.By, switchover.Schedule(rec, r.To, r.At, requestedBy(ctx, r.By)))
	if err != nil {
		return api.FailoverResponse{}, err
	}
	return api.FailoverResponse{
		Operation: after.LastOperation, Term: after.Term, OldPrimary: after.Primary, Target: p.To,
		Event: after.LastEvent, Preview: p,
		Scheduled: switchover.Scheduled(after),
	}, nil
}

// CancelSwitchover implements api.FailoverService.
func (s *FailoverService) CancelSwitchover(
	ctx context.Context, r api.CancelSwitchoverRequest,
) (api.CancelSwitchoverResponse, error) {
	scheduled := switchover.Scheduled(s.store.Record())
	if scheduled == nil {
		return api.CancelSwitchoverResponse{}, api.Errorf(http.StatusConflict,
			"no switchover is scheduled, so nothing was changed: see ramctrl events")
	}
	if _, err := s.operations.CancelOperation(ctx, api.CancelOperationRequest{ID: scheduled.ID, By: r.By}); err != nil {
		return api.CancelSwitchoverResponse{}, err
	}
	return api.CancelSwitchoverResponse{Scheduled: *scheduled}, nil
}
