package clustercmd

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
)

type eventsFlags struct {
	follow bool
	node   string
	limit  int
}

func (a app) eventsCommand() *cobra.Command {
	var f eventsFlags
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Show cluster events, or the audit log",
		Long: `Show recent events and their reasons, oldest first: applied specs, started and
finished steps, detected and corrected drift, and membership changes.

With -o json, each event is printed on its own line.`,
		Example: `  ramctrl events
  ramctrl events --follow
  ramctrl events --node b --limit 200
  ramctrl events -o json | jq -r 'select(.severity == "error") | .message'`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVarP(&f.follow, "follow", "f", false, "stream new events until interrupted")
	cmd.Flags().StringVar(&f.node, "node", "", "show only events for this `NODE`")
	cmd.Flags().IntVarP(&f.limit, "limit", "n", 50, "show the last `NUMBER` events")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if f.limit < 1 {
			return cli.Usagef("invalid --limit %d: must be at least 1", f.limit)
		}
		client, err := a.Client()
		if err != nil {
			return err
		}
		return a.events(ctx, client, f)
	})
	return cmd
}

// allEvents exceeds the number of events that the cluster retains.
const allEvents = 10_000

func (a app) events(ctx context.Context, client *api.Client, f eventsFlags) error {
	request := f.limit
	if f.node != "" {
		request = allEvents // the latest events about one node may be old
	}
	resp, err := client.LatestEvents(ctx, request)
	if err != nil {
		return err
	}
	events := forNode(resp.Events, f.node)
	if err := a.showEvents(events[max(0, len(events)-f.limit):]); err != nil || !f.follow {
		return err
	}
	return a.followEvents(ctx, client, resp.Last, f.node)
}

// followEvents streams new events, retrying while the cluster is unavailable.
func (a app) followEvents(ctx context.Context, client *api.Client, after uint64, node string) error {
	for ctx.Err() == nil {
		resp, err := client.EventsAfter(ctx, after, allEvents, a.Timing.LongPoll)
		switch {
		case ctx.Err() != nil:
			return nil
		case follow.IsTransient(err):
			clock.Sleep(ctx, a.Timing.Redraw)
			continue
		case err != nil:
			return err
		}
		if err := a.showEvents(forNode(resp.Events, node)); err != nil {
			return err
		}
		if resp.Last <= after && len(resp.Events) == 0 {
			clock.Sleep(ctx, a.Timing.Poll) // in case the server did not wait
		}
		after = max(after, resp.Last)
	}
	return nil
}

// forNode removes the events of other nodes. An empty node matches all events.
func forNode(events []state.Event, node string) []state.Event {
	return slices.DeleteFunc(events, func(e state.Event) bool { return node != "" && e.Node != node })
}

func (a app) showEvents(events []state.Event) error {
	return showLines(a, events, render.Events(events, a.Style()))
}

// showLines prints each entry as JSON on its own line if JSON output was requested, and text otherwise.
func showLines[T any](a app, entries []T, text string) error {
	if !a.JSON() {
		return a.Print(text)
	}
	encoder := json.NewEncoder(a.Sys.Stdout)
	encoder.SetEscapeHTML(false)
	for _, e := range entries {
		if err := encoder.Encode(e); err != nil {
			return fmt.Errorf("could not write output: %w", err)
		}
	}
	return nil
}
