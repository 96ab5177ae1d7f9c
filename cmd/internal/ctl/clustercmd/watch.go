package clustercmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// statusWatch polls and displays the cluster status.
type statusWatch struct {
	app
	client *api.Client
	// nodes holds the addresses of all nodes, and nodesFetched is when they were last fetched.
	nodes        []string
	nodesFetched time.Time

	last     status.Status
	received time.Time // when last was received; zero before the first response
	problem  error     // error of the latest request, if any
}

const (
	// watchAttemptTimeout is the timeout for one node before the next is tried. A node may spend up to 5s finding a new
	// leader.
	watchAttemptTimeout = 6 * time.Second
	// quorumTimeout limits the search for a node with a quorum, after the first node has reported that it has no
	// quorum.
	quorumTimeout = time.Second
	// nodeRefreshInterval is the interval at which the node addresses are refreshed.
	nodeRefreshInterval = time.Minute
)

// watchStatus displays the status until Ctrl-C or, on a terminal, until q is pressed.
func (a app) watchStatus(ctx context.Context, client *api.Client) error {
	w := &statusWatch{app: a, client: client}
	if a.Sys.InteractiveOut && !a.JSON() && a.Sys.Env("TERM") != "dumb" {
		return w.onTerminal(ctx)
	}
	return w.asLog(ctx)
}

// fetch returns the status. It also refreshes the addresses that the client falls back to if its current node fails or
// is partitioned.
func (w *statusWatch) fetch(ctx context.Context) (status.Status, error) {
	s, err := api.StatusRoute.Call(ctx, w.client)
	if err != nil {
		return s, err
	}
	if !s.Raft.HasQuorum {
		return w.fetchWithQuorum(ctx, s), nil
	}
	if time.Since(w.nodesFetched) < nodeRefreshInterval {
		return s, nil
	}
	w.nodesFetched = time.Now()
	nodes, err := api.NodesRoute.Call(ctx, w.client)
	if err != nil {
		return s, nil // keep the current addresses
	}
	var addrs []string
	for _, n := range nodes {
		if n.APIPort != 0 {
			addrs = append(addrs, transport.Address(n.Host, n.APIPort))
		}
	}
	if slices.Equal(addrs, w.nodes) {
		return s, nil
	}
	if client, err := w.ClientWithFallback(addrs, watchAttemptTimeout); err == nil {
		w.client, w.nodes = client, addrs
	}
	return s, nil
}

// fetchWithQuorum returns the status from a node that has a quorum. If there is no such node, it returns known.
func (w *statusWatch) fetchWithQuorum(ctx context.Context, known status.Status) status.Status {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	if s, ok := w.client.StatusWithQuorum(ctx); ok {
		return s
	}
	return known
}

// asLog prints each status below the previous one. With -o json, each status is a separate document.
func (w *statusWatch) asLog(ctx context.Context) error {
	tick := time.NewTicker(w.Timing.Redraw)
	defer tick.Stop()
	for {
		s, err := w.fetch(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		// The watch outlasts an unreachable cluster or an election. With JSON, standard output has only documents.
		case follow.IsTransient(err) && w.JSON():
			w.Warn("%v", err)
		case follow.IsTransient(err):
			w.Info("%v\n", err)
		case err != nil:
			return err
		default:
			if err := w.Show(s, render.Status(s, w.Style())+"\n"); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// onTerminal redraws the full screen, even while no node responds, and restores the terminal on return.
func (w *statusWatch) onTerminal(ctx context.Context) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	if w.Sys.RawInput != nil && w.Sys.InteractiveIn {
		restore, err := w.Sys.RawInput()
		if err != nil {
			return err
		}
		defer restore()
		go func() { // a terminal read cannot be interrupted, so this may run until the process exits
			untilQuit(w.Sys.Stdin)
			end()
		}()
	}
	if err := w.Print(render.ScreenBegin); err != nil {
		return err
	}
	defer func() { _ = w.Print(render.ScreenEnd) }()

	type resp struct {
		status status.Status
		err    error
	}
	responses := make(chan resp, 1)
	request := func() {
		s, err := w.fetch(ctx)
		responses <- resp{s, err}
	}
	go request()
	pending := true
	tick := time.NewTicker(w.Timing.Redraw)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case got := <-responses:
			pending = false
			if got.err != nil && ctx.Err() == nil && !follow.IsTransient(got.err) {
				return got.err
			}
			w.problem = got.err
			if got.err == nil {
				w.last, w.received = got.status, time.Now()
			}
		case <-tick.C:
			if !pending {
				pending = true
				go request()
				continue // draw on the response or the next tick, whichever comes first
			}
		}
		if err := w.draw(); err != nil {
			return err
		}
	}
}

// untilQuit returns when q or Ctrl-C is pressed.
func untilQuit(keys io.Reader) {
	key := make([]byte, 1)
	for {
		if _, err := keys.Read(key); err != nil {
			select {} // the terminal is gone; a signal will follow
		}
		if strings.ContainsRune("qQ\x03", rune(key[0])) {
			return
		}
	}
}

func (w *statusWatch) draw() error {
	var text strings.Builder
	silence := time.Since(w.received)
	switch {
	case w.received.IsZero() && w.problem == nil:
		text.WriteString("Connecting to the cluster.\n")
	case w.received.IsZero():
		fmt.Fprintf(&text, "%s\n", w.Style().Bad(w.problem.Error()))
	case w.problem != nil:
		fmt.Fprintf(&text, "%s\nThis was the state %s ago:\n\n", w.Style().Bad(w.problem.Error()), render.Elapsed(silence))
	case silence > 2*w.Timing.Redraw:
		fmt.Fprintf(&text, "%s\n\n", w.Style().Notice("No response yet. This was the state "+render.Elapsed(silence)+" ago:"))
	}
	if !w.received.IsZero() {
		text.WriteString(render.Status(w.last, w.Style()))
	}
	width, height := 0, 0
	if w.Sys.Size != nil {
		width, height = w.Sys.Size()
	}
	return w.Print(render.Screen(text.String(), width, height))
}
