package promotion

import (
	"slices"

	"github.com/ramhq/ram/pg"
)

// Completeness is how much of its own WAL a stopped primary is known to have. Each value includes those before it.
type Completeness int

const (
	// Lost means that the primary has lost WAL, or that its data cannot be used.
	Lost Completeness = iota
	// Unproven means that nothing shows a loss, but that unseen holders could have acknowledged writes which the
	// primary lacks.
	Unproven
	// Acknowledged means that the primary has every acknowledged write, but that an unseen holder could have more WAL.
	Acknowledged
	// Complete means that no holder has WAL that the primary lacks.
	Complete
)

// CheckWAL compares the WAL of a stopped primary, own, with that of all other holders. timeline is the timeline that
// the primary was assigned, and flushed is a position that the primary is known to have reached. The second result has
// the holders that prevent a better Completeness. Of c, only Sets and Holders are used.
//
// A holder is a place that stores WAL, such as a standby. A cold start means that the primary has not been seen to work
// since its ramd started, so its disks may come from an older snapshot.
func CheckWAL(c *Case, own Evidence, timeline pg.Timeline, flushed pg.Position) (Completeness, []Evidence) {
	if flushed.After(own.End) {
		return Lost, nil // the primary once had more WAL than it has now
	}
	for _, e := range c.Holders {
		// A higher timeline comes from a manual promotion, so this primary never had that WAL.
		sameHistory := e.End.Timeline <= max(own.End.Timeline, timeline)
		if sameHistory && e.End.After(own.End) {
			return Lost, []Evidence{e} // the holder has received WAL that the primary no longer has
		}
	}
	if !own.ColdStart {
		// A primary sends only WAL that it has flushed. Without a cold start, its disks still have that WAL.
		return Complete, nil
	}
	// The primary's disks may have returned to an earlier state. Only the positions of the other holders can disprove
	// that.
	c = c.Against(own)
	if needed := c.NeededForProof(); len(needed) > 0 {
		return Unproven, needed // an acknowledged write may be only on holders whose WAL is unknown
	}
	if unseen := c.below(Seen); len(unseen) > 0 {
		return Acknowledged, unseen // those holders can have more WAL, but no acknowledged write that is lost
	}
	return Complete, nil
}

// CheckUnwatchedRun completes CheckWAL for a primary whose last WAL may come from a server that ram did not observe. After
// a cold start, the length of that WAL proves nothing: the server may have run on a snapshot, and written other records
// at the positions of the lost ones.
//
// disputing has the holders whose WAL reaches into the run. The first result is a copy of c for CheckWAL, in which an
// Unverified holder whose bound reaches into the run is Unseen. The other arguments are as for CheckWAL.
func CheckUnwatchedRun(c *Case, own Evidence, timeline pg.Timeline, run pg.UnwatchedRun) (_ *Case, disputing []Evidence) {
	if !own.ColdStart {
		return c, nil // the run has continued the WAL that ram saw the primary write
	}
	next := *c
	next.Holders = slices.Clone(c.Holders)
	for i, e := range c.Holders {
		if e.Holder == Unverified && run.MayHide(e.DamagedUpTo) {
			next.Holders[i].Standing = Unseen
		}
		sameHistory := e.End.Timeline <= max(own.End.Timeline, timeline)
		if sameHistory && run.MayHide(e.End.LSN) {
			disputing = append(disputing, e)
		}
	}
	return &next, disputing
}

// Against returns a copy of c for the comparison with a primary. An Unverified holder has WAL that may not be the
// cluster's. In the copy, such a holder is Unseen if it may have confirmed WAL that the primary lacks. Its position
// shows neither that the primary has lost WAL, nor that it has lost none.
func (c *Case) Against(primary Evidence) *Case {
	next := *c
	next.Holders = slices.Clone(c.Holders)
	for i, e := range next.Holders {
		if e.Holder == Unverified && !primary.covers(e) {
			next.Holders[i].Standing = Unseen
		}
	}
	return &next
}

// NeededForProof returns the unseen holders, those whose end of WAL is unknown, that could have an acknowledged write
// which no seen holder has. With synchronous replication, these are the unseen members of the first sync set that has
// too many of them. An empty result means that every acknowledged write is on a seen holder. A comparison with those
// holders then shows whether the old primary has lost a write, for example because its disks came from a snapshot.
func (c *Case) NeededForProof() []Evidence {
	if !synchronous(c.Sets) {
		return c.below(Uninvolved) // without synchronous replication, any unseen holder may have such a write
	}
	// The holders below Uninvolved are unseen, and may have confirmed commits. An acknowledged write is on K members of
	// a sync set, so a seen member has the write unless K members are unseen.
	for _, s := range c.Sets {
		unseen := slices.DeleteFunc(c.below(Uninvolved), func(e Evidence) bool { return !slices.Contains(s.Members, e.Node) })
		if len(unseen) >= s.K {
			return unseen
		}
	}
	return nil
}

// below returns the holders whose standing is lower than s.
func (c *Case) below(s Standing) []Evidence {
	return slices.DeleteFunc(slices.Clone(c.Holders), func(e Evidence) bool { return e.Standing >= s })
}

// PermitsUnproven reports whether an old primary with Unproven WAL may continue.
func (c *Case) PermitsUnproven() bool {
	if c.AcceptLoss {
		return true
	}
	// In these cases, the spec does not guarantee that every acknowledged write is on a standby.
	return !synchronous(c.Sets) || c.Degrade
}

// MayContinueTimeline reports whether a new primary may write to the timeline of the old primary. Otherwise it must
// begin a timeline that no server has used.
//
// PostgreSQL and this package compare only timelines and positions. A holder with other WAL on the same timeline would
// stream from the new primary, confirm its commits, and could win the next failover without those commits. Only the old
// primary can therefore continue its timeline, and only if no holder can have WAL that the old primary lacks (S4). That
// includes the holders that confirm no commits.
func MayContinueTimeline(c *Case, node string) bool {
	return node == c.Old.Node && c.Old.WAL == Complete
}
