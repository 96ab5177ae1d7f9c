package daemon

import (
	"context"
	"errors"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/cmd/internal/node/usage"
	"github.com/ramhq/ram/reconcile/monitor/activity"
	"github.com/ramhq/ram/reconcile/state"
)

// usageCalls serves the calls that read the load of this node's server, and the space that it takes.
type usageCalls struct {
	host   *localpg.Manager // nil on a witness
	record func() *state.Record
	reader *usage.Reader
}

// loadPoints handles operator.Calls.LoadPoints.
func (u usageCalls) loadPoints(_ context.Context, g activity.Grid) ([]activity.Point, error) {
	if u.host == nil {
		return nil, errWitnessHasNoServer
	}
	return u.host.WorkLog.Points(g)
}

// topStatements handles operator.Calls.TopStatements.
func (u usageCalls) topStatements(ctx context.Context, r api.StatementsRequest) (api.TopStatements, error) {
	inst, err := openedInstance(u.host)
	if err != nil {
		return api.TopStatements{}, err
	}
	c := u.record().Spec
	if c == nil {
		return api.TopStatements{}, errors.New("its ramd has not received the spec yet")
	}
	return u.reader.Statements(ctx, inst, c, r)
}

// sizes handles operator.Calls.Sizes.
func (u usageCalls) sizes(ctx context.Context, r api.SizesRequest) (api.Sizes, error) {
	inst, err := openedInstance(u.host)
	if err != nil {
		return api.Sizes{}, err
	}
	return u.reader.Sizes(ctx, inst, r)
}
