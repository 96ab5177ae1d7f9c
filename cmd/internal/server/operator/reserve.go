package operator

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/reservation"
	"github.com/ramhq/ram/reconcile/state"
)

// Reserve implements api.NodeService. It decides from checks and observations that begin after the request.
func (s *NodeService) Reserve(ctx context.Context, r api.ReserveRequest) (api.ReserveResponse, error) {
	if r.For <= 0 || r.For > api.MaxReservation {
		return api.ReserveResponse{}, api.Errorf(http.StatusBadRequest, "a reservation must last for up to a week")
	}
	rec := s.store.Record()
	if rec.Spec == nil {
		return api.ReserveResponse{}, errNoSpec
	}
	if _, isMember := rec.Members[r.Node]; !isMember {
		return api.ReserveResponse{}, errNoNode(r.Node)
	}
	// Hosts that wait for their turn repeat the request, and need not cause any checks.
	if conflicts := reservation.Conflicts(rec, r.Node); len(conflicts) > 0 {
		return api.ReserveResponse{Obstacles: conflicts}, nil
	}

	links := checkLinks(ctx, s.callCheckLinks, readiness.Checkable(rec, s.leader.Observed()), checkAllTimeout)
	obs := links.into(s.leader.Barrier(ctx))
	if len(obs.Nodes) == 0 || !s.leader.ReadyToDecide() {
		return api.ReserveResponse{}, errNewLeader
	}
	rec = s.store.Record()
	in := reservation.Input{Record: rec, Observed: obs, Conditions: health.Of(rec, obs, currentPlan(rec, obs), true)}
	if obstacles := reservation.Obstacles(in, r.Node, r.AcceptDowntime); len(obstacles) > 0 || r.DryRun {
		return api.ReserveResponse{Obstacles: obstacles}, nil
	}

	now := time.Now().UTC()
	wanted := state.Reservation{Node: r.Node, By: requestedBy(ctx, r.By), Until: now.Add(r.For)}
	err := s.store.Propose(ctx, state.Command{At: now, By: wanted.By, Reserve: reservation.Grant(in, wanted)})
	if errors.Is(err, state.ErrStale) {
		// Another command was committed after the decision, such as the reservation of another host.
		reason := state.Reason{Code: state.CodeStateChanged, Message: err.Error()}
		if conflict, found := errors.AsType[*state.Conflict](err); found {
			reason = conflict.Reason
		}
		return api.ReserveResponse{Obstacles: state.Reasons{reason}}, nil
	}
	if err != nil {
		return api.ReserveResponse{}, err
	}
	return api.ReserveResponse{Until: wanted.Until}, nil
}

// EndReservation implements api.NodeService.
func (s *NodeService) EndReservation(ctx context.Context, r api.EndReservationRequest) error {
	rec := s.store.Record()
	if _, isMember := rec.Members[r.Node]; !isMember {
		return errNoNode(r.Node)
	}
	if rec.ReservedNode() != r.Node {
		return nil
	}
	by := requestedBy(ctx, r.By)
	end := &state.EndReservation{Reservation: *rec.Reservation, Reason: "requested by " + by}
	err := s.store.Propose(ctx, state.Command{At: time.Now().UTC(), By: by, EndReservation: end})
	if errors.Is(err, state.ErrStale) && s.store.Record().ReservedNode() != r.Node {
		return nil // the leader has ended it meanwhile
	}
	return err
}
