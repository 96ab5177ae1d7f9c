package notifier

import (
	"context"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// leaderlessInterval is the time between checks for a Raft leader.
	leaderlessInterval = notify.LeaderlessLimit / 4
	// recoveryDelay is how long the next leader has to notify receivers of the outage. After that, a node that was
	// merely partitioned notifies them itself.
	recoveryDelay = 15 * time.Second
)

// WatchLeader notifies the receivers when this node has had no Raft leader for notify.LeaderlessLimit, and again when
// it has one. It runs until ctx is done. The leaderSeen function returns when this node last had a leader.
func (n *Notifier) WatchLeader(ctx context.Context, leaderSeen func() time.Time) {
	began := time.Now() // time before this node started does not count
	seen := func() time.Time { return latest(began, leaderSeen()) }
	hasLeader := func() bool { return time.Since(seen()) < notify.LeaderlessLimit }
	lacksLeader := func() bool { return !hasLeader() }
	var delivered []spec.Notify // the receivers notified of the last outage
	var before *state.Record
	for {
		// Each round has two halves. While there is a leader, report the recovery from the last outage, if any.
		n.notifyWhile(ctx, hasLeader, delivered, func(ctx context.Context, block spec.Notify) bool {
			return n.notifyRecovery(ctx, before, block)
		})
		if ctx.Err() != nil {
			return
		}
		before, delivered = n.cfg.Store.Record(), nil
		if before.Spec == nil {
			continue
		}
		// Then report the outage while it lasts. An isolated cluster, one that was just created from a backup, sends
		// nothing.
		since := seen()
		delivered = n.notifyWhile(ctx, lacksLeader, before.Spec.Notify, func(ctx context.Context, block spec.Notify) bool {
			return !before.Isolated() && n.notifyLeaderless(ctx, before, block, since)
		})
	}
}

// notifyWhile calls deliver concurrently for each block and waits while the condition holds. It then cancels the calls, and
// returns the blocks for which deliver returned true.
func (n *Notifier) notifyWhile(
	ctx context.Context, holds func() bool, blocks []spec.Notify, deliver func(context.Context, spec.Notify) bool,
) (delivered []spec.Notify) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	var calls sync.WaitGroup
	succeeded := make([]bool, len(blocks))
	for i, block := range blocks {
		calls.Go(func() { succeeded[i] = deliver(ctx, block) })
	}
	for clock.Sleep(ctx, leaderlessInterval) && holds() {
	}
	end()
	calls.Wait()
	for i, block := range blocks {
		if succeeded[i] {
			delivered = append(delivered, block)
		}
	}
	return delivered
}

// notifyLeaderless notifies a receiver that there is no Raft leader, repeatedly in the case of Alertmanager. It reports
// whether a notification was delivered.
func (n *Notifier) notifyLeaderless(ctx context.Context, before *state.Record, block spec.Notify, since time.Time) (delivered bool) {
	m, ok := notify.Leaderless(before, block, n.cfg.Node, since)
	for ok && n.sendWithRetries(ctx, block, func() (notify.Message, bool) { return m, true }) {
		if !delivered {
			n.cfg.Logger.Info().Str("notify", block.Name).Msg("notified a receiver that there is no Raft leader")
		}
		delivered = true
		// Alertmanager resolves an alert that is not repeated.
		ok = block.Format == spec.NotifyAlertmanager && clock.Sleep(ctx, notify.AlertInterval)
	}
	return delivered
}

// notifyRecovery notifies a receiver that this node has a Raft leader again, unless that leader does so.
func (n *Notifier) notifyRecovery(ctx context.Context, before *state.Record, block spec.Notify) (delivered bool) {
	since := time.Now()
	if !clock.Sleep(ctx, recoveryDelay) {
		return false
	}
	delivered = n.sendWithRetries(ctx, block, func() (notify.Message, bool) {
		return notify.LeaderRestored(before, n.cfg.Store.Record(), block, n.cfg.Node, since)
	})
	if delivered {
		n.cfg.Logger.Info().Str("notify", block.Name).Msg("notified a receiver that this node has a Raft leader again")
	}
	return delivered
}

// sendWithRetries sends a message with retries, and reports whether it was delivered. It stops retrying when ctx is
// done or message returns false.
func (n *Notifier) sendWithRetries(ctx context.Context, block spec.Notify, message func() (notify.Message, bool)) bool {
	for failures := 1; ; failures++ {
		m, ok := message()
		if !ok {
			return false
		}
		_, err := n.cfg.Send(ctx, block, m)
		if err == nil {
			return true
		}
		if failures == 1 && ctx.Err() == nil {
			n.cfg.Logger.Warn().Err(err).Str("notify", block.Name).
				Msg("could not notify a receiver of the Raft leader's availability; retrying")
		}
		if !clock.Sleep(ctx, notify.RetryDelay(failures)) {
			return false
		}
	}
}
