package failovercmd

import (
	"cmp"
	"context"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// parseTime parses the value of --at. A time without a date means its next occurrence in the operator's time zone.
func (a app) parseTime(text string, now time.Time) (time.Time, error) {
	zone := cmp.Or(a.Sys.Zone, time.UTC)
	clock, err := time.Parse("15:04", text)
	if err != nil {
		at, err := pg.ParseTimestamp(text, zone)
		if err != nil {
			return at, cli.Usagef("--at %s; for the next occurrence of a time of day, use the form 15:04", err)
		}
		return at, nil
	}
	today := now.In(zone)
	at := time.Date(today.Year(), today.Month(), today.Day(), clock.Hour(), clock.Minute(), 0, 0, zone)
	if !at.After(now) {
		at = time.Date(today.Year(), today.Month(), today.Day()+1, clock.Hour(), clock.Minute(), 0, 0, zone)
	}
	return at, nil
}

// scheduled is the JSON outcome of a switchover that is scheduled for a later time.
const scheduled = "planned"

// printScheduled prints the confirmation of a scheduled switchover.
func (a app) printScheduled(p state.ScheduledSwitchover) error {
	a.Info("Scheduled: %s, in %s. The cluster repeats its checks at that time, "+
		"and reports any failure in ramctrl events.", render.Planned(p, a.Style()), render.Elapsed(time.Until(p.At)))
	a.Info("ramctrl status shows it. Cancel it with: ramctrl switchover --cancel")
	return follow.OperationResult{Outcome: scheduled, Operation: &state.Operation{ID: p.ID}, Plan: p}.Print(a.App, nil)
}

func (a app) cancelSwitchover(ctx context.Context) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	resp, err := api.CancelSwitchoverRoute.Call(ctx, client, api.CancelSwitchoverRequest{By: a.Sys.User})
	if err != nil {
		return err
	}
	a.Info("Canceled: %s.", render.Planned(resp.Scheduled, a.Style()))
	return follow.OperationResult{Outcome: follow.Canceled, Plan: resp.Scheduled}.Print(a.App, nil)
}
