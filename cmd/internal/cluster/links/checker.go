// Package links checks, with new connections, the links that a node needs now or after a failover; see package
// readiness. Established connections prove nothing about them: they outlive firewall rules, listeners and certificates.
// It also checks continuously that a client on this node could use the primary; see PathMonitor.
package links

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// Interval is the time between two checks of a link that works.
	Interval = time.Minute
	// A failed link is retried after retryDelay. After fastRetries failures in a row, slowRetryDelay applies, because
	// the other end may log each attempt, and a firewall may limit new connections.
	retryDelay     = 2 * time.Second
	slowRetryDelay = 10 * time.Second
	fastRetries    = 3
	// settleDelay is the time from a change of either end to the next check. The change has usually been applied by
	// then, and a failover does not compete with the checks for the CPU.
	settleDelay = 2 * time.Second
	// timeout limits one attempt.
	timeout = 3 * time.Second
	// confirmDelay is the pause before CheckNow repeats a failed attempt on a link that has worked.
	confirmDelay = 200 * time.Millisecond
)

// Config configures a Checker. All fields are required.
type Config struct {
	Node string
	// Record returns the cluster state, and Changed a channel that is closed at its next change.
	Record  func() *state.Record
	Changed func() <-chan struct{}
	// Connect makes one attempt. It is called concurrently.
	Connect func(ctx context.Context, l state.Link) error
	// OnChange is called when a link has its first result, fails, or works again. It must not block.
	OnChange func()
}

// Checker checks the links of one node. A link that has worked counts as failed after two failures in a row, so that a
// quick restart of the other end does not show. It is safe for concurrent use.
type Checker struct {
	cfg  Config
	wake chan struct{} // capacity 1

	mu    sync.Mutex // guards the fields below, and those of the entries
	links []*entry
	// results has the links with a result. It is replaced, never modified.
	results []state.LinkResult
}

// entry is the state of one link.
type entry struct {
	state.LinkResult
	ends    ends
	known   bool // whether LinkResult has a result
	running bool // whether Run is checking it
	// due is the time of the next check, and began the start of the latest attempt that has been recorded.
	due, began time.Time
	failures   int // in a row
}

// ends changes whenever the cluster state changes in a way that can affect a link.
type ends struct {
	term, fromSerial, toSerial, secrets uint64
	address                             state.RamdAddress
	incarnation                         string
}

// NewChecker returns a Checker without results.
func NewChecker(cfg Config) *Checker { return &Checker{cfg: cfg, wake: make(chan struct{}, 1)} }

// AddToReport sets state.Report.Links.
func (c *Checker) AddToReport(r *state.Report) { r.Links = c.Results() }

// Results returns state.Report.Links, which must not be modified.
func (c *Checker) Results() []state.LinkResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.results
}

// Run checks each link when it is due, and a new one immediately. It returns nil when ctx is done.
func (c *Checker) Run(ctx context.Context) error {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	for {
		changed := c.cfg.Changed()
		due, wait := c.takeDue()
		for _, e := range due {
			attempts.Go(func() {
				c.attempt(ctx, e)
				c.mu.Lock()
				e.running = false
				c.mu.Unlock()
				c.signal()
			})
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-c.wake:
		case <-time.After(wait):
		}
	}
}

func (c *Checker) signal() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// takeDue returns the links that Run must check now, and the time until the next one is due.
func (c *Checker) takeDue() (due []*entry, wait time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.update()
	wait = Interval
	for _, e := range c.links {
		switch left := time.Until(e.due); {
		case e.running:
		case left <= 0:
			e.running, due = true, append(due, e)
		default:
			wait = min(wait, left)
		}
	}
	return due, wait
}

// update derives the links from the cluster state. The caller holds mu.
func (c *Checker) update() {
	rec, previous := c.cfg.Record(), make(map[state.Link]*entry, len(c.links))
	for _, e := range c.links {
		previous[e.Link] = e
	}
	c.links = nil
	for _, l := range readiness.Links(rec, c.cfg.Node) {
		e, to := previous[l], rec.Members[l.To]
		now := ends{
			rec.Term, rec.Assignments[c.cfg.Node].Serial, rec.Assignments[l.To].Serial, rec.Rotation.Version,
			to.Address(), to.Incarnation,
		}
		switch {
		case e == nil || e.ends.address != now.address || e.ends.incarnation != now.incarnation:
			// The link is new, or leads to another ramd than before. Earlier results do not apply, and a check is due
			// now.
			e = &entry{LinkResult: state.LinkResult{Link: l}}
		case e.known && e.failures == 0 && e.ends != now:
			// An assignment, the term or the secrets have changed. A failing link is retried soon in any case.
			e.due = time.Now().Add(settleDelay)
		}
		e.ends, c.links = now, append(c.links, e)
	}
	c.publish()
}

// publish updates results. The caller holds mu.
func (c *Checker) publish() {
	c.results = nil
	for _, e := range c.links {
		if e.known {
			c.results = append(c.results, e.LinkResult)
		}
	}
}

// attempt checks a link once. It returns false if the attempt has failed, but the link still counts as working.
func (c *Checker) attempt(ctx context.Context, e *entry) (conclusive bool) {
	began := time.Now()
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := c.cfg.Connect(limited, e.Link)
	if ctx.Err() != nil {
		// The attempt was canceled. It is neither recorded nor repeated.
		return true
	}
	c.mu.Lock()
	wasKnown, worked := e.known, e.Error == ""
	if !began.Before(e.began) { // an attempt that times out can end after a later one
		e.record(began, err)
		c.publish()
	}
	changed, conclusive := !wasKnown || worked != (e.Error == ""), e.failures == 0 || e.Error != ""
	c.mu.Unlock()
	if changed {
		c.cfg.OnChange()
	}
	return conclusive
}

// record stores the result of an attempt, and schedules the next one.
func (e *entry) record(began time.Time, err error) {
	delay := retryDelay
	switch {
	case err == nil:
		e.Error = ""
		e.Rejected = false
		e.failures = 0
		delay = Interval
	case e.known && e.failures == 0:
		// The first failure of a working link is not reported; see Checker.
		e.failures++
	default:
		e.Error = err.Error()
		e.Rejected = isRejection(err)
		e.failures++
		if e.failures > fastRetries {
			delay = slowRetryDelay
		}
	}
	e.known = true
	e.began = began
	e.due = time.Now().Add(delay)
}

// CheckNow checks the given links, and returns Results afterwards. It skips links that this node's copy of the cluster
// state does not have.
func (c *Checker) CheckNow(ctx context.Context, links []state.Link) []state.LinkResult {
	c.mu.Lock()
	c.update()
	wanted := slices.DeleteFunc(slices.Clone(c.links), func(e *entry) bool { return !slices.Contains(links, e.Link) })
	c.mu.Unlock()
	var attempts sync.WaitGroup
	for _, e := range wanted {
		attempts.Go(func() {
			if !c.attempt(ctx, e) && clock.Sleep(ctx, confirmDelay) {
				c.attempt(ctx, e)
			}
		})
	}
	attempts.Wait()
	c.signal()
	return c.Results()
}

// Retry makes Run check the failing links to a node immediately.
func (c *Checker) Retry(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.links {
		if e.To == node && e.failures > 0 {
			e.due = time.Time{}
		}
	}
	c.signal()
}
