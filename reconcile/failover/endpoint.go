package failover

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

// leaveLostEndpoint begins a switchover from a primary that applications cannot reach, because its host cannot hold the
// address of an endpoint without poolers. The result is nil until the address has expired, so that a brief loss of the
// carrier moves nothing. The next primary must be ready to serve the endpoint. The old primary is not, so switchovers
// cannot loop.
func leaveLostEndpoint(rec *state.Record, obs state.Observed) *state.BeginFailover {
	primary := obs.Nodes[rec.Primary]
	endpoint := primary.Report.Endpoint
	lacksAddress := endpoint != nil && endpoint.Problem != "" && !endpoint.HasAddress
	lost := primary.Running() && lacksAddress
	if !lost {
		return nil
	}
	// A pooled endpoint moves to another node without a switchover.
	addressFollowsPrimary := rec.Spec.Endpoint.HasAddress() && !rec.Spec.EndpointIsPooled()
	if !addressFollowsPrimary || !rec.Spec.Failover.Automatic {
		// Either a switchover would not move the address, or only an operator may change the primary.
		return nil
	}
	// next is the node that a switchover without a target and without accepted data loss would choose.
	next := Predict(Expect(rec, obs, state.KindSwitchover, "", false)).Chosen
	standby := obs.Nodes[next].Report
	switch {
	case standby.Endpoint == nil, !readiness.Of(rec, obs).Can(next, readiness.Serve):
		return nil // the next primary could not serve the endpoint either
	case rec.Unfit.Has(next):
		return nil // the next primary could not serve the databases
	case obs.Lags(rec, next), standby.Server.ReplayStuck():
		return nil // the next primary could not take over at once
	case len(rec.Slots.MissingOn(standby.Server)) > 0:
		return nil // the consumers of logical slots could not continue there
	case state.ReplayLag(next, standby.Server, primary.Report.Server) > MaxSwitchoverLag:
		return nil // all writes would stop for the next primary's replay, even if the address returns
	}
	return begin(rec, state.Failover{
		Kind: state.KindSwitchover, Phase: state.PhaseDrain, OldPrimary: rec.Primary, Target: next,
		Reason: fmt.Sprintf("node %s cannot serve the endpoint: %s", rec.Primary, endpoint.Problem),
	})
}
