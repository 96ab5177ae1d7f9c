package promotion

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// node is the true state of a holder. The old primary has written the positions 1 to last on timeline 1.
type node struct {
	// confirmed is the WAL that it has received and confirmed.
	confirmed pg.LSN
	condition condition
	// sets has bit i set if it is a member of sync set i.
	sets int
}

const last = 2

type condition int

const (
	silent    condition = iota // may still follow the old primary
	intact                     // a standby that has promised
	replaying                  // the same, but its last record may be unreadable
	damaged                    // the same, and its last record is unreadable
	repaired                   // the same, and it has lost all its WAL
	witness                    // has promised
	spooled                    // claims a promise, but its ramd still confirms
)

func (n node) promised() bool { return n.condition != silent && n.condition != spooled }

// promotedWith returns the WAL with which it would begin a timeline, in the worst case.
func (n node) promotedWith() pg.LSN {
	switch n.condition {
	case intact:
		return n.confirmed
	case damaged, replaying:
		return max(n.confirmed, 1) - 1
	}
	return 0
}

func (n node) evidence(name string) Evidence {
	e := Evidence{Node: name, Standing: Promised, End: pg.Position{Timeline: 1, LSN: n.confirmed}}
	switch n.condition {
	case silent:
		e.Standing, e.End = Unseen, pg.Position{}
	case replaying:
		e.Replaying = true
	case damaged:
		e.End.LSN, e.DamagedUpTo = n.promotedWith(), n.confirmed
	case repaired:
		e.End.LSN, e.Incomplete = 0, true
	case witness:
		e.Holder = WALWitness
	case spooled:
		e.Holder, e.End.LSN = Spool, 0
	}
	return e
}

var names = []string{"b", "c", "d", "e"}

// cluster is one of the clusters that the tests enumerate: an old primary and up to four other nodes. Each has a true
// state, from which the evidence is derived. The rule sees only the evidence, and is judged only by the true state.
type cluster struct {
	nodes []node
	sets  []SyncSet
}

// eachCluster calls f for each cluster with the given numbers of sync sets and of holders, up to renaming. Every set has
// a k from 0 to one more than its size.
func eachCluster(sets, size int, in []condition, f func(cluster)) {
	var states []node
	for i := range (last + 1) << sets {
		for _, c := range in {
			states = append(states, node{pg.LSN(i >> sets), c, i & (1<<sets - 1)})
		}
	}
	var extend func(c cluster, from int)
	extend = func(c cluster, from int) {
		switch {
		case len(c.nodes) < size:
			for i := from; i < len(states); i++ {
				extend(cluster{nodes: append(c.nodes, states[i])}, i)
			}
		case len(c.sets) < sets:
			var members []string
			for i, n := range c.nodes {
				if n.sets&(1<<len(c.sets)) != 0 {
					members = append(members, names[i])
				}
			}
			for k := range len(members) + 2 {
				extend(cluster{c.nodes, append(c.sets, SyncSet{K: k, Members: members})}, 0)
			}
		default:
			f(c)
		}
	}
	extend(cluster{}, 0)
}

// confirm reports whether the nodes that match suffice to confirm a commit under one of the sets.
func (c cluster) confirm(sets []SyncSet, matches func(node) bool) bool {
	return slices.ContainsFunc(sets, func(s SyncSet) bool {
		count := 0
		for i, n := range c.nodes {
			if slices.Contains(s.Members, names[i]) && matches(n) {
				count++
			}
		}
		return count >= s.K
	})
}

// acknowledged returns the last write that a client may have seen committed.
func (c cluster) acknowledged() (at pg.LSN) {
	for at < last && c.confirm(c.sets, func(n node) bool { return n.confirmed > at }) {
		at++
	}
	return at
}

func (c cluster) evidence() *Case {
	rule := &Case{Sets: c.sets, Old: Primary{Node: "a", LSN: last}}
	for i, n := range c.nodes {
		rule.Holders = append(rule.Holders, n.evidence(names[i]))
	}
	return rule
}

var all = []condition{silent, intact, replaying, damaged, repaired, witness, spooled}

func maxHolders(t *testing.T) int {
	if testenv.Abridged(t) {
		return 3
	}
	return len(names)
}

func TestQuorumAdmitsOnlyANodeWithEveryWriteAndStopsTheOldPrimary(t *testing.T) {
	admitted := 0
	check := func(c cluster) {
		rule, acknowledged := c.evidence(), c.acknowledged()
		mayCommit := c.confirm(c.sets, func(n node) bool { return !n.promised() })
		unproven := c.confirm(c.sets, func(n node) bool { return n.condition != intact && n.condition != witness })
		for i, n := range c.nodes {
			furthest := !slices.ContainsFunc(c.nodes, func(o node) bool { return o.promised() && o.confirmed > n.confirmed })
			switch o := Verify(rule, names[i], Quorum); {
			case o != nil && !unproven && furthest && n.condition == intact:
				t.Fatalf("%s is rejected (%+v) in %+v", names[i], o, c)
			case o != nil:
			case mayCommit, n.promotedWith() < acknowledged, n.condition == witness, !n.promised():
				t.Fatalf("%s is admitted in %+v", names[i], c)
			default:
				admitted++
			}
		}
	}
	for size := 1; size <= maxHolders(t); size++ {
		eachCluster(1, size, all, check)
	}
	eachCluster(2, maxHolders(t)-1, all[:4], check)
	eachCluster(2, maxHolders(t), all[:2], check)
	t.Log(admitted, "promotions were admitted")
}

// The old primary was chosen with the writes of the earlier set, and has acknowledged none of its own.
func TestQuorumKeepsTheWritesOfEarlierTerms(t *testing.T) {
	for size := 1; size <= maxHolders(t); size++ {
		eachCluster(1, size, all, func(c cluster) {
			rule := c.evidence()
			rule.Sets, rule.EarlierSets, rule.Old.Timeline = []SyncSet{{K: 2, Members: []string{"a"}}}, c.sets, 3
			for i, n := range c.nodes {
				if n.condition == repaired { // it has been the primary since
					rule.Holders[i] = Evidence{Node: names[i], Holder: FormerPrimary, Standing: Promised, End: pg.Position{Timeline: 2}}
				}
			}
			for i, n := range c.nodes {
				if Verify(rule, names[i], Quorum) == nil && (n.promotedWith() < c.acknowledged() || n.condition == repaired) {
					t.Fatalf("%s is admitted in %+v", names[i], c)
				}
			}
		})
	}
}

// The old primary was admitted with the writes of the earlier set, up to inherited, and is lost. It may have been promoted,
// and have written one record on timeline 2, which the nodes in followers have confirmed.
func TestQuorumKeepsTheInheritedWALAndTheWritesOfALostSuccessor(t *testing.T) {
	withoutEarlierSet := 0
	check := func(c cluster, inherited pg.LSN, followers int) {
		earlier, current := cluster{c.nodes, c.sets[:1]}, cluster{slices.Clone(c.nodes), c.sets[1:]}
		rule := c.evidence()
		rule.EarlierSets, rule.Sets = earlier.sets, current.sets
		rule.Old = Primary{Node: "a", Timeline: 2, Inherited: pg.Position{Timeline: 1, LSN: inherited}}
		for i, n := range c.nodes {
			current.nodes[i].confirmed = pg.LSN(followers >> i & 1)
			if current.nodes[i].confirmed == 0 {
				continue
			}
			if n.confirmed > inherited {
				return // it has diverged, and cannot follow
			}
			switch n.condition {
			case intact, replaying, witness:
				rule.Holders[i].End = pg.Position{Timeline: 2, LSN: inherited + 1}
			case damaged:
				rule.Holders[i].End.LSN, rule.Holders[i].DamagedUpTo = inherited, inherited+1
			}
		}
		mayCommit := current.confirm(current.sets, func(n node) bool { return !n.promised() })
		unproven := current.confirm(current.sets, func(n node) bool { return n.condition != intact && n.condition != witness })
		for i, n := range c.nodes {
			hasOwnWrite := current.nodes[i].promotedWith() == 1
			keeps := hasOwnWrite || current.acknowledged() == 0 && n.promotedWith() >= earlier.acknowledged()
			isAhead := func(e Evidence) bool { return e.End.After(rule.Holders[i].End) }
			hasAll := n.condition == intact && n.confirmed >= inherited && !slices.ContainsFunc(rule.Holders, isAhead)
			switch o := Verify(rule, names[i], Quorum); {
			case o != nil && hasAll && !unproven && rule.Synchronous():
				t.Fatalf("%s is rejected (%+v) in %+v, with inherited %d and followers %b", names[i], o, c, inherited, followers)
			case o != nil:
			case mayCommit, !keeps, n.condition == witness, !n.promised():
				t.Fatalf("%s is admitted in %+v, with inherited %d and followers %b", names[i], c, inherited, followers)
			case followers == 0 && earlier.confirm(earlier.sets, func(n node) bool { return !n.promised() }):
				withoutEarlierSet++
			}
		}
	}
	checkAll := func(c cluster) {
		for inherited := (cluster{c.nodes, c.sets[:1]}).acknowledged(); inherited <= last; inherited++ {
			for followers := range 1 << len(c.nodes) {
				check(c, inherited, followers)
			}
		}
	}
	eachCluster(2, 2, all, checkAll)
	eachCluster(2, 3, all[:maxHolders(t)-1], checkAll)
	if withoutEarlierSet == 0 {
		t.Error("no node was admitted on the inherited WAL alone")
	}
}

func TestOnlyWALOfTheSameTimelineIncludesTheInheritedPosition(t *testing.T) {
	for _, c := range []struct {
		end      pg.Position
		admitted bool
	}{
		{pg.Position{Timeline: 2, LSN: 5}, true},
		{pg.Position{Timeline: 2, LSN: 4}, false},
		{pg.Position{Timeline: 1, LSN: 9}, false},
		{pg.Position{Timeline: 3, LSN: 9}, false},
	} {
		rule := &Case{
			Sets: []SyncSet{{K: 1, Members: []string{"c"}}}, EarlierSets: []SyncSet{{K: 1, Members: []string{"b", "c"}}},
			Old:     Primary{Node: "b", Timeline: 4, Inherited: pg.Position{Timeline: 2, LSN: 5}},
			Holders: []Evidence{{Node: "c", Standing: Promised, End: c.end}},
		}
		if o := Verify(rule, "c", Quorum); (o == nil) != c.admitted {
			t.Errorf("%+v: the objection is %+v", c, o)
		}
	}
}

// Several primaries have failed in a row, and the last was never promoted.
func TestFormerPrimaryCountsForAStandbyOnItsTimelineOrALaterOne(t *testing.T) {
	for _, c := range []struct {
		former, standby pg.Timeline
		admitted        bool
	}{{5, 6, true}, {6, 6, true}, {6, 5, false}, {0, 6, false}} {
		rule := &Case{
			Sets: []SyncSet{{K: 1, Members: []string{"c"}}}, EarlierSets: []SyncSet{{K: 1, Members: []string{"a", "c"}}},
			Old: Primary{Node: "b", Timeline: 7},
			Holders: []Evidence{
				{Node: "a", Holder: FormerPrimary, Standing: Promised, End: pg.Position{Timeline: c.former}},
				{Node: "c", Standing: Promised, End: pg.Position{Timeline: c.standby, LSN: 1}},
			},
		}
		if o := Verify(rule, "c", Quorum); (o == nil) != c.admitted {
			t.Errorf("%+v: the objection is %+v", c, o)
		}
	}
}

// The states of the old primary's server.
const (
	holdsLease = iota
	leaseHasExpired
	dead
	shutDown
)

func TestNoGroundsAdmitASecondPrimaryOrALossWithoutPermission(t *testing.T) {
	admitted := map[Grounds]int{}
	check := func(c cluster) {
		// Without a lease it runs only if every commit waited for standbys when its ramd stopped.
		leaseless := c.sets[:max(0, slices.IndexFunc(append(slices.Clone(c.sets), SyncSet{}), func(s SyncSet) bool { return s.K == 0 }))]
		unpromised := func(n node) bool { return !n.promised() }
		rule := c.evidence()
		for i := range 4 << 4 {
			server := i >> 4
			rule.Async, rule.AcceptLoss, rule.OldPrimaryStopped, rule.MaxLag = i&1 != 0, i&2 != 0, i&4 != 0, pg.Bytes(i>>3&1)
			rule.Old = Primary{Node: "a", LSN: last, LeaseExpired: server == leaseHasExpired, Dead: server >= dead}
			if server == shutDown {
				rule.Old.Shutdown = pg.Position{Timeline: 1, LSN: last - 1}
			}
			grounds := []Grounds{ExpiredLease, Consent}
			if i&15 == 15 { // with every permission
				grounds = append(grounds, Quorum, ShutdownCheckpoint, OwnWAL, "")
			}
			stopped := server >= dead || server == leaseHasExpired && rule.AcceptLoss && rule.OldPrimaryStopped
			mayCommit := !stopped && (c.confirm(leaseless, unpromised) || server == holdsLease && c.confirm(c.sets, unpromised))
			for j, n := range c.nodes {
				keeps := n.promotedWith() >= c.acknowledged()
				withinLag := rule.Async && len(leaseless) < len(c.sets) && pg.Bytes(last-n.promotedWith()) <= rule.MaxLag
				for _, g := range grounds {
					if Verify(rule, names[j], g) != nil {
						continue
					}
					permitted := keeps || g == ExpiredLease && withinLag || g == Consent && rule.AcceptLoss
					if admitted[g]++; mayCommit || !permitted || n.condition == witness || !n.promised() {
						t.Fatalf("%s is admitted on %q in %+v with %+v", names[j], g, c, rule)
					}
				}
			}
		}
	}
	eachCluster(2, 1, all, check)
	if !testenv.Abridged(t) {
		eachCluster(1, 2, all, check)
		eachCluster(2, 2, all[:2], check)
		eachCluster(1, len(names), all[:2], check)
	}
	if len(admitted) != 4 {
		t.Errorf("the admitted promotions are %v, want some on all grounds but the old primary's own WAL", admitted)
	}
}

// The old primary has returned to a snapshot, or has merely restarted if its WAL ends at last.
func TestOldPrimaryKeepsEveryWriteAndNeverForksItsTimeline(t *testing.T) {
	results := map[Completeness]int{}
	check := func(c cluster) {
		for end := range pg.LSN(last + 1) {
			rule := c.evidence()
			own := Evidence{End: pg.Position{Timeline: 1, LSN: end}, ColdStart: true}
			rule.Old.Dead = true
			rule.Old.WAL, _ = CheckWAL(rule, own, 1, pg.Position{})
			results[rule.Old.WAL]++
			forks := slices.ContainsFunc(c.nodes, func(n node) bool { return n.confirmed > end })
			if forks && (MayContinueTimeline(rule, "a") || Verify(rule, "a", OwnWAL) == nil) {
				t.Fatalf("it continues its timeline at %d in %+v", end, c)
			}
			own.Node, own.Standing = "a", Promised
			rule.Holders = append(rule.Holders, own)
			switch admitted := Verify(rule, "a", OwnWAL) == nil; {
			case admitted && rule.Synchronous() && end < c.acknowledged():
				t.Fatalf("it begins a timeline at %d in %+v", end, c)
			case !admitted && !forks && !c.confirm(c.sets, func(n node) bool { return !n.promised() }):
				t.Fatalf("it is rejected at %d in %+v", end, c)
			}
		}
	}
	for size := 1; size <= 4; size++ {
		eachCluster(1, size, []condition{silent, intact, witness}, check)
	}
	eachCluster(2, 3, all[:2], check)
	if len(results) != 4 {
		t.Errorf("the results are %v, want all four", results)
	}
}

func TestEvidenceOutsideTheHolders(t *testing.T) {
	at := func(lsn pg.LSN) pg.Position { return pg.Position{Timeline: 1, LSN: lsn} }
	c := &Case{
		Sets: []SyncSet{{K: 1, Members: []string{"b"}}}, Confirmed: 2, AcceptLoss: true, Old: Primary{Node: "a", Dead: true},
		Holders: []Evidence{{Node: "b", Standing: Promised, End: at(1), ColdStart: true}, {Node: "b", Holder: Archive}},
	}
	if o := Verify(c, "b", Quorum); !o.Is(BelowWatermark) {
		t.Errorf("below the watermark, the objection is %+v", o)
	}
	if o := Verify(c, "b", Consent); !o.Is(Unfinished) {
		t.Errorf("before the archive is fetched, the objection is %+v", o)
	}
	if got, _ := CheckWAL(c, Evidence{End: at(1)}, 1, at(2)); got != Lost {
		t.Errorf("below the watermark, the completeness is %d", got)
	}
	if got := fmt.Sprint(TrustedAfterColdStart(c, "b")); got != "[b]" {
		t.Errorf("the trusted members are %s", got)
	}
}
