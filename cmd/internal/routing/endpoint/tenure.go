package endpoint

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/reconcile/routing/endpoint"
	"github.com/ramhq/ram/reconcile/state"
)

// tenure is an uninterrupted period in which this node serves the endpoint with the same address and command.
type tenure struct {
	holder  state.EndpointHolder
	ip      netip.Addr
	command program.Line
	cancel  context.CancelFunc

	mu    sync.Mutex // guards state
	state state.EndpointReport
}

// beginTenure starts the announcements, the command and the session check. They end with ctx or the tenure.
func (n *Node) beginTenure(ctx context.Context, rec *state.Record, a address) *tenure {
	t := &tenure{holder: rec.Endpoint, ip: a.ip, command: rec.Spec.Endpoint.Command}
	t.state.Term = t.holder.Term
	ctx, t.cancel = context.WithCancel(ctx)
	if len(t.command) > 0 {
		t.state.Command = state.CommandRunning
		n.calls.Go(func() { n.runCommand(ctx, t, rec) })
	}
	if a.ip.IsValid() {
		n.calls.Go(func() { n.announce(ctx, t, a, rec.LongestLease()) })
	}
	n.calls.Go(func() { n.checkSessions(ctx, t, n.trySession) })
	return t
}

func (t *tenure) isFor(rec *state.Record, ip netip.Addr) bool {
	return t.holder == rec.Endpoint && t.ip == ip && slices.Equal(t.command, rec.Spec.Endpoint.Command)
}

func (t *tenure) report() state.EndpointReport {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.state
}

func (t *tenure) change(edit func(*state.EndpointReport)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	edit(&t.state)
}

// announce announces the address and resets the connections of earlier holders, repeatedly until ctx is done.
func (n *Node) announce(ctx context.Context, t *tenure, a address, lease time.Duration) {
	const problem, remedy = "could not announce the address of the endpoint", "check the network interface of this host"
	defer n.cfg.Warnings.Update(n.cfg.Logger, nil, problem, remedy)
	for began := time.Now(); ctx.Err() == nil; {
		round := endpoint.RoundAt(time.Since(began), lease)
		err := a.announce()
		if round.Tickle {
			// tickle provokes a reset of the connections that clients still have to an earlier holder.
			err = errors.Join(err, tickle(a.ip, n.connectionsOfOthers()))
		}
		if round.Probe && probes(t.command) {
			// other is the hardware address of another host that responds for the address, or empty.
			other, failed := a.probe()
			t.change(func(r *state.EndpointReport) { r.Duplicate = other })
			err = errors.Join(err, failed)
		}
		if ctx.Err() == nil {
			n.cfg.Warnings.Update(n.cfg.Logger, err, problem, remedy)
		}
		clock.Sleep(ctx, round.Pause)
	}
}

const (
	commandTimeout = time.Minute
	// A command that fails is retried with exponential backoff.
	commandRetry, maxCommandRetry = 250 * time.Millisecond, 10 * time.Second
)

// runCommand runs the spec's command until it succeeds or ctx is done, which also kills it.
func (n *Node) runCommand(ctx context.Context, t *tenure, rec *state.Record) {
	own, _ := rec.Spec.Node(n.cfg.Node)
	address := ""
	if t.ip.IsValid() {
		address = t.ip.String()
	}
	env := []string{
		"RAM_CLUSTER=" + rec.Cluster, "RAM_NODE=" + own.Name, "RAM_HOST=" + own.Host, "RAM_ADDRESS=" + address,
		"RAM_TERM=" + strconv.FormatUint(t.holder.Term, 10),
	}
	for retry := 0; ; retry++ {
		var output string
		user, err := n.cfg.User()
		if err = errors.Join(err, n.checkCommand(t.command)); err == nil {
			output, err = t.command.Run(ctx, user, commandTimeout, nil, env...)
		}
		if ctx.Err() != nil {
			return
		}
		n.cfg.Logger.Info().Err(err).Str("output", output).Msg("the command of the endpoint exited")
		if err == nil {
			t.change(func(r *state.EndpointReport) {
				r.Command = state.CommandSucceeded
				r.CommandError = ""
			})
			return
		}
		t.change(func(r *state.EndpointReport) {
			r.Command = state.CommandFailing
			r.CommandError = err.Error()
		})
		if !clock.Sleep(ctx, backoff.Delay(commandRetry, maxCommandRetry, retry)) {
			return
		}
	}
}
