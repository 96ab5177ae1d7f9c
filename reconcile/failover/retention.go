package failover

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// RetentionFor returns the WAL that a failover could need from a witness, for the term of the witness's assignment. The
// result is zero unless the primary of that term accepts writes. It is also zero for any other node, and observe is
// then not called.
func RetentionFor(rec *state.Record, node string, observe func() state.Observed) pg.WALRetention {
	if a := rec.Assignments[node]; a.Duty.Kind != state.DutyReceive || a.Term != rec.Term {
		return pg.WALRetention{}
	}
	return retention(rec, observe())
}

// retention computes the positions of pg.WALRetention from the primary and the standbys that may confirm commits. It
// accepts only a standby's own report as evidence of a copy, because a replication slot can be dropped and created
// again at a later position.
//
// The positions determine where the WAL store of a witness begins, and which WAL it may remove. The result is zero
// unless a current report shows that the primary accepts writes.
func retention(rec *state.Record, obs state.Observed) pg.WALRetention {
	view := obs.Nodes[rec.Primary]
	current := view.Freshness(rec.Assignments[rec.Primary]) == state.Current && !rec.PredatesRestore(view.Report.Data)
	if !current {
		return pg.WALRetention{} // the report may describe the WAL of another term or history
	}
	acceptsWrites := view.Running() && !view.Report.Server.Recovery
	if !acceptsWrites {
		return pg.WALRetention{}
	}
	topology := rec.Topology()
	primary := view.Report
	candidates := topology.SyncCandidates(rec.Primary)
	var (
		flushed   []pg.LSN // the position of each standby that may confirm commits; zero if unknown
		confirmed []pg.LSN // the same, for the usual members of the sync set only
		needed    []pg.LSN // the positions from which the primary can still send WAL to those standbys
	)
	for _, n := range rec.Spec.Nodes {
		if !n.HasData() || rec.OnOldVersion(n.Name) {
			continue // the node is not a standby of the current system
		}
		// Commits wait for the previous sync set until that of a new spec has taken effect.
		mayConfirm := topology.MayConfirm(n, rec.Primary) || slices.Contains(rec.Sync.Current.Members, n.Name)
		if !mayConfirm {
			continue
		}
		at := flushedOnTimeline(rec, obs, n.Name)
		flushed = append(flushed, at)
		if slices.Contains(candidates, n.Name) {
			confirmed = append(confirmed, at)
		}
		if at == 0 {
			// The slot proves no copy, but shows which WAL the standby will request.
			at = slotPosition(primary.Server, n.Name)
		}
		if at != 0 && at >= primary.Server.OldestWAL {
			needed = append(needed, at)
		}
	}
	// An empty store begins at From. Any store removes the WAL before Everywhere, and a full store also removes the WAL
	// before Elsewhere.
	keep := pg.WALRetention{
		Oldest: primary.Server.OldestWAL, From: reachedBy(needed, len(needed)), Everywhere: reachedBy(flushed, len(flushed)),
		Confirmed: rec.PrimaryWatermark().Confirmed,
	}
	keep.Elsewhere = max(keep.Everywhere, reachedBy(confirmed, rec.Spec.Replication.SyncStandbys))
	if !rec.Assignments[rec.Primary].KeepsOwnHistory() {
		// The primary has received the WAL before its promotion from another data node.
		keep.Elsewhere = max(keep.Elsewhere, primary.Server.SwitchPoint)
	}
	if archived := archivedUpTo(primary); rec.Spec.Archive != nil && archived != 0 {
		// The archive is a copy too. If no standby's position is known, an empty store begins where the archive ends.
		keep.Elsewhere = max(keep.Elsewhere, archived)
		keep.From = cmp.Or(keep.From, max(archived, keep.Oldest))
	}
	// A store also confirms the waiting commits that precede its first position. It must therefore not begin after WAL
	// that is neither confirmed nor stored elsewhere (S2). From could be that high, because a new slot may be ahead of
	// its standby.
	keep.From = min(keep.From, cmp.Or(max(keep.Elsewhere, keep.Confirmed, keep.Oldest), keep.From))
	return keep
}

// reachedBy returns the highest position that k of the positions have reached, or zero.
func reachedBy(positions []pg.LSN, k int) pg.LSN {
	if k < 1 || k > len(positions) {
		return 0
	}
	return slices.Sorted(slices.Values(positions))[len(positions)-k]
}

// flushedOnTimeline returns the end of a standby's WAL if it streams on the primary's timeline, and zero otherwise.
func flushedOnTimeline(rec *state.Record, obs state.Observed, node string) pg.LSN {
	view := obs.Nodes[node]
	streams := view.StreamingFrom(rec.Assignments[node].Upstream()) && !rec.PredatesRestore(view.Report.Data)
	if !streams || view.Report.Server.Receiver.Timeline != obs.Nodes[rec.Primary].Report.Server.Timeline {
		return 0
	}
	return view.Report.Server.LSN
}

// slotPosition returns the restart position of a standby's replication slot on the primary, or zero if it has none.
func slotPosition(primary pg.Server, node string) pg.LSN {
	if i := slices.IndexFunc(primary.Slots, func(s pg.Slot) bool { return s.Name == pg.SlotName(node) }); i >= 0 {
		return primary.Slots[i].RestartLSN
	}
	return 0
}

// archivedUpTo returns a position before which the primary has archived all WAL, or zero if none is known.
func archivedUpTo(primary state.Report) pg.LSN {
	archive := primary.Archive
	if archive == nil || archive.Failure != "" {
		return 0 // archiving is not known to work
	}
	if primary.Data.SegmentSize == 0 {
		return 0 // the name of a segment cannot be converted to a position
	}
	last, err := pg.ParseWALFile(archive.Last)
	if err != nil {
		return 0
	}
	if last.Kind != pg.WALSegment || last.Timeline != primary.Server.Timeline {
		return 0 // only a segment of the current timeline shows a position in the primary's WAL
	}
	start := last.StartLSN(int64(primary.Data.SegmentSize))
	// Segments are archived in parallel, so the whole backlog may precede the latest archived segment.
	return start - min(start, pg.LSN(archive.Bytes))
}
