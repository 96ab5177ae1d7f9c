package promotion

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/pg"
)

// Grounds name the argument by which a node may become the primary.
type Grounds string

const (
	// Quorum requires that in each sync set of n members, of which k confirm a commit, n - k + 1 have promised, and
	// that the node has all the WAL of those members. Fewer than k members remain, so the old primary can commit
	// nothing more. Any k members include one that has promised, so the node has every acknowledged write (S2). No
	// clock is involved. The sets of earlier terms need no promises if the node has the WAL with which the old primary
	// was admitted.
	//
	// See https://www.postgresql.org/docs/current/warm-standby.html#SYNCHRONOUS-REPLICATION.
	Quorum Grounds = "quorum"
	// ShutdownCheckpoint requires that the old primary is dead, and that the node has the old primary's last record.
	ShutdownCheckpoint Grounds = "shutdown_checkpoint"
	// OwnWAL requires that the old primary still has every write that it has acknowledged or inherited. Either the old
	// primary is dead and is itself the node, or the old primary has promised as a standby and the node has all of its
	// WAL.
	OwnWAL Grounds = "own_wal"
	// ExpiredLease requires that commits waited for no standby and the spec permits that, that the old primary can no
	// longer commit, and that the node is at most max_lag behind it (S3).
	ExpiredLease Grounds = "expired_lease"
	// Consent requires that an operator accepts the loss, and that the old primary can no longer commit.
	Consent Grounds = "consent"
)

// Defect is the reason for an Objection.
type Defect string

const (
	NoGrounds        Defect = "no_grounds"         // the premise of the grounds does not hold
	NotAStandby      Defect = "not_a_standby"      // the node is not a standby that has promised
	TooFewPromises   Defect = "too_few_promises"   // see Objection.Set
	DamagedWAL       Defect = "damaged_wal"        // the node cannot replay WAL that it has received
	BelowWatermark   Defect = "below_watermark"    // the node lacks WAL up to Case.Confirmed
	MemberAhead      Defect = "member_ahead"       // Objection.Holder may have confirmed WAL that the node lacks
	LeaseValid       Defect = "lease_valid"        // the old primary may still hold its lease
	RunsWithoutLease Defect = "runs_without_lease" // the old primary may commit without a lease, with Objection.Set
	ExceedsMaxLag    Defect = "exceeds_max_lag"    // the node is too far behind the old primary, or that is unknown
	// Unfinished means that the node is admissible once it has fetched the archive and replayed its WAL.
	Unfinished Defect = "unfinished"
)

// Objection is the reason why a node is not admitted.
type Objection struct {
	Defect Defect
	// Set is a sync set with too few promises, and Absent are its members whose promises do not count.
	Set    SyncSet
	Absent []string
	// Holder is a member that is ahead, or one in Absent whose damaged WAL the node lacks; otherwise it is zero.
	Holder Evidence
}

// Is reports whether o, which may be nil, has the given defect.
func (o *Objection) Is(d Defect) bool { return o != nil && o.Defect == d }

// require returns nil if a condition holds, and otherwise an objection with the given defect.
func require(condition bool, otherwise Defect) *Objection {
	if condition {
		return nil
	}
	return &Objection{Defect: otherwise}
}

// Verify returns nil if a node may become the primary on the given grounds, and otherwise the first objection. The
// grounds name the argument for the safety of the choice; see the constants of Grounds. Except for a restart of the old
// primary, all grounds require a standby that has promised to accept no more WAL from the old primary, and has replayed
// its WAL.
func Verify(c *Case, node string, g Grounds) *Objection {
	candidate := c.holder(node)
	isStandby := require(candidate.Holder == Standby && candidate.Standing == Promised, NotAStandby)
	// A stopped old primary is not among the holders. It is started again as a primary, without a promotion.
	restartsOld := node == c.Old.Node && candidate.Node == ""

	// Each requirement is nil if it is met, so cmp.Or returns the first that is not. Callers depend on the order.
	var objection *Objection
	switch {
	case g == OwnWAL && restartsOld:
		// A restarted primary continues its timeline, for which Acknowledged is not enough; see MayContinueTimeline.
		return require(c.Old.Dead && c.Old.WAL == Complete, NoGrounds)
	case g == OwnWAL:
		// The old primary runs as a standby, and the node, which may be the old primary itself, has all of its WAL.
		old := c.holder(c.Old.Node)
		// Unproven means that no loss is known, but that unreachable nodes could have writes which the old primary
		// lacks.
		unprovenSuffices := c.Old.WAL == Unproven && c.PermitsUnproven()
		oldHasItsWrites := c.Old.WAL >= Acknowledged || unprovenSuffices
		hasWALOfOld := old.Standing == Promised && candidate.covers(old)
		objection = cmp.Or(
			require(oldHasItsWrites && hasWALOfOld, NoGrounds),
			isStandby,
			c.lacksNothing(candidate),
		)
	case g == Quorum:
		objection = cmp.Or(
			// So many synchronous standbys have promised that every acknowledged write is on one of them.
			c.quorum(candidate),
			isStandby,
			require(candidate.DamagedUpTo == 0, DamagedWAL),
			c.lacksNothing(candidate),
		)
	case g == ShutdownCheckpoint:
		objection = cmp.Or(
			// The old primary has shut down cleanly, and the node has its last WAL record.
			require(c.Old.PrecedesEnd(candidate.End), NoGrounds),
			isStandby,
			c.lacksNothing(candidate),
		)
	case g == ExpiredLease:
		// Commits did not wait for standbys, and the spec accepts the loss of up to max_lag. Fence requires that the
		// old primary can no longer commit.
		specPermitsLoss := c.Async || c.Degrade
		// Without a position of the old primary, nothing bounds the loss.
		withinLag := c.Old.LSN != 0 && c.Old.Lag(candidate.End) <= c.MaxLag
		objection = cmp.Or(
			require(!c.Synchronous() && specPermitsLoss, NoGrounds),
			isStandby,
			require(withinLag, ExceedsMaxLag),
			c.Fence(),
			c.hasFetchedArchive(node),
		)
	case g == Consent:
		objection = cmp.Or(
			// An operator accepts any loss, but the old primary must still be unable to commit.
			require(c.AcceptLoss, NoGrounds),
			isStandby,
			c.Fence(),
			c.hasFetchedArchive(node),
		)
	default:
		return &Objection{Defect: NoGrounds}
	}
	// Unfinished comes last, because it implies that nothing else is in the way.
	return cmp.Or(objection, require(!candidate.Replaying, Unfinished))
}

// quorum returns nil if the candidate n has enough promises in every sync set (value of synchronous_standby_names) that
// applies. A member has promised once it accepts no more WAL from the old primary. The promises suffice if the
// remaining members are too few to have confirmed a commit. The sets of earlier primaries apply unless n is known to
// have their writes.
func (c *Case) quorum(n Evidence) *Objection {
	if !c.Synchronous() {
		return &Objection{Defect: NoGrounds} // a write may have been acknowledged without any standby
	}
	// shared is n without any WAL that may differ from the old primary's.
	shared := c.Old.withinHistory(n)
	// A promise shows nothing about WAL that the member has lost. lacksNothing compares the WAL that the member still
	// has.
	counts := func(member Evidence) bool {
		if member.Incomplete {
			return false // the member may have confirmed any WAL
		}
		if member.DamagedUpTo != 0 {
			return shared.covers(member) // n must have the WAL that the member cannot replay
		}
		return true
	}
	if o := c.promises(c.Sets, TooFewPromises, counts); o != nil {
		return o
	}
	if n.hasReached(c.Old.Timeline) {
		// The old primary began that timeline with every write that was acknowledged under the earlier sets.
		return nil
	}
	if n.hasWALUpTo(c.Old.Inherited) {
		// The old primary was admitted because the inherited WAL has every write of the earlier sets, and because no
		// earlier primary can add any. Both stay true whether or not the old primary was promoted. Its own writes were
		// acknowledged under c.Sets.
		return nil
	}
	return c.promises(c.EarlierSets, TooFewPromises, func(member Evidence) bool {
		if member.Holder == FormerPrimary && !n.hasReached(member.End.Timeline) {
			// A former primary may be the only member with a write that it confirmed before its own term. n is known to
			// have that write only once it has reached the former primary's timeline.
			return false
		}
		return counts(member)
	})
}

// promises returns nil if in each sync set, fewer than K members lack a promise that counts, so that these members
// cannot have confirmed a commit alone. Otherwise it returns an objection with the given defect, for the first set that
// fails. counts is called for the members that have promised to accept no more WAL from the old primary.
func (c *Case) promises(sets []SyncSet, defect Defect, counts func(Evidence) bool) *Objection {
	for _, set := range sets {
		objection := Objection{Defect: defect, Set: set}
		for _, member := range set.Members {
			e := c.holder(member)
			// A Spool gives no promise: its ramd has confirmed WAL that its server has yet to replay.
			promised := e.Standing == Promised && e.Holder != Spool
			if promised && counts(e) {
				continue
			}
			objection.Absent = append(objection.Absent, member)
			onlyDamaged := promised && e.DamagedUpTo != 0 && !e.Incomplete
			if onlyDamaged {
				// This member's promise would count if the node had the damaged WAL.
				objection.Holder = e
			}
		}
		if len(objection.Absent) >= set.K {
			// These members alone could have confirmed a commit.
			return new(objection)
		}
	}
	return nil
}

// lacksNothing requires that n has all intact WAL of the members that have promised, and all WAL that the cluster state
// shows to be confirmed.
func (c *Case) lacksNothing(n Evidence) *Objection {
	if n.End.LSN < c.Confirmed {
		// The watermark exposes a member whose disks have returned to an earlier state.
		return &Objection{Defect: BelowWatermark}
	}
	if furthest := c.FurthestMember(); furthest.End.After(n.End) {
		return &Objection{Defect: MemberAhead, Holder: furthest}
	}
	return nil
}

// FurthestMember returns the member with the most WAL among those that have promised and whose WAL can be used, or the
// zero Evidence.
func (c *Case) FurthestMember() Evidence {
	return c.furthest(func(e Evidence) bool { return e.Holder != FormerPrimary && c.IsMember(e.Node) })
}

// furthest returns the matching holder with the most WAL, among those that have promised and are not damaged.
func (c *Case) furthest(matches func(Evidence) bool) (furthest Evidence) {
	for _, e := range c.Holders {
		intactPromise := e.Standing == Promised && e.DamagedUpTo == 0
		if !intactPromise {
			continue
		}
		if e.End.After(furthest.End) && matches(e) {
			furthest = e
		}
	}
	return furthest
}

// hasFetchedArchive requires that a promotion which may lose writes first uses the WAL in the archive.
func (c *Case) hasFetchedArchive(node string) *Objection {
	pending := slices.ContainsFunc(c.Holders, func(e Evidence) bool { return e.Holder == Archive && e.Node == node })
	return require(!pending, Unfinished)
}

// Fence returns nil if the old primary can acknowledge no more writes (S1).
//
// An expired lease does not always suffice. While every commit waits for standbys, a ramd that is stopped cleanly
// leaves its server running without a lease. Only a running ramd can apply a later sync set that requires no standby.
// The sets that precede such a set therefore need their promises, or an operator must confirm that the server is
// stopped.
func (c *Case) Fence() *Objection {
	// The quorum is checked for the standby with the most WAL, which is the most likely to pass. noQuorum is the
	// objection, and so is nil if there is a quorum.
	bestStandby := c.furthest(func(e Evidence) bool { return e.Holder == Standby })
	noQuorum := c.quorum(bestStandby)
	knownStopped := c.OldPrimaryStopped || c.Old.Shutdown != pg.Position{}
	switch {
	case c.Old.Dead:
		return nil
	case noQuorum == nil:
		return nil // too few members remain to confirm its commits
	case !c.Old.LeaseExpired:
		return &Objection{Defect: LeaseValid}
	// From here on, only a server that runs without a lease can commit.
	case c.AcceptLoss && knownStopped:
		return nil
	case noQuorum.Is(TooFewPromises):
		// Commits waited for standbys, and enough of them remain to confirm more.
		noQuorum.Defect = RunsWithoutLease
		return noQuorum
	case len(c.EarlierSets) > 0 && !synchronous(c.EarlierSets):
		// Running without a lease requires that all sync sets, including the earlier ones, wait for standbys. The old
		// primary has therefore never been permitted to.
		return nil
	}
	// The old primary may have been left running under the sets that precede the first one without standbys. Each of
	// those sets must have too few members left to confirm a commit.
	sets := c.Sets
	if i := slices.IndexFunc(sets, func(s SyncSet) bool { return s.K == 0 }); i >= 0 {
		sets = sets[:i]
	}
	return c.promises(sets, RunsWithoutLease, func(e Evidence) bool { return !e.Incomplete })
}

// TrustedAfterColdStart returns the members with a cold start that have promised, if the quorum for a node depends on
// them, and otherwise nil. Such a member has not received WAL since its ramd started, so its disks may have returned to
// an earlier state that is still beyond Case.Confirmed. The writes that only that member and the old primary had are
// then lost. No evidence distinguishes this case from a power failure in which the old primary was destroyed.
func TrustedAfterColdStart(c *Case, node string) (names []string) {
	// Repeat the check as if each of those members had lost WAL.
	warm := *c
	warm.Holders = slices.Clone(c.Holders)
	for i, e := range warm.Holders {
		if e.ColdStart && e.Standing == Promised && c.IsMember(e.Node) {
			warm.Holders[i].Incomplete = true
			names = append(names, e.Node)
		}
	}
	if warm.quorum(c.holder(node)) == nil {
		return nil // the other members form a quorum
	}
	return names
}
