// Package follow shows something that the cluster does until it ends: a run, a job or an
// operation. All of them continue when ramctrl stops following.
package follow

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/status"
)

// Outcomes of what a command began or followed, as -o json has them.
const (
	Nothing    = "nothing"    // there was nothing to do
	Refused    = "refused"    // nothing was begun
	Done       = "done"       // it has ended well
	Detached   = "detached"   // it goes on, and nobody follows it
	TimedOut   = "timeout"    // it goes on after --timeout
	Blocked    = "blocked"    // it cannot go on now; the cluster keeps trying
	Waiting    = "waiting"    // the rest is done in a maintenance window
	Superseded = "superseded" // something later took its place
	Failed     = "failed"     // a job has failed, or a run has ended with an incomplete step
	Cancelled  = "cancelled"  // an operator has cancelled it
	Unknown    = "unknown"    // the cluster could not say
)

// StatusCommand shows how a failover or a restore goes on that ramctrl no longer follows.
const StatusCommand = "ramctrl status --watch"

// End is how following something ended. The zero End means that it goes on.
type End struct {
	Outcome string
	Reason  string
	// Err is the error of the cluster when the outcome is Unknown.
	Err error
}

// Poller asks the cluster about something until that has ended, the operator has pressed
// Ctrl-C, or the time is up.
type Poller[T any] struct {
	View *render.Progress
	// Every is the time between two requests. Timeout ends the polling; zero means never.
	Every, Timeout time.Duration
	Ask            func(context.Context) (T, error)
	// Read takes an answer, shows it, and returns how it ended.
	Read func(now time.Time, answer T) End
	// NoAnswer is called when the cluster did not answer; nil when nobody has to know.
	NoAnswer func()
	// UnknownFor is how long "not found" is not believed: a leader that was just elected
	// may not have read the whole log yet.
	UnknownFor time.Duration

	notFound time.Time // since when the answer is "not found"; zero when it is not
}

// Run asks until the end.
func (p *Poller[T]) Run(ctx context.Context) End {
	var timeout <-chan time.Time
	if p.Timeout > 0 {
		timer := time.NewTimer(p.Timeout)
		defer timer.Stop()
		timeout = timer.C
	}
	tick := time.NewTicker(p.Every)
	defer tick.Stop()
	for {
		if end := p.once(ctx); end.Outcome != "" {
			return end
		}
		select {
		case <-ctx.Done():
			return End{Outcome: Detached}
		case <-timeout:
			return End{Outcome: TimedOut, Reason: "not done in time"}
		case <-tick.C:
		}
	}
}

func (p *Poller[T]) once(ctx context.Context) End {
	answer, err := p.Ask(ctx)
	now := time.Now()
	switch {
	case ctx.Err() != nil:
		return End{}
	case errors.Is(err, api.ErrUnreachable), errors.Is(err, api.ErrUnavailable):
		p.View.Lost(now, err)
		if p.NoAnswer != nil {
			p.NoAnswer()
		}
		return End{}
	case errors.Is(err, api.ErrNotFound) && p.mayAppear(now):
		return End{}
	case err != nil:
		return End{Outcome: Unknown, Reason: err.Error(), Err: err}
	}
	p.notFound = time.Time{}
	return p.Read(now, answer)
}

// mayAppear reports whether what was not found may still be found.
func (p *Poller[T]) mayAppear(now time.Time) bool {
	if p.notFound.IsZero() {
		p.notFound = now
	}
	return now.Sub(p.notFound) < p.UnknownFor
}

// Obstacle measures for how long the same thing has been in the way. The zero Obstacle has
// seen nothing.
type Obstacle struct {
	since time.Time
	what  string
}

// Lasts reports whether the same thing has been in the way for at least that long.
func (o *Obstacle) Lasts(now time.Time, what string, atLeast time.Duration) bool {
	if o.what != what {
		o.since, o.what = now, what
	}
	return now.Sub(o.since) >= atLeast
}

// NewProgress shows work where the text for people goes.
func NewProgress(a *cli.App) *render.Progress {
	return render.NewProgress(a.HumanOut(), render.ProgressConfig{
		Style: a.Style(), Live: a.Sys.InteractiveOut && !a.JSON(), Size: a.Sys.Size, Every: a.Timing.Report,
	})
}

// Node returns what a status says of a node.
func Node(s status.Status, name string) (status.NodeStatus, bool) {
	for _, n := range s.Nodes {
		if n.Name == name {
			return n, true
		}
	}
	return status.NodeStatus{}, false
}
