package state

import "github.com/ramhq/ram/pg"

// StuckRestart records that an agent has killed a standby in order to start it again, because its WAL replay was stuck or
// because it had to be detached while it accepted no connections. The agent does not do so a second time while it has
// the record, which it keeps in memory only. Nil means none.
type StuckRestart struct {
	// Term is the term of the assignment at that time.
	Term uint64 `json:"term"`
	// Timeline and LSN are the end of the WAL in the data directory after the kill. They are zero unless the standby
	// was detached, and so can receive no more WAL in that term.
	Timeline pg.Timeline `json:"timeline,omitempty"`
	LSN      pg.LSN      `json:"lsn,omitempty"`
}

// NewStuckRestart returns the record for a standby that was killed with the given end of WAL. Its configuration files
// must be those of the assignment.
func NewStuckRestart(a Assignment, timeline pg.Timeline, end pg.LSN) *StuckRestart {
	if !a.Detached() {
		return &StuckRestart{Term: a.Term}
	}
	return &StuckRestart{Term: a.Term, Timeline: timeline, LSN: end}
}

// Remaining returns r while the record still applies to the standby, and otherwise nil. r may be nil. A nil result
// permits the agent to kill the standby again.
func (r *StuckRestart) Remaining(a Assignment, s pg.Server) *StuckRestart {
	if r == nil || r.Term != a.Term {
		return nil
	}
	if s.Receiver.Streaming() {
		return nil // the standby works again
	}
	// A failover now needs the final end of the standby's WAL. The standby was killed while it had an upstream, so r
	// lacks that position, and another kill may be needed.
	if a.Detached() && r.LSN == 0 {
		return nil
	}
	return r
}

// Detaches reports whether the kill has disconnected the standby from the old primary, as the assignment requires. r
// may be nil.
func (r *StuckRestart) Detaches(a Assignment) bool {
	killedInThisTerm := r != nil && r.Term == a.Term
	return killedInThisTerm && r.LSN != 0 && a.Detached()
}
