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
	// maxSkippedWAL limits the WAL that a new primary skips, because the primary must write that much WAL before its
	// first commit.
	maxSkippedWAL = 256 * pg.MB
)

// SlotsAfter returns the logical slots of the cluster once the standby that a decision has chosen begins its timeline.
//
// A consumer resumes after the position that it has stored. If that position lies in WAL which only the old primary
// has, the consumer would skip the new primary's commits up to there. In a lossless failover such WAL is short, so the
// new primary skips those positions; see state.Grant.ResumeLSN. Otherwise the slot is discarded.
func SlotsAfter(rec *state.Record, obs state.Observed, in state.FailoverInput, decision state.Decision) state.LogicalSlots {
	if len(rec.Slots) == 0 {
		return nil
	}
	node := decision.Chosen
	old := in.OldPrimary
	server := obs.Nodes[node].Report.Server
	// fork.LSN is where the new timeline branches off, and fork.ResumeLSN the furthest position that a consumer is
	// assumed to have.
	fork := slotFork(in, node, obs.Nodes[node].Report)
	hasAllWAL := old.EndsWithin(candidateNamed(in, node))
	// With synchronized_standby_slots, the consumer of a slot with the option failover receives only WAL that every
	// member of the sync set has, and a quorum includes a member.
	consumersWait := decision.Grounds == promotion.Quorum && pgconf.ConsumersWait(rec.Assignments[old.Node].Settings)
	slots := slices.Clone(rec.Slots)
	for i, s := range slots {
		_, copied := server.ValidSlot(s.SlotDefinition)
		switch {
		case s.State != state.SlotProtected:
			// The slot is already lost, or being reset.
		case !copied && server.State == pg.ServerRunning:
			// Only a running server reports its slots. Those of a stopped one are unknown until it is promoted.
			slots[i] = s.Lose(state.SlotDiscarded, "node %s became the primary without a copy of it", node)
		case decision.PossibleLoss != "":
			slots[i] = s.Lose(state.SlotDiscarded, "its consumer may have received commits after %s, which the "+
				"failover to node %s has lost", fork.LSN, node)
		case hasAllWAL, s.Failover && consumersWait:
			// The consumer cannot have received WAL that the new primary lacks.
		case fork.LSN.Behind(fork.ResumeLSN) > maxSkippedWAL:
			slots[i] = s.Lose(state.SlotDiscarded, "its consumer may be far beyond %s, where the WAL of node %s ended",
				fork.LSN, node)
		default:
			// The slot is kept, and the new primary commits nothing before ResumeLSN.
			slots[i].Fork = fork
			slots[i].Fork.ResumeLSN = max(fork.ResumeLSN, s.Fork.ResumeLSN)
		}
	}
	return slots
}

// slotFork returns where the timeline of the chosen node branches off, and the furthest position that a consumer of the
// old primary is assumed to have. report is the latest report of the chosen node.
func slotFork(in state.FailoverInput, node string, report state.Report) state.SlotFork {
	old := in.OldPrimary
	fork := state.SlotFork{Position: state.Position{Timeline: report.Server.Timeline, LSN: report.Server.LSN}}
	if fork.LSN == 0 {
		// A stopped server reports no position.
		end := max(candidateNamed(in, node).LSN, old.LSN, old.WAL.End.LSN)
		fork.Position = state.Position{Timeline: old.Timeline, LSN: end}
	}
	// ResumeLSN is the highest known position of any node, plus a margin for WAL that no report has shown.
	for _, n := range in.Nodes {
		fork.ResumeLSN = max(fork.ResumeLSN, n.LSN)
	}
	segment := report.Data.SegmentSize
	unseen := min(unseenWAL, cmp.Or(unseenSegments*segment, unseenWAL))
	unseen = max(unseen, segment) // a single segment switch advances the position that far
	fork.ResumeLSN = max(fork.ResumeLSN, fork.LSN, old.LSN, old.WAL.End.LSN) + pg.LSN(unseen)
	return fork
}

// handOverSlots adds the consequences of SlotsAfter to the assignment of the new primary: the position before which it
// must commit nothing (ResumeLSN), and the logical slots that it must drop. It returns the change of the slots, or nil
// if there is none.
func handOverSlots(
	rec *state.Record, obs state.Observed, in state.FailoverInput, decision state.Decision, primary *state.Assignment,
) *state.SlotChange {
	slots := SlotsAfter(rec, obs, in, decision)
	primary.Grant.ResumeLSN = 0
	for _, s := range slots {
		// The forks of earlier failovers count too, because an earlier primary may not have reached their ResumeLSN.
		primary.Grant.ResumeLSN = max(primary.Grant.ResumeLSN, s.Fork.ResumeLSN)
		if s.State != state.SlotProtected {
			// The slot is lost or being reset, so its consumer must not continue from the copy on the new primary.
			drop := append(slices.Clip(primary.DropSlots), s.Name)
			primary.DropSlots = slices.Compact(slices.Sorted(slices.Values(drop)))
		}
	}
	if slices.Equal(slots, rec.Slots) {
		return nil
	}
	return &state.SlotChange{Before: rec.Slots, After: slots}
}
