// Package promotion is the safety rule that every new primary must pass. It decides whether a node may become the
// primary, and never which node should. It has no messages, preferences or timeouts.
//
// [Verify] admits a node on one of five [Grounds], each of which documents why it preserves the rules S1 to S3 of
// ARCHITECTURE.md. [CheckWAL] is the part of S4 that concerns a primary whose host has restarted. state.Transition
// rejects the end of a failover unless Verify admits it.
//
// The arguments assume that the [Evidence] is true. They also assume that two holders with WAL at one position of one
// timeline have the same WAL up to there, which [MayContinueTimeline] and package rejoin preserve.
//
// A holder is a place that stores WAL, such as a standby. A holder has promised once it durably accepts no more WAL
// from the old primary. One holder covers another if it has all WAL that the other has. A sync set is a value of
// synchronous_standby_names, and Case.EarlierSets are the sync sets of the primaries before the old one.
package promotion

import (
	"slices"

	"github.com/ramhq/ram/pg"
)

// Holder is a kind of place that stores WAL.
type Holder int

const (
	// Standby is a server in recovery. No other holder can be promoted.
	Standby Holder = iota
	// WALWitness is the WAL store of a witness.
	WALWitness
	// Spool is a standby whose ramd has confirmed WAL that its server has yet to replay. It gives no promise.
	Spool
	// FormerPrimary is a stopped primary of an earlier term that has not been rewound. It has confirmed nothing since
	// that term, and its WAL cannot be used. Evidence.End has only the timeline that it began, or is zero.
	FormerPrimary
	// Archive is the WAL archive, while it may have WAL that the holder named by Evidence.Node has yet to fetch. It
	// confirms no commits.
	Archive
	// Unverified is a stopped server whose WAL is not known to be the cluster's (S11). None of that WAL can be used, so
	// Evidence.End is zero. Evidence.DamagedUpTo bounds the WAL that it has confirmed as a standby.
	Unverified
)

// Standing is how much is known about a holder. Each value includes the knowledge of those before it.
type Standing int

const (
	// Unseen means that the holder may have any WAL beyond Evidence.End, and may still confirm commits.
	Unseen Standing = iota
	// Uninvolved means that the holder responds and has confirmed no commits, but cannot show the end of its WAL soon.
	Uninvolved
	// Seen means that Evidence.End is final for as long as the old primary is stopped.
	Seen
	// Promised means that the holder durably accepts no more WAL from the primary of any earlier term, as in phase 1 of
	// Paxos.
	Promised
)

// Evidence is all that the rule uses of one holder of WAL. The zero Evidence proves nothing.
type Evidence struct {
	Node     string
	Holder   Holder
	Standing Standing
	// End is the end of the holder's intact WAL.
	End pg.Position
	// DamagedUpTo is set if the holder may have confirmed WAL that it cannot replay. That WAL lies between End and this
	// position.
	DamagedUpTo pg.LSN
	// Incomplete is set if the holder may have confirmed any WAL that it lacks, as after a repair.
	Incomplete bool
	// Replaying is set until the holder has replayed its WAL. Only replay proves that the WAL is intact: a promotion
	// ends recovery at the first invalid record, and reports no error.
	Replaying bool
	// ColdStart is set if the holder has not received WAL since its ramd started. Its disks may then have returned to
	// an earlier state, which nothing on its host shows.
	ColdStart bool
}

// covers reports whether e has all WAL that other has, or had before it was damaged.
func (e Evidence) covers(other Evidence) bool {
	if e.DamagedUpTo != 0 {
		return false // a damaged holder covers no other
	}
	needed := other.End
	if other.DamagedUpTo != 0 {
		// A standby reports the timeline on which replay has stopped. The WAL beyond the damage can be on a later
		// timeline, so a higher timeline of e proves nothing, and e must have reached the LSN.
		needed = pg.Position{Timeline: max(other.End.Timeline, e.End.Timeline), LSN: max(other.End.LSN, other.DamagedUpTo)}
	}
	return !needed.After(e.End)
}

// isIntactStandby reports whether e is a standby that can replay all WAL that it has received.
func (e Evidence) isIntactStandby() bool { return e.Holder == Standby && e.DamagedUpTo == 0 }

// hasReached reports whether e is an intact standby on the timeline t or a later one. Each primary begins its timeline
// with every write that was acknowledged on an earlier one, so such a standby has those writes too.
func (e Evidence) hasReached(t pg.Timeline) bool {
	if t == 0 {
		return false // the timeline is unknown
	}
	return e.isIntactStandby() && e.End.Timeline >= t
}

// hasWALUpTo reports whether e is an intact standby whose WAL includes the position p.
func (e Evidence) hasWALUpTo(p pg.Position) bool {
	if p.Timeline == 0 {
		return false // the position is unknown
	}
	if e.End.Timeline != p.Timeline {
		return false // even a later timeline may have branched off before p
	}
	return e.isIntactStandby() && e.End.LSN >= p.LSN
}

// Primary is the evidence about the old primary, that of the previous term. The old primary runs as a standby if it was
// never promoted, or is to begin a new timeline. It is then also among the holders.
type Primary struct {
	Node string
	// Dead is set if the node's agent holds the new term, and no process of its server runs as a primary. LeaseExpired
	// is set if the node's lease has certainly expired.
	Dead, LeaseExpired bool
	// Timeline is the timeline that the old primary began, and SwitchPoint is where that timeline branched off. Each is
	// zero if the old primary began no timeline, or if the value is unknown.
	Timeline    pg.Timeline
	SwitchPoint pg.LSN
	// Inherited is the end of the WAL with which Verify has admitted the old primary; zero if unknown.
	Inherited pg.Position
	// LSN is the old primary's last known position; zero if unknown.
	LSN pg.LSN
	// Shutdown is where the old primary's shutdown checkpoint begins. It is zero unless that checkpoint is the last
	// record that the node ever wrote.
	Shutdown pg.Position
	// WAL is how much of its own WAL the old primary is known to have.
	WAL Completeness
}

// PrecedesEnd reports whether WAL that ends at a position includes the last record that the old primary wrote.
func (p Primary) PrecedesEnd(end pg.Position) bool {
	shutDownCleanly := p.Dead && p.Shutdown.Timeline != 0
	if !shutDownCleanly {
		return false // the last record is known only after a clean shutdown
	}
	// Shutdown is where the last record begins, so WAL that ends exactly there lacks the record.
	return end.Timeline == p.Shutdown.Timeline && end.LSN > p.Shutdown.LSN
}

// withinHistory returns e without the WAL that it has received on the inherited timeline after the old primary's
// timeline branched off. The old primary may have written other WAL at those positions.
func (p Primary) withinHistory(e Evidence) Evidence {
	if e.hasWALUpTo(p.Inherited) {
		e.End = p.Inherited
	}
	return e
}

// Lag returns how far WAL that ends at a position is behind the last known position of the old primary. WAL of an
// older timeline beyond the switch point has diverged, and does not count.
func (p Primary) Lag(end pg.Position) pg.Bytes {
	if p.SwitchPoint != 0 && end.Timeline < p.Timeline {
		end.LSN = min(end.LSN, p.SwitchPoint)
	}
	return end.LSN.Behind(p.LSN)
}

// SyncSet is the requirement that K of Members confirm each commit.
type SyncSet struct {
	K       int
	Members []string
}

// Case is the input of the rule. The fields before Old come from the cluster state.
type Case struct {
	// Sets are the sync sets that the old primary may have used, in order, and EarlierSets those of earlier terms that
	// still apply.
	Sets, EarlierSets []SyncSet
	// Confirmed is a position up to which standbys have confirmed the old primary's WAL; zero if unknown.
	Confirmed pg.LSN
	// Async and Degrade are set if the spec permits the loss of up to MaxLag of WAL while commits wait for no standby.
	Async, Degrade bool
	MaxLag         pg.Bytes
	// AcceptLoss is set if an operator accepts any loss, and OldPrimaryStopped if the operator confirms that the old
	// primary's server is stopped.
	AcceptLoss, OldPrimaryStopped bool

	Old     Primary
	Holders []Evidence
}

// synchronous reports whether there are sync sets, and each makes commits wait for a standby.
func synchronous(sets []SyncSet) bool {
	return len(sets) > 0 && !slices.ContainsFunc(sets, func(s SyncSet) bool { return s.K == 0 })
}

// Synchronous reports whether every acknowledged write is on members of the sync sets.
func (c *Case) Synchronous() bool {
	if len(c.EarlierSets) > 0 && !synchronous(c.EarlierSets) {
		return false // an earlier primary may have acknowledged writes alone
	}
	return synchronous(c.Sets)
}

// IsMember reports whether a node may have confirmed commits.
func (c *Case) IsMember(node string) bool {
	has := func(s SyncSet) bool { return slices.Contains(s.Members, node) }
	return slices.ContainsFunc(c.Sets, has) || slices.ContainsFunc(c.EarlierSets, has)
}

// holder returns the evidence about a node, or the zero Evidence.
func (c *Case) holder(node string) Evidence {
	for _, e := range c.Holders {
		if e.Node == node && e.Holder != Archive {
			return e
		}
	}
	return Evidence{}
}
