package pgbouncer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/reconcile/routing/pooling"
)

const (
	// resumeCommandTimeout is the timeout of the operator's resume command.
	resumeCommandTimeout = 10 * time.Second
	// holdCommandTimeout is longer than any hold.
	holdCommandTimeout = time.Hour
	// resumeRetryInterval is the retry interval of a failed resume command.
	resumeRetryInterval = 5 * time.Second
)

// hook runs the operator's commands that hold the clients of external poolers.
type hook struct {
	node    string // the name of this node
	log     zerolog.Logger
	running sync.Mutex // serializes the commands

	mu sync.Mutex // guards the following fields
	// holdProblem and resumeProblem are the errors of the latest commands, or nil.
	holdProblem, resumeProblem error
}

type commandError struct {
	command string // hold or resume
	at      time.Time
	err     error
}

// Error implements error.
func (e *commandError) Error() string {
	return fmt.Sprintf("the %s command failed at %s: %v", e.command, e.at.UTC().Format(time.RFC3339), e.err)
}

// keepHeld is the equivalent of keepPaused for external poolers. If the operator's hold command fails, clients are
// resumed.
func (p *process) keepHeld(ctx context.Context, h *hold) {
	p.mu.Lock()
	command, primary := p.settings.Hook.Hold, p.target
	p.mu.Unlock()
	err := p.hook.run(ctx, "hold", command, holdCommandTimeout, primary)
	switch {
	case err == nil:
		h.idleOnce.Do(func() { close(h.idle) })
	case ctx.Err() != nil:
		err = errors.New("the hold command was still running when clients had to be resumed")
	}
	if !isClosed(h.cancel) { // otherwise the failure is due to the cancellation
		p.hook.recordHold(err)
	}
	if err != nil {
		h.cancelOnce.Do(func() { close(h.cancel) })
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// hookAttempts is the number of times the resume command is tried at the end of a hold. If all attempts fail, the
// command is retried in the background, as after a failover.
const hookAttempts = 3

// endHookHold is the equivalent of endHold for external poolers. It continues even if this process is shutting down,
// because nothing else would resume the clients.
func (p *process) endHookHold(ctx context.Context, h *hold, to pooling.Server) {
	var err error
	for range hookAttempts {
		if err = p.resumeAt(context.WithoutCancel(ctx), to); err == nil {
			break
		}
		time.Sleep(pollInterval)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// While outdated is set, follow retries the resume command.
	p.target, p.outdated = to, err != nil
	p.hold = nil
	close(h.ended)
	p.follow(ctx)
}

// resumeAt routes the clients of external poolers to a server and resumes them.
func (p *process) resumeAt(ctx context.Context, to pooling.Server) error {
	p.mu.Lock()
	command := p.settings.Hook.Resume
	p.mu.Unlock()
	err := p.hook.run(ctx, "resume", command, resumeCommandTimeout, to)
	if ctx.Err() == nil {
		p.hook.recordResume(err)
	}
	return err
}

// resumeAtPrimary is the equivalent of connectTo for external poolers.
func (p *process) resumeAtPrimary(ctx context.Context, to pooling.Server) error {
	if err := p.resumeAt(ctx, to); err != nil {
		clock.Sleep(ctx, resumeRetryInterval)
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() != nil || p.hold != nil {
		return errHeld
	}
	p.target, p.outdated = to, false
	return nil
}

// run runs a command, passing the current or next primary in its environment.
func (h *hook) run(ctx context.Context, what string, command program.Line, limit time.Duration, primary pooling.Server) error {
	h.running.Lock()
	defer h.running.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	began := time.Now()
	output, err := command.Run(ctx, sysuser.User{}, limit, nil,
		"RAM_NODE="+h.node, "RAM_PRIMARY="+primary.Node, "RAM_PRIMARY_HOST="+primary.Host, "RAM_PRIMARY_PORT="+strconv.Itoa(primary.Port))
	h.log.Info().Err(err).Str("primary", primary.Node).Dur("took", time.Since(began)).Str("output", output).
		Msg("the hook's " + what + " command exited")
	if err != nil {
		return &commandError{command: what, at: began, err: err}
	}
	return nil
}

func (h *hook) recordHold(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holdProblem = err
}

// recordResume records the result of the resume command. While the error stays the same, recordResume keeps the first
// failure and its time. Otherwise the reported problem would change, and cause a notification, with every retry.
func (h *hook) recordResume(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var before, now *commandError
	if errors.As(h.resumeProblem, &before) && errors.As(err, &now) && before.err.Error() == now.err.Error() {
		return
	}
	h.resumeProblem = err
}

// problem returns the latest error of the commands, or an empty string.
func (h *hook) problem() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := cmp.Or(h.resumeProblem, h.holdProblem); err != nil {
		return err.Error()
	}
	return ""
}
