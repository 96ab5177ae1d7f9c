package promotion

import (
	"slices"

	"github.com/ramhq/ram/pg"
)

// Completeness is how much of its own WAL a stopped primary is known to have. Each value includes those before it.
type Completeness int

const (
	// Lost means that it has lost WAL, or that its data cannot be used.
	Lost Completeness = iota
	// Unproven means that nothing shows a loss, but that unseen holders could have acknowledged writes that it lacks.
	Unproven
	// Acknowledged means that it has every acknowledged write, but that an unseen holder could have more WAL.
	Acknowledged
	// Complete means that no holder has WAL that it lacks.
	Complete
)

// CheckWAL compares the WAL of a stopped primary with that of all other holders. timeline is the timeline that it was
// assigned, and flushed a position that it is known to have reached. It also returns the holders that prevent a better
// result. Of c, only Sets and Holders are used.
//
// A primary sends only WAL that it has flushed, so it is Complete unless its disks have returned to an earlier state.
// After a cold start that must be disproved. An acknowledged write is on k members of a sync set, so one of them is
// seen unless k are unseen. Without synchronous replication, any holder may have it.
func CheckWAL(c *Case, own Evidence, timeline pg.Timeline, flushed pg.Position) (Completeness, []Evidence) {
	if flushed.After(own.End) {
		return Lost, nil
	}
	for _, e := range c.Holders {
		// A higher timeline comes from a manual promotion, so this primary never had that WAL.
		sameHistory := e.End.Timeline <= max(own.End.Timeline, timeline)
		if sameHistory && e.End.After(own.End) {
			return Lost, []Evidence{e}
		}
	}
	if !own.ColdStart {
		return Complete, nil
	}
	c = c.Against(own)
	if needed := c.NeededForProof(); len(needed) > 0 {
		return Unproven, needed
	}
	if unseen := c.below(Seen); len(unseen) > 0 {
		return Acknowledged, unseen
	}
	return Complete, nil
}

// Against returns a copy of c in which an Unverified holder is unseen if it may have confirmed WAL that a primary lacks.
// Its position is no evidence that the primary has lost WAL, and none against that.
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

// NeededForProof returns the holders that could have an acknowledged write which no seen holder has.
func (c *Case) NeededForProof() []Evidence {
	if !synchronous(c.Sets) {
		return c.below(Uninvolved)
	}
	// The holders below Uninvolved are unseen, and may have confirmed commits. K of them suffice for a commit.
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

// PermitsUnproven reports whether an old primary with Unproven WAL may continue, because the spec does not guarantee
// that every acknowledged write is on a standby, or an operator accepts the loss.
func (c *Case) PermitsUnproven() bool { return !synchronous(c.Sets) || c.Degrade || c.AcceptLoss }

// MayContinueTimeline reports whether a new primary may write to the timeline of the old primary. Otherwise it must
// begin a timeline that no server has used.
//
// PostgreSQL and this package compare only timelines and positions. A holder with other WAL on the same timeline would
// stream from the new primary, confirm its commits, and could win the next failover without them. Only the old primary
// can therefore continue, and only if no holder, whether or not it confirms commits, can have WAL that it lacks (S4).
func MayContinueTimeline(c *Case, node string) bool {
	return node == c.Old.Node && c.Old.WAL == Complete
}
