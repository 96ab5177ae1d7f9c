// Package notifier delivers notifications to the receivers in the spec's notify blocks. Package reconcile/monitor/notify
// determines their content.
//
// The Raft leader sends the notifications, alongside its main loop, which never waits for delivery. While there is no
// leader, every voter reports the outage itself. A voter that was merely partitioned also reports the recovery.
package notifier

import (
	"context"
	"reflect"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// batchDelay is how long events are batched into one message. The start and end of a typical failover then share a
	// message, and nothing is sent while clients wait for the new primary.
	batchDelay = 2 * time.Second
	// saveInterval is the minimum time between two saves of the delivery state. If the leader is lost, its successor
	// repeats the notifications sent since the last save.
	saveInterval = 5 * time.Second
	// failoverPause is how long a save is postponed while a failover is in progress.
	failoverPause = 10 * time.Second
	saveTimeout   = 5 * time.Second
)

// Store provides the replicated cluster state.
type Store interface {
	Record() *state.Record
	Changed() <-chan struct{}
	Propose(ctx context.Context, cmd state.Command) error
}

// Config is the argument of New.
type Config struct {
	Node  string // the name of this node
	Store Store
	// Send delivers a message and returns the receiver's response. It must return promptly once ctx is done.
	Send   func(ctx context.Context, n spec.Notify, m notify.Message) (reply string, err error)
	Logger zerolog.Logger
}

// Notifier delivers notifications. It is safe for concurrent use.
type Notifier struct {
	cfg     Config
	running sync.Mutex // held by Run, whose next call may begin before the last one has ended

	mu        sync.Mutex           // guards the fields below
	receivers map[string]*receiver // by the name of the notify block
	savedAt   time.Time
	wake      chan struct{} // capacity 1; never closed
}

// receiver is this leader's delivery state for one notify block.
type receiver struct {
	block spec.Notify
	// unsaved is the delivery progress since the last save. See notify.EffectivePosition.
	unsaved     state.DeliveryPosition
	deliveredAt time.Time
	// fired are the firing alerts in the last message that Alertmanager accepted from this leader.
	fired []state.Event
	// since is when the current batch began. It is zero while nothing is pending.
	since   time.Time
	sending bool

	failures     int
	failure      string
	failingSince time.Time
	retryAt      time.Time
}

// New returns a Notifier. It delivers no events until Run is called.
func New(cfg Config) *Notifier {
	return &Notifier{cfg: cfg, receivers: map[string]*receiver{}, wake: make(chan struct{}, 1)}
}

// Run delivers notifications until ctx is done. The caller must cancel ctx when this node loses the leadership.
func (n *Notifier) Run(ctx context.Context) {
	n.running.Lock()
	defer n.running.Unlock()
	n.forget()
	defer n.forget()
	var sending sync.WaitGroup
	defer sending.Wait()
	for ctx.Err() == nil {
		changed := n.cfg.Store.Changed()
		rec := n.cfg.Store.Record()
		next := min(n.sendDue(ctx, &sending, rec), n.save(ctx, rec))
		timer := time.NewTimer(next)
		select {
		case <-ctx.Done():
		case <-changed:
		case <-n.wake:
		case <-timer.C:
		}
		timer.Stop()
	}
}

// forget discards the delivery state, which another leader may invalidate.
func (n *Notifier) forget() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.receivers, n.savedAt = map[string]*receiver{}, time.Time{}
}

// idle is how long Run waits if there is nothing to do.
const idle = time.Hour

// sendDue starts sending all messages that are due, and returns the time until the next message is due.
func (n *Notifier) sendDue(ctx context.Context, sending *sync.WaitGroup, rec *state.Record) time.Duration {
	if rec.Spec == nil || rec.Isolated() {
		// A cluster that was created from a backup is isolated, and sends nothing, until an operator ends that.
		return idle
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	next, now := idle, time.Now()
	open := rec.Alerts.Events()
	for _, block := range rec.Spec.Notify {
		recorded, known := rec.Notified[block.Name]
		if !known {
			continue
		}
		r := n.receivers[block.Name]
		if r == nil {
			r = &receiver{}
			n.receivers[block.Name] = r
		}
		if !reflect.DeepEqual(r.block, block) {
			r.block, r.retryAt = block, time.Time{} // the change may have fixed the failure
		}
		// ok is false if no event awaits delivery. after is the position to record once m has been delivered.
		m, after, ok := notify.Next(rec, block, notify.EffectivePosition(recorded, r.unsaved))
		if block.Format == spec.NotifyAlertmanager {
			// Alertmanager resolves an alert that is not repeated, so a message can be due without a new event.
			m = m.WithAlerts(rec.Cluster, block, open, r.fired, now)
			repeatIn := r.deliveredAt.Add(notify.AlertInterval).Sub(now)
			repeatDue := len(m.Firing) > 0 && repeatIn <= 0
			ok = ok || len(m.Resolved) > 0 || repeatDue
			if !ok && len(m.Firing) > 0 {
				next = min(next, repeatIn)
			}
		}
		switch {
		case r.sending:
			continue
		case !ok: // also after a failure, if the block no longer subscribes to those events
			*r = receiver{block: block, unsaved: r.unsaved, deliveredAt: r.deliveredAt, fired: r.fired}
			continue
		case r.since.IsZero():
			r.since = now
		}
		if wait := max(r.since.Add(batchDelay).Sub(now), r.retryAt.Sub(now)); wait > 0 {
			next = min(next, wait)
			continue
		}
		r.sending = true
		sending.Go(func() { n.send(ctx, r, block, m, after) })
	}
	return next
}

// send delivers one message. On success it advances the receiver to the position after; otherwise it schedules a retry.
func (n *Notifier) send(ctx context.Context, r *receiver, block spec.Notify, m notify.Message, after state.DeliveryPosition) {
	_, err := n.cfg.Send(ctx, block, m)
	if ctx.Err() != nil {
		return // the next leader resends the message
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	now, log := time.Now(), n.cfg.Logger.With().Str("notify", block.Name).Logger()
	r.sending = false
	if err != nil {
		if r.failures++; r.failures == 1 {
			r.failingSince = now
			log.Warn().Err(err).Msg("could not deliver a notification; retrying")
		}
		r.failure, r.retryAt = err.Error(), now.Add(notify.RetryDelay(r.failures))
	} else {
		if r.failures > 0 {
			log.Info().Int("events", len(m.Events)).Int("left_out", m.Dropped).Msg("notification delivery has recovered")
		}
		// Dropped counts the events that left the event log undelivered. A save subtracts those that messages have
		// reported from the recorded count, so the counts of unsaved messages add up.
		if recorded := n.cfg.Store.Record().Notified[block.Name]; r.unsaved.Event > recorded.Event {
			after.Dropped += r.unsaved.Dropped
		}
		*r = receiver{block: block, unsaved: after, deliveredAt: now, fired: m.Firing}
	}
	select {
	case n.wake <- struct{}{}:
	default:
	}
}

// save writes the delivery progress to the cluster state, and returns the time until it should be called again.
func (n *Notifier) save(ctx context.Context, rec *state.Record) time.Duration {
	n.mu.Lock()
	delivered := map[string]state.DeliveryPosition{}
	last := time.Time{}
	now := time.Now()
	for name, r := range n.receivers {
		if recorded, known := rec.Notified[name]; known && r.unsaved.Event > recorded.Event {
			delivered[name] = r.unsaved
			last = latest(last, r.deliveredAt)
		}
	}
	wait := n.savedAt.Add(saveInterval).Sub(now)
	if rec.Failover != nil {
		wait = max(wait, last.Add(failoverPause).Sub(now))
	}
	if len(delivered) > 0 && wait <= 0 {
		n.savedAt = now
	}
	n.mu.Unlock()
	switch {
	case len(delivered) == 0:
		return idle
	case wait > 0:
		return wait
	}
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	cmd := state.Command{At: now.UTC(), By: n.cfg.Node, Notified: &state.SetNotified{Receivers: delivered}}
	if err := n.cfg.Store.Propose(ctx, cmd); err != nil && ctx.Err() == nil {
		n.cfg.Logger.Warn().Err(err).Msg("could not record delivered notifications; they will be repeated if the leader changes")
	}
	return saveInterval
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Try sends a message immediately, without retries, and returns the receiver's response.
func (n *Notifier) Try(ctx context.Context, block spec.Notify, m notify.Message) (reply string, err error) {
	return n.cfg.Send(ctx, block, m)
}

// Status returns the delivery status of each receiver. It is empty unless this node is the leader.
func (n *Notifier) Status(rec *state.Record) (list []status.ReceiverStatus) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if rec.Spec == nil {
		return nil
	}
	for _, block := range rec.Spec.Notify {
		r := n.receivers[block.Name]
		if r == nil {
			continue
		}
		m, _, _ := notify.Next(rec, block, notify.EffectivePosition(rec.Notified[block.Name], r.unsaved))
		waiting := len(m.Events) + m.Dropped
		if waiting == 0 && r.failure != "" { // alerts could not be repeated or resolved
			m = m.WithAlerts(rec.Cluster, block, rec.Alerts.Events(), r.fired, time.Now())
			waiting = len(m.Firing) + len(m.Resolved)
		}
		list = append(list, status.ReceiverStatus{
			Name: block.Name, Waiting: waiting, Failure: r.failure, FailingSince: r.failingSince.UTC(),
		})
	}
	return list
}
