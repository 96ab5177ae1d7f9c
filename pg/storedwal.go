package pg

import (
	"errors"
	"fmt"
)

// UnknownLSN is the StoredWAL.CatchUpTo of a store that has lost WAL and has not reached a primary since.
const UnknownLSN = maxLSN

// StoredWAL describes a WAL store, which holds one range of one history without a gap, and no data files. The zero
// StoredWAL is a store that has never received WAL.
type StoredWAL struct {
	SystemID SystemID `json:"system_id,omitempty"`
	// Generation distinguishes the histories before and after a restore, which can have the same timelines.
	Generation uint64 `json:"generation,omitempty"`
	// History is that of the latest primary. End need not have reached its last timeline.
	History TimelineHistory `json:"history,omitzero"`
	// Start is the beginning of the oldest segment. End is the end of the last record that is valid and flushed.
	Start LSN `json:"start,omitempty"`
	End   LSN `json:"end,omitempty"`
	// CatchUpTo is an upper bound of the WAL that the node may have confirmed before the store was created or damaged.
	CatchUpTo LSN `json:"catch_up_to,omitempty"`
}

// Complete reports whether End is at or beyond all WAL of its history that the node has ever confirmed.
func (s StoredWAL) Complete() bool { return s.SystemID != 0 && s.End >= s.CatchUpTo }

// Timeline returns the timeline of the last record.
func (s StoredWAL) Timeline() Timeline {
	for _, a := range s.History.Ancestors {
		if s.End <= a.LSN {
			return a.Timeline
		}
	}
	return s.History.Timeline
}

// Continues reports whether the store has WAL that directly follows a position.
func (s StoredWAL) Continues(t Timeline, lsn LSN) bool {
	return s.Start <= lsn && lsn < s.End && s.History.Contains(t, lsn)
}

// WALRetention describes the other copies of a primary's WAL. Each position is zero if it is unknown.
type WALRetention struct {
	// Oldest is the beginning of the WAL that the primary still has.
	Oldest LSN `json:"oldest,omitempty"`
	// From is where an empty store begins, so that the standbys can continue with its WAL.
	From LSN `json:"from,omitempty"`
	// Everywhere is the position that all promotable standbys have flushed. A store removes the WAL before it.
	Everywhere LSN `json:"everywhere,omitempty"`
	// Elsewhere is the position that enough other data nodes or the archive have. A full store removes the WAL before it.
	Elsewhere LSN `json:"elsewhere,omitempty"`
	// Confirmed is a position that as many nodes as a commit needs have confirmed. The store may be one of them.
	Confirmed LSN `json:"confirmed,omitempty"`
}

// WALSource is a primary at the time when a store connects to it. The fields are as in StoredWAL.
type WALSource struct {
	SystemID    SystemID
	Generation  uint64
	History     TimelineHistory
	End         LSN
	SegmentSize Bytes
}

// Resume returns the state from which a store receives WAL from a primary. The store must discard all WAL outside the
// returned range before it confirms anything, because a flush position vouches for all earlier WAL and cannot be
// withdrawn. Resume returns an error if the store must stay as it is, and must not connect.
func (s StoredWAL) Resume(primary WALSource, r WALRetention) (StoredWAL, error) {
	if s.SystemID != primary.SystemID || s.Generation != primary.Generation {
		// The store is new, or has the WAL from before a major upgrade or a restore.
		return beginStore(primary, r)
	}
	next := s
	next.History = primary.History
	next.End = min(s.End, s.History.sharedWith(primary.History)) // the rest has diverged
	next.CatchUpTo = 0
	if !s.Complete() {
		// No earlier confirmation can exceed the primary's present position, so the store is complete once it is there.
		next.CatchUpTo = primary.End
	}
	switch {
	case s.Timeline() > primary.History.Timeline, next.End > primary.End:
		// The store may have the only copy of acknowledged commits.
		return s, fmt.Errorf("the primary lacks the stored WAL up to %s on timeline %d: check whether its disks have "+
			"returned to an earlier state", s.End, s.Timeline())
	case next.End <= next.Start, next.End+LSN(primary.SegmentSize) < r.Everywhere:
		// Nothing usable is stored, or all promotable standbys are more than a segment ahead, so no failover needs the
		// WAL in between.
		return beginStore(primary, r)
	case next.End >= r.Oldest:
		// The primary still has the WAL that follows.
		return next, nil
	case next.End <= r.Elsewhere, next.End < r.Confirmed:
		// The store cannot continue without a gap, but it is not the only second copy of its WAL.
		return beginStore(primary, r)
	}
	return s, fmt.Errorf("the primary has removed the WAL after %s, and no standby has the stored WAL: start a standby",
		next.End)
}

// beginStore returns an empty store that begins with the segment of r.From. It is incomplete until it reaches the
// present end of the primary, because the node may have confirmed WAL up to there.
func beginStore(primary WALSource, r WALRetention) (StoredWAL, error) {
	if r.From == 0 || r.From > primary.End {
		return StoredWAL{}, errors.New("no standby is known that could continue with the primary's WAL: start a standby")
	}
	start := r.From - r.From%LSN(primary.SegmentSize)
	return StoredWAL{
		SystemID: primary.SystemID, Generation: primary.Generation, History: primary.History,
		Start: start, End: start, CatchUpTo: primary.End,
	}, nil
}

// sharedWith returns the position up to which two histories have the same WAL. It is maxLSN for identical histories,
// and zero if they have nothing in common.
func (h TimelineHistory) sharedWith(other TimelineHistory) LSN {
	var shared LSN
	for i := 0; shared != maxLSN; i++ {
		ours, theirs := h.part(i), other.part(i)
		if ours.Timeline != theirs.Timeline {
			break
		}
		if shared = min(ours.LSN, theirs.LSN); ours.LSN != theirs.LSN {
			break
		}
	}
	return shared
}

// part returns the i-th timeline of the history and its end.
func (h TimelineHistory) part(i int) Switchpoint {
	if i < len(h.Ancestors) {
		return h.Ancestors[i]
	}
	return Switchpoint{h.Timeline, maxLSN}
}
