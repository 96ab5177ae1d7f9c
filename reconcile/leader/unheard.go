package leader

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// roundsWithoutReports is the number of consecutive intervals in which every other node must be unreachable before the
// leader resigns. After a stall of its own host, the reports are old in one of them.
const roundsWithoutReports = 2

// resignWithoutReports transfers the leadership if no other node reports to this leader. A majority follows it in Raft,
// so these nodes run, and the cause is on this host, such as a firewall on its API port. Such a leader can complete no
// failover, and receives no command from an operator. It therefore also resigns while the cluster is paused.
func (l *leadership) resignWithoutReports(ctx context.Context) {
	rec := l.cfg.Store.Record()
	if rec.Spec == nil || l.observer.hearsOthers(rec, l.cfg.Name) {
		l.unheardRounds = 0
		return
	}
	l.unheardRounds++
	successors := slices.DeleteFunc(l.voters(), func(name string) bool { return name == l.cfg.Name })
	if l.unheardRounds < roundsWithoutReports || len(successors) == 0 {
		return
	}
	// The primary comes last, because it would pass the leadership on, possibly to this node.
	if i := slices.Index(successors, rec.Primary); i >= 0 {
		successors = append(slices.Delete(successors, i, i+1), rec.Primary)
	}
	// Without reports, the state of the voters is unknown, so each is tried in turn.
	to := successors[(l.unheardRounds-roundsWithoutReports)%len(successors)]
	l.cfg.Logger.Warn().Str("to", to).
		Msg("no other node reports to this leader; transferring the Raft leadership; check the API port of this host")
	if err := l.cfg.Group.TransferLeadership(ctx, to); err != nil && ctx.Err() == nil {
		l.cfg.Logger.Warn().Err(err).Str("to", to).Msg("could not transfer the Raft leadership; retrying")
	}
}

// hearsOthers reports whether some member other than own has reported recently, or may still do so for the first time.
func (o *observer) hearsOthers(rec *state.Record, own string) bool {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	for name := range rec.Members {
		if name != own && o.reports.Latest(name, now).SinceReport < o.reports.UnreachableAfter {
			return true
		}
	}
	return false
}
