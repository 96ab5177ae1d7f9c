package state

import "github.com/ramhq/ram/pg"

// Spool makes the ramd of a standby receive the primary's WAL and confirm commits, in place of a PostgreSQL that is
// still replaying. It requires DataSpooled. The zero Spool receives nothing.
type Spool struct {
	// Timeline is the primary's timeline. The spool rejects a server on another timeline.
	Timeline pg.Timeline `json:"timeline"`
	// From is a position within the standby's own WAL. The spool begins with the segment of that position.
	From pg.LSN `json:"from"`
	// Limit is the maximum size of the spool.
	Limit pg.Bytes `json:"limit"`
}

// Retention returns the WAL that the spool must keep for a standby that has replayed up to a position.
func (s Spool) Retention(replayed pg.LSN) pg.WALRetention {
	return pg.WALRetention{From: max(s.From, replayed), Everywhere: replayed, Elsewhere: replayed}
}

// Spools reports whether the node's spool receives WAL. A spool that exists and does not receive is sealed.
func (a Assignment) Spools() bool { return a.Duty.Follow.Spool != Spool{} }

// Receive returns the parameters with which the WAL store of a witness or a spool receives WAL, or the zero value.
func (a Assignment) Receive() Receive {
	if spool := a.Duty.Follow.Spool; a.Spools() {
		return Receive{Upstream: a.Upstream(), Timeline: spool.Timeline, Generation: a.Term, Limit: spool.Limit}
	}
	return a.Duty.Receive
}

// AbandonSpool ends the node's spool, if it has one, although PostgreSQL may not have replayed it.
func (a *Assignment) AbandonSpool() {
	if a.Data.Spooled() {
		a.Data.State = DataCatchingUp
		a.Duty.Follow.Spool = Spool{}
	}
}

// StreamsFromRamd reports whether PostgreSQL receives WAL from the local ramd: that of its spool, or of a witness.
func (a Assignment) StreamsFromRamd() bool { return a.Data.Spooled() || a.FetchesFromWitness() }

// SpoolReport is the state of a standby's spool.
type SpoolReport struct {
	// Serial is that of the assignment that the spool carries out. If that assignment seals the spool, the positions
	// are final.
	Serial uint64 `json:"serial"`
	// Timeline and End are the end of the WAL that the spool can serve. End is pg.UnknownLSN if it cannot be read.
	Timeline pg.Timeline `json:"timeline,omitempty"`
	End      pg.LSN      `json:"end,omitempty"`
	// Confirmed is an upper bound of the WAL that the spool has confirmed; pg.UnknownLSN if the spool has lost WAL.
	Confirmed pg.LSN `json:"confirmed,omitempty"`
}

// NewSpoolReport describes a spool. unused must be set only if the calling process has held the assignment before the
// spool's first one, and has confirmed nothing since. The files cannot distinguish an unused spool from a lost one.
func NewSpoolReport(serial uint64, wal pg.StoredWAL, unused bool) *SpoolReport {
	r := &SpoolReport{Serial: serial, Timeline: wal.Timeline(), End: wal.End, Confirmed: pg.UnknownLSN}
	switch {
	case unused:
		r.Confirmed = 0
	case wal.Complete():
		r.Confirmed = wal.End
	}
	return r
}

// HasReplayedSpool reports whether the node has a spool, and its server has replayed all WAL that the spool can serve.
func (r Report) HasReplayedSpool() bool {
	return r.Spool != nil && r.Server.Recovery && r.Server.ReplayLSN >= r.Spool.End
}

// ReceivesWAL reports whether a node receives WAL from its assigned upstream: as a standby or a witness, or into a
// spool that confirms commits.
func (o Observed) ReceivesWAL(rec *Record, node string) bool {
	a := rec.Assignments[node]
	if o.Nodes[node].StreamingFrom(a.Upstream()) {
		return true
	}
	// For a spool, and for a standby that accepts no connections, only the primary's report shows the stream.
	onlyPrimaryKnows := a.Data.Spooled() || o.Nodes[node].Report.Server.AwaitsSnapshot()
	return onlyPrimaryKnows && o.Nodes[rec.Primary].Report.Server.ConfirmedBy(node)
}
