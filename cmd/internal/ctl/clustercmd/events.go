package clustercmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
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
		Short: "Show cluster events",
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
	events := about(resp.Events, f.node)
	if len(events) > f.limit {
		events = events[len(events)-f.limit:]
	}
	if err := a.showEvents(events); err != nil {
		return err
	}
	if !f.follow {
		return nil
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
		case errors.Is(err, api.ErrUnreachable), errors.Is(err, api.ErrUnavailable):
			wait(ctx, a.Timing.Redraw)
			continue
		case err != nil:
			return err
		}
		if err := a.showEvents(about(resp.Events, node)); err != nil {
			return err
		}
		if resp.Last <= after && len(resp.Events) == 0 {
			wait(ctx, a.Timing.Poll) // in case the server did not wait
		}
		after = max(after, resp.Last)
	}
	return nil
}

func wait(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// about filters events by node. An empty node matches all events.
func about(events []state.Event, node string) []state.Event {
	if node == "" {
		return events
	}
	var of []state.Event
	for _, e := range events {
		if e.Node == node {
			of = append(of, e)
		}
	}
	return of
}

func (a app) showEvents(events []state.Event) error {
	if !a.JSON() {
		return render.Events(a.Sys.Stdout, events, a.Style())
	}
	encoder := json.NewEncoder(a.Sys.Stdout)
	encoder.SetEscapeHTML(false)
	for _, e := range events {
		if err := encoder.Encode(e); err != nil {
			return fmt.Errorf("could not write output: %w", err)
		}
	}
	return nil
}
