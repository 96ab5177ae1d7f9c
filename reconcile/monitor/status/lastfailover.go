package status

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// CompletedFailover is a failover or switchover that has a new primary.
type CompletedFailover struct {
	Kind state.FailoverKind
	// Began is when the leader decided to replace the old primary. Took is the time from then until the leader observed
	// the new primary accepting writes; zero if it has not yet.
	Began time.Time
	Took  time.Duration
}

// LastFailover returns the latest failover or switchover. It returns false if there is none, or if its events are no
// longer stored.
func LastFailover(rec *state.Record) (last CompletedFailover, ok bool) {
	if len(rec.Decisions) == 0 {
		return last, false
	}
	// A decision is the choice of a primary. It refers to the event that reports that choice.
	d := rec.Decisions[len(rec.Decisions)-1]
	at := slices.IndexFunc(rec.Events, func(e state.Event) bool { return e.Seq == d.Event })
	if at < 0 {
		return last, false
	}
	last.Kind = d.Input.Kind
	// A failover can log several events. It began with the first one after the previous choice of a primary.
	for _, e := range slices.Backward(rec.Events[:at]) {
		if e.Kind == state.EventPrimary {
			break
		}
		if e.Kind == state.EventFailover {
			last.Began = e.At
		}
	}
	for _, e := range rec.Events[at:] {
		if e.Topic == state.TopicWritable && e.Node == d.Decision.Chosen {
			last.Took = e.At.Sub(last.Began)
			break
		}
	}
	return last, !last.Began.IsZero()
}

// failoverMemory is how long the status shows a failover.
const failoverMemory = 24 * time.Hour

// RecentFailover is a failover that has ended.
type RecentFailover struct {
	// At is when it began.
	At         time.Time `json:"at"`
	OldPrimary string    `json:"old_primary"`
	Reason     string    `json:"reason"`
	// Lossless is set if the stored decision proves that the new primary has every synchronous commit.
	Lossless bool `json:"lossless,omitempty"`
	// PossibleLoss describes the commits that may have been lost. If neither field is set, the loss is unknown.
	PossibleLoss string `json:"possible_loss,omitempty"`
}

// recentFailover returns the latest failover of the last failoverMemory, or nil. A switchover since then, as back to the
// original primary, does not hide it.
func recentFailover(rec *state.Record, now time.Time) (latest *RecentFailover) {
	// first is the first event of the failover or switchover in progress, which has its kind and its cause.
	var first *state.Event
	for _, e := range rec.Events {
		switch {
		case e.Kind == state.EventFailover && first == nil:
			first = &e
		case e.Kind == state.EventPrimary:
			if first != nil && !first.Planned {
				latest = &RecentFailover{At: first.At, OldPrimary: first.Node, Reason: first.Reason}
				latest.Lossless, latest.PossibleLoss = lossOf(rec, e)
			}
			first = nil
		}
	}
	if latest == nil || now.Sub(latest.At) > failoverMemory {
		return nil
	}
	return latest
}

// lossOf returns RecentFailover.Lossless and PossibleLoss for the event that reports the choice of a primary.
func lossOf(rec *state.Record, choice state.Event) (lossless bool, possibleLoss string) {
	i := slices.IndexFunc(rec.Decisions, func(d state.DecisionRecord) bool { return d.Event == choice.Seq })
	if i < 0 {
		return false, ""
	}
	d := rec.Decisions[i].Decision
	if d.PossibleLoss != "" {
		return false, d.PossibleLoss
	}
	if d.Warning != "" || rec.Decisions[i].Input.AcceptLoss {
		return false, ""
	}
	proofs := []promotion.Grounds{promotion.Quorum, promotion.ShutdownCheckpoint, promotion.OwnWAL}
	return slices.Contains(proofs, d.Grounds), ""
}
