package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/status"
)

// statusWatch shows the status of the cluster again and again.
type statusWatch struct {
	app
	client *api.Client
	// nodes are the addresses of all nodes, and learned is when the cluster was last asked for them.
	nodes   []string
	learned time.Time

	last     status.Status
	answered time.Time // when last was the answer; zero before the first one
	problem  error     // why there is no newer answer; nil if there is none
}

const (
	// watchPatience is how long a node may take to answer before another one is asked. It looks for a new leader for up to 5 s.
	watchPatience = 6 * time.Second
	// quorumPatience is how long a status waits for a node that knows of a majority, when the one that was asked knows of none.
	quorumPatience = time.Second
	// learnInterval is the time between two questions for the addresses of the nodes.
	learnInterval = time.Minute
)

// watchStatus shows the status until Ctrl-C, and on a terminal also until somebody presses q.
func (a app) watchStatus(ctx context.Context, client *api.Client) error {
	w := &statusWatch{app: a, client: client}
	if a.Sys.InteractiveOut && !a.JSON() && a.Sys.Env("TERM") != "dumb" {
		return w.onTerminal(ctx)
	}
	return w.asLog(ctx)
}

// ask returns the status. It learns meanwhile which other nodes can be asked when this one is lost or cut off.
func (w *statusWatch) ask(ctx context.Context) (status.Status, error) {
	s, err := w.client.Status(ctx)
	if err == nil && !s.Raft.HasQuorum {
		return w.askOthers(ctx, s), nil
	}
	if err != nil || time.Since(w.learned) < learnInterval {
		return s, err
	}
	w.learned = time.Now()
	nodes, err := w.client.Nodes(ctx)
	if err != nil {
		return s, nil // those that the operator has named have to do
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
	if client, err := w.ClientOfAll(addrs, watchPatience); err == nil {
		w.client, w.nodes = client, addrs
	}
	return s, nil
}

// askOthers returns the status of a node that knows of a majority, or else the one that is given.
func (w *statusWatch) askOthers(ctx context.Context, known status.Status) status.Status {
	ctx, cancel := context.WithTimeout(ctx, quorumPatience)
	defer cancel()
	if s, ok := w.client.StatusWithQuorum(ctx); ok {
		return s
	}
	return known
}

// mayAnswerLater reports whether it makes sense to ask again after an error.
func mayAnswerLater(err error) bool {
	return errors.Is(err, api.ErrUnreachable) || errors.Is(err, api.ErrUnavailable)
}

// asLog writes one status below the other. With JSON, there is one document for each.
func (w *statusWatch) asLog(ctx context.Context) error {
	tick := time.NewTicker(w.Timing.Redraw)
	defer tick.Stop()
	for {
		s, err := w.ask(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case mayAnswerLater(err) && w.JSON():
			w.Warn("%v", err)
		case mayAnswerLater(err):
			w.Say("%v\n", err)
		case err != nil:
			return err
		default:
			if err := w.show(s); err != nil {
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

func (w *statusWatch) show(s status.Status) error {
	if w.JSON() {
		return w.PrintJSON(s)
	}
	if err := render.Status(w.Sys.Stdout, s, w.Style()); err != nil {
		return err
	}
	_, err := fmt.Fprintln(w.Sys.Stdout)
	return err
}

// onTerminal redraws the whole terminal, also while no node answers, and leaves it as it was.
func (w *statusWatch) onTerminal(ctx context.Context) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	if w.Sys.RawInput != nil && w.Sys.InteractiveIn {
		restore, err := w.Sys.RawInput()
		if err != nil {
			return err
		}
		defer restore()
		go func() { // it ends with the process: nothing else ends the read of a terminal
			untilQuit(w.Sys.Stdin)
			end()
		}()
	}
	if _, err := io.WriteString(w.Sys.Stdout, render.ScreenBegin); err != nil {
		return err
	}
	defer func() { _, _ = io.WriteString(w.Sys.Stdout, render.ScreenEnd) }()

	type answer struct {
		status status.Status
		err    error
	}
	answers := make(chan answer, 1)
	ask := func() {
		s, err := w.ask(ctx)
		answers <- answer{s, err}
	}
	go ask()
	asking := true
	tick := time.NewTicker(w.Timing.Redraw)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case got := <-answers:
			asking = false
			if got.err != nil && ctx.Err() == nil && !mayAnswerLater(got.err) {
				return got.err
			}
			if w.problem = got.err; got.err == nil {
				w.last, w.answered = got.status, time.Now()
			}
		case <-tick.C:
			if !asking {
				asking = true
				go ask()
				continue // its answer is drawn, or the next tick comes first
			}
		}
		if err := w.draw(); err != nil {
			return err
		}
	}
}

// untilQuit returns when somebody has pressed q or Ctrl-C.
func untilQuit(keys io.Reader) {
	key := make([]byte, 1)
	for {
		if _, err := keys.Read(key); err != nil {
			select {} // the terminal is gone, which a signal tells
		}
		if strings.ContainsRune("qQ\x03", rune(key[0])) {
			return
		}
	}
}

func (w *statusWatch) draw() error {
	var text strings.Builder
	silence := time.Since(w.answered)
	switch {
	case w.answered.IsZero() && w.problem == nil:
		text.WriteString("Connecting to the cluster.\n")
	case w.answered.IsZero():
		fmt.Fprintf(&text, "%s\n", w.Style().Bad(w.problem.Error()))
	case w.problem != nil:
		fmt.Fprintf(&text, "%s\nThis was the state %s ago:\n\n", w.Style().Bad(w.problem.Error()), render.Elapsed(silence))
	case silence > 2*w.Timing.Redraw:
		fmt.Fprintf(&text, "%s\n\n", w.Style().Notice("No response yet. This was the state "+render.Elapsed(silence)+" ago:"))
	}
	if !w.answered.IsZero() {
		if err := render.Status(&text, w.last, w.Style()); err != nil {
			return err
		}
	}
	width, height := 0, 0
	if w.Sys.Size != nil {
		width, height = w.Sys.Size()
	}
	_, err := io.WriteString(w.Sys.Stdout, render.Screen(text.String(), width, height))
	return err
}
