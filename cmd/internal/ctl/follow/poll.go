// Package follow displays the progress of a run or an operation until it finishes. The work continues in the cluster
// when ramctrl stops following it.
package follow

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// Outcomes of a command, as they appear in JSON output.
const (
	Nothing    = "nothing"    // there was nothing to do
	Rejected   = "rejected"   // rejected; nothing was started
	Done       = "done"       // succeeded
	Detached   = "detached"   // still running, but no longer followed
	TimedOut   = "timeout"    // still running after --timeout
	Blocked    = "blocked"    // cannot proceed; the cluster keeps retrying
	Waiting    = "waiting"    // the remaining steps wait for a maintenance window
	Superseded = "superseded" // replaced by later work
	Failed     = "failed"     // a job failed, or a run finished with an incomplete step
	Canceled   = "canceled"   // canceled by an operator
	Unknown    = "unknown"    // the cluster returned an error
)

// Result describes why polling ended. The zero value means that the work is still in progress.
type Result struct {
	Outcome string
	Reason  string
	// Err is the error that the cluster returned, if the outcome is Unknown.
	Err error
}

// Poller polls the cluster until the work finishes, the context is canceled or the timeout expires.
type Poller[T any] struct {
	View *render.Progress
	// Every is the polling interval. Timeout limits the total time; zero means no limit.
	Every, Timeout time.Duration
	// Initially, if not zero, is a shorter interval for work that may finish within a second. The interval then grows
	// with the elapsed time, up to Every, so that polling delays the command by at most 5%.
	Initially time.Duration
	Fetch     func(context.Context) (T, error)
	// Read displays a response. It returns the zero Result to continue polling.
	Read func(now time.Time, resp T) Result
	// OnUnavailable, if not nil, is called when the cluster does not respond.
	OnUnavailable func()
	// UnknownFor is how long [api.ErrNotFound] is retried, because a newly elected leader may not have applied the
	// whole log yet.
	UnknownFor time.Duration

	notFound time.Time // when the current series of ErrNotFound began, or zero
}

// Run polls until there is an outcome, and returns it.
func (p *Poller[T]) Run(ctx context.Context) Result {
	var timeout <-chan time.Time
	if p.Timeout > 0 {
		timeout = time.After(p.Timeout)
	}
	for began := time.Now(); ; {
		next := time.After(min(p.Every, max(cmp.Or(p.Initially, p.Every), time.Since(began)/20)))
		if end := p.once(ctx); end.Outcome != "" {
			return end
		}
		select {
		case <-ctx.Done():
			return Result{Outcome: Detached}
		case <-timeout:
			return Result{Outcome: TimedOut, Reason: "not done in time"}
		case <-next:
		}
	}
}

// once fetches and reads one response. It returns the zero Result if polling should continue, or if ctx is done, which
// Run reports.
func (p *Poller[T]) once(ctx context.Context) Result {
	resp, err := p.Fetch(ctx)
	now := time.Now()
	switch {
	case ctx.Err() != nil:
		return Result{}
	case IsTransient(err):
		p.View.Lost(now, err)
		if p.OnUnavailable != nil {
			p.OnUnavailable()
		}
		return Result{}
	case errors.Is(err, api.ErrNotFound) && p.mayAppear(now):
		return Result{}
	case err != nil:
		return Result{Outcome: Unknown, Reason: err.Error(), Err: err}
	}
	p.notFound = time.Time{}
	return p.Read(now, resp)
}

// IsTransient reports whether a request that failed with err may succeed if it is retried.
func IsTransient(err error) bool {
	return errors.Is(err, api.ErrUnreachable) || errors.Is(err, api.ErrUnavailable)
}

// mayAppear reports whether ErrNotFound should still be retried.
func (p *Poller[T]) mayAppear(now time.Time) bool {
	if p.notFound.IsZero() {
		p.notFound = now
	}
	return now.Sub(p.notFound) < p.UnknownFor
}

// blockerTimer tracks how long the same blocker has persisted. The zero value is ready to use.
type blockerTimer struct {
	since time.Time
	what  string
}

// lasts records the current blocker, and reports whether it has persisted for atLeast.
func (o *blockerTimer) lasts(now time.Time, what string, atLeast time.Duration) bool {
	if o.what != what {
		o.since, o.what = now, what
	}
	return now.Sub(o.since) >= atLeast
}

// NewProgress returns a progress display that writes to [cli.App.HumanOut].
func NewProgress(a *cli.App) *render.Progress {
	return render.NewProgress(a.HumanOut(), render.ProgressConfig{
		Style: a.Style(), Live: a.Sys.InteractiveOut && !a.JSON(), Size: a.Sys.Size, Every: a.Timing.Report,
	})
}

// Node returns the status of the named node, and reports whether it exists.
func Node(s status.Status, name string) (status.NodeStatus, bool) {
	for _, n := range s.Nodes {
		if n.Name == name {
			return n, true
		}
	}
	return status.NodeStatus{}, false
}
