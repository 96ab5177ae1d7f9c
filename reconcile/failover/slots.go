package failover

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

const (
	// A failed primary is assumed to have sent consumers at most unseenWAL, and at most unseenSegments, beyond its last
	// known position. Commits wait for a standby, so only bulk changes during a partition exceed that.
	unseenWAL, unseenSegments = 32 * pg.MB, 32
	// maxSkippedWAL limits the WAL that a new primary skips, because it must write that much before its first commit.
	maxSkippedWAL = 256 * pg.MB
)

// SlotsAfter returns the logical slots of the cluster once the standby that a decision has chosen begins its timeline.
//
// A consumer resumes after the position that it has stored. If that lies in WAL which only the old primary has, the
// consumer would skip the new primary's commits up to there. In a lossless failover that WAL is short, so the new
// primary skips those positions; see state.Grant.ResumeLSN. Otherwise the slot is discarded.
func SlotsAfter(rec *state.Record, obs state.Observed, in state.FailoverInput, decision state.Decision) state.LogicalSlots {
	if len(rec.Slots) == 0 {
		return nil
	}
	node := decision.Chosen
	old := in.OldPrimary
	server := obs.Nodes[node].Report.Server
	fork := state.SlotFork{Position: state.Position{Timeline: server.Timeline, LSN: server.LSN}}
	if fork.LSN == 0 { // a stopped server reports no position
		fork.Position = state.Position{Timeline: old.Timeline, LSN: max(candidateNamed(in, node).LSN, old.LSN, old.WAL.End.LSN)}
	}
	// ResumeLSN estimates the furthest position that a consumer can have: the highest known one, plus a margin.
	for _, n := range in.Nodes {
		fork.ResumeLSN = max(fork.ResumeLSN, n.LSN)
	}
	segment := obs.Nodes[node].Report.Data.SegmentSize
	unseen := min(unseenWAL, cmp.Or(unseenSegments*segment, unseenWAL))
	unseen = max(unseen, segment) // a single segment switch advances the position that far
	fork.ResumeLSN = max(fork.ResumeLSN, fork.LSN, old.LSN, old.WAL.End.LSN) + pg.LSN(unseen)
	hasAllWAL := old.EndsWithin(candidateNamed(in, node))
	// With synchronized_standby_slots, the consumer of a slot with the option failover receives only WAL that every
	// member of the sync set has, and a quorum includes a member.
	consumersWait := decision.Grounds == promotion.Quorum && pgconf.ConsumersWait(rec.Assignments[old.Node].Settings)
	slots := slices.Clone(rec.Slots)
	for i, s := range slots {
		_, copied := server.ValidSlot(s.SlotDefinition)
		switch {
		case s.State != state.SlotProtected:
			// It is already lost, or being reset.
		case !copied && server.State == pg.ServerRunning: // otherwise its slots are unknown until it is promoted
			slots[i] = s.Lose(state.SlotDiscarded, "node %s became the primary without a copy of it", node)
		case decision.PossibleLoss != "":
			slots[i] = s.Lose(state.SlotDiscarded, "its consumer may have received commits after %s, which the "+
				"failover to node %s has lost", fork.LSN, node)
		case hasAllWAL, s.Failover && consumersWait:
			// The consumer cannot have received WAL that the new primary lacks.
		case fork.LSN.Behind(fork.ResumeLSN) > maxSkippedWAL:
			slots[i] = s.Lose(state.SlotDiscarded, "its consumer may be far beyond %s, where the WAL of node %s ended", fork.LSN, node)
		default:
			slots[i].Fork = fork
			slots[i].Fork.ResumeLSN = max(fork.ResumeLSN, s.Fork.ResumeLSN)
		}
	}
	return slots
}

// handOverSlots adds the consequences of SlotsAfter to the assignment of the new primary. It returns the change of the
// slots, or nil if there is none.
func handOverSlots(
	rec *state.Record, obs state.Observed, in state.FailoverInput, decision state.Decision, primary *state.Assignment,
) *state.SlotChange {
	slots := SlotsAfter(rec, obs, in, decision)
	primary.Grant.ResumeLSN = 0
	for _, s := range slots {
		primary.Grant.ResumeLSN = max(primary.Grant.ResumeLSN, s.Fork.ResumeLSN) // an earlier primary may not have reached it
		if s.State != state.SlotProtected {
			drop := append(slices.Clip(primary.DropSlots), s.Name)
			primary.DropSlots = slices.Compact(slices.Sorted(slices.Values(drop)))
		}
	}
	if slices.Equal(slots, rec.Slots) {
		return nil
	}
	return &state.SlotChange{Before: rec.Slots, After: slots}
}
