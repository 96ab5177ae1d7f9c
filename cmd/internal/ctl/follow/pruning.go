package follow

import (
	"context"
	"fmt"
	"slices"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/reconcile/state"
)

// AfterPruning makes a request that needs the backups. If a deletion of backups outlasts the cluster's own short wait,
// it follows that deletion, for at most f.Timeout, and repeats the request. Retention follows each backup, so the next
// command of a script would otherwise be rejected.
func AfterPruning[Response any](
	ctx context.Context, a *cli.App, client *api.Client, f Flags, request func() (Response, error),
) (Response, error) {
	for {
		response, err := request()
		if err == nil || api.CodeOf(err) != state.CodeOperationInProgress {
			return response, err
		}
		pruning, found := activePruning(ctx, client)
		if !found {
			// Either another operation is in the way, or the deletion has ended since the rejection.
			return request()
		}
		a.Info("Waiting for a deletion of backups. To end it early, run: ramctrl operation cancel %d", pruning.ID)
		// Even with --detach, the request has to be accepted first.
		watched := Operation{Flags: Flags{Timeout: f.Timeout}, ID: pruning.ID, Job: pruning.Job}
		if last, _ := watched.Watch(ctx, a, client); last.Operation.InProgress() {
			return response, fmt.Errorf("stopped waiting, and nothing was started: %w", err)
		}
	}
}

// activePruning returns a deletion of backups that is in progress. It finds none if the cluster does not respond.
func activePruning(ctx context.Context, client *api.Client) (op state.Operation, found bool) {
	operations, err := api.OperationsRoute.Call(ctx, client)
	i := slices.IndexFunc(operations, func(op state.Operation) bool {
		return op.Kind == state.OperationKind(state.JobPrune) && op.InProgress()
	})
	if err != nil || i < 0 {
		return state.Operation{}, false
	}
	return operations[i], true
}
