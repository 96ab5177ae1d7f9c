package follow

import (
	"context"
	"errors"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/pg/base/clock"
)

// Rehearsal rehearses a major upgrade, shows its progress on standard error, and returns the result. It returns an
// error if a request fails or ctx is done. Problems that the rehearsal finds are reported in the result instead.
func Rehearsal(ctx context.Context, a *cli.App, client *api.Client, request api.RehearseRequest) (api.RehearseResponse, error) {
	shown := ""
	for {
		r, err := api.RehearseUpgradeRoute.Call(ctx, client, request)
		if err != nil || r.Findings.Running == "" {
			return r, err
		}
		if request.ID == "" {
			a.Warn("Rehearsing the upgrade from PostgreSQL %d to %d on a copy of the schema; the cluster keeps running.",
				r.From, r.To)
		} else if r.Findings.Running != shown {
			a.Warn("  %s", r.Findings.Running)
		}
		request.ID, shown = r.ID, r.Findings.Running
		if !clock.Sleep(ctx, a.Timing.Poll) {
			return r, errors.New("interrupted: nothing was changed")
		}
	}
}
