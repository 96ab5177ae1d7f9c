package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const eastAndWest = "a(site=east) b(site=east) c(site=east) d(site=west) e(site=west) f(site=west)"

// forSiteSeeds runs a test on converged clusters of two sites. Every third one is in async mode.
func forSiteSeeds(t *testing.T, test func(t *testing.T, w *World, seed uint64)) {
	for seed := range Seeds(t, SeedCount(t, 6, 10)) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			w := newConverged(t, seed, eastAndWest+[]string{"", "", "; async"}[seed%3])
			w.OnlyFaults(HostDies, HostStarts, RamdDies, RamdStarts, ServerDies, LeaderMoves, Isolated, NetworkWorks, MessagesLost)
			test(t, w, seed)
		})
	}
}

func (w *World) hostsOfSite(site string) []*host {
	return slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool { return h.node.Site != site })
}

func (w *World) splitSites() {
	for _, from := range w.hosts {
		for _, to := range w.hosts {
			w.blocked[[2]string{from.name, to.name}] = from.node.Site != to.node.Site
		}
	}
}

// beginSwap begins a switchover to a site, as soon as the preview permits it.
func (w *World) beginSwap(t *testing.T, site string) {
	t.Helper()
	w.moveToSite(t, state.KindSwitchover, failover.Consent{Site: site})
	w.runUntil(t, "the swap is prepared", func() bool { return w.Record.Failover != nil })
}

func (w *World) moveToSite(t *testing.T, kind state.FailoverKind, consent failover.Consent) {
	t.Helper()
	if consent.Loss {
		w.acceptLoss()
	}
	w.runUntil(t, "the request is accepted", func() bool {
		return w.Operate(func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
			to := dryrun.TargetIn(rec, obs, kind, consent.Site)
			if p := dryrun.PreviewOf(rec, obs, kind, to, consent); p.Rejected() {
				return state.StateChange{}, errors.New(p.Rejections.String())
			}
			return switchover.Start(rec, obs, kind, to, consent), nil
		}) == nil
	})
}

// checkActiveSite recovers the cluster, and checks that a site has the primary, all votes and the sync set.
func (w *World) checkActiveSite(t *testing.T, site string) {
	t.Helper()
	w.checkPrimaryHas(t, nil)
	for _, h := range w.hosts {
		needed := h.name == w.Record.Primary || slices.Contains(w.Record.Sync.Current.Members, h.name)
		if active := h.node.Site == site; h.votes() != active || needed && !active {
			t.Fatalf("site %s should be active; node %s votes: %t, is needed: %t\n%s", site, h.name, h.votes(), needed,
				w.Transcript(100))
		}
	}
}

func (w *World) latestOperation() state.Operation {
	return w.Record.Operations[len(w.Record.Operations)-1]
}

func (w *World) awaitCommits(t *testing.T) {
	t.Helper()
	before := w.writes
	w.runUntil(t, "a write is acknowledged", func() bool {
		return len(w.acks.all) > 0 && w.acks.all[len(w.acks.all)-1].id > before
	})
}

func TestSitesSwapWithoutLossOrClone(t *testing.T) {
	forSiteSeeds(t, func(t *testing.T, w *World, _ uint64) {
		clones := w.clones
		w.alwaysCatchesUp = true // a timeout rightly fails the swap; see TestSiteSwapWithTimeoutsLosesNothing
		for _, site := range []string{"west", "east"} {
			w.awaitCommits(t)
			w.beginSwap(t, site)
			w.runUntil(t, "the primary stops", func() bool { return w.Record.Failover.Phase == state.PhaseChoose })
			w.checkPrimaryHas(t, slices.Clone(w.acks.all))
			if op := w.latestOperation(); op.Outcome != state.OutcomeDone || w.clones != clones {
				t.Fatalf("%d clones, %+v\n%s", w.clones-clones, op, w.Transcript(100))
			}
			next := copySpec(w.Record.Spec)
			next.Nodes[0].Priority++
			if err := w.Accept(&next); err != nil {
				t.Fatal(err)
			}
			w.checkActiveSite(t, site)
		}
	})
}

// The swap may fail, but one site ends up with the primary and all votes. In every other seed the WAN fails too.
func TestSiteSwapSurvivesFaults(t *testing.T) {
	forSiteSeeds(t, func(t *testing.T, w *World, seed uint64) {
		w.beginSwap(t, "west")
		err := w.Run(w.random.IntN(80), 40)
		if seed%2 == 0 {
			w.splitSites()
		}
		if err := errors.Join(err, w.Run(400, 30), w.Recover(6000), w.CheckReplay()); err != nil {
			t.Fatal(err)
		}
		w.checkActiveSite(t, w.Record.ActiveSite)
	})
}

func TestPassiveSiteIsNeverPromotedAutomatically(t *testing.T) {
	forSiteSeeds(t, func(t *testing.T, w *World, _ uint64) {
		if err := w.Run(800, 30); err != nil {
			t.Fatal(err)
		}
		w.checkActiveSite(t, "east")
		if slices.ContainsFunc(w.records, func(r *state.Record) bool { return r.ActiveSite == "west" }) {
			t.Errorf("the passive site has been active\n%s", w.Transcript(200))
		}
	})
}

// The active site has no standby to spare, and the passive site has as many nodes.
func TestActiveSiteWorksWithoutThePassiveSite(t *testing.T) {
	w := newConverged(t, 1, strings.Replace(eastAndWest, "c(", "c(witness,", 1))
	w.splitSites()
	next := copySpec(w.Record.Spec)
	next.Postgres.Parameters = map[string]string{"max_connections": "321"}
	if err := w.Accept(&next); err != nil {
		t.Fatal(err)
	}
	a := w.byName["a"]
	w.runUntil(t, "the primary has restarted", func() bool {
		return a.server.writable() && a.server.settings["max_connections"] == "321"
	})
	w.awaitCommits(t)
	w.killServer(a)
	w.runUntil(t, "a failover", func() bool { return w.Record.Primary == "b" })
	w.awaitCommits(t)
	w.checkActiveSite(t, "east")
}

func TestSlotsOfALostSiteDoNotFillTheDisk(t *testing.T) {
	w := newConverged(t, 1, eastAndWest)
	w.splitSites()
	w.runFor(t, 1500)
	for retained, wantDrop := range map[pg.Bytes]bool{pg.GB: false, 10 * pg.GB: true} {
		obs := w.Observed()
		primary := obs.Nodes["a"]
		primary.Report.Server.LSN += pg.LSN(retained)
		primary.Report.FileSystems = []state.FileSystem{fileSystemWith(2 * pg.GB)}
		obs.Nodes["a"] = primary
		slots := w.Record.Assignments["a"].Slots
		for _, s := range planner.ReadySteps(planner.Diff(w.Record.Spec, w.Record, obs)) {
			if s.ID == state.StepConfigure.ID("a") {
				slots = s.Change().Assignments[0].Slots
			}
		}
		if slices.Contains(slots, pg.SlotName("d")) == wantDrop || !slices.Contains(slots, pg.SlotName("b")) {
			t.Errorf("with %s retained, the primary keeps the slots %v", retained.Human(), slots)
		}
	}
}

func TestSpecCannotSwapSites(t *testing.T) {
	w := newConverged(t, 1, eastAndWest)
	for sites, wantRejected := range map[string]bool{
		"west east east west west west": true, "west west west east east east": false, "west west west west west west": false,
	} {
		next := copySpec(w.Record.Spec)
		for i, site := range strings.Fields(sites) {
			next.Nodes[i].Site = site
		}
		if got := planner.Rejections(w.Record, &next); (len(got) > 0) != wantRejected {
			t.Errorf("%s: %+v", sites, got)
		}
	}
}

// previewTakeover returns the preview of a takeover, and the cluster state on which it is based.
func (w *World) previewTakeover(founder *host) (dryrun.Preview, *state.Record) {
	obs, applied := state.Observed{Nodes: map[string]state.NodeView{}, Raft: w.raftMembers(), Now: w.time()}, 0
	for _, h := range w.hosts {
		if h.responsive() && w.connected(founder.name, h.name) {
			report := h.report()
			report.KeyID = "shared"
			obs.Nodes[h.name] = state.NodeView{Report: report, Reported: true, Reachable: true}
			applied = max(applied, h.ramd.applied)
		}
	}
	return dryrun.PreviewTakeover(w.records[applied], obs, founder.node.Site, founder.name), w.records[applied]
}

// takeOver makes a host found a new Raft group. A World has only one group, so the other site must be down, and every
// host leaves the old group at once. It returns the acknowledged writes that the site has.
func (w *World) takeOver(t *testing.T, founder *host) (kept []ack) {
	t.Helper()
	p, old := w.previewTakeover(founder)
	if p.Rejected() {
		t.Fatalf("%s\n%+v\n%s", p.Rejections, p.Nodes, w.Transcript(50))
	}
	w.messages, w.uncommitted = nil, nil
	for _, h := range w.hosts {
		h.group = groupMember{}
		h.deleteRamdDir()
	}
	rec, err := switchover.Takeover{
		Site: p.Site, Target: p.To, ClusterID: founder.id, Founder: founder.member(), At: w.time(),
	}.Record(old)
	if err != nil || w.Record.OwnMarkIn(rec.SupersededMarks()) == "" || rec.OwnMarkIn(rec.SupersededMarks()) != "" {
		t.Fatalf("the marks must identify only the old group: %v", err)
	}
	w.acceptLoss()
	w.logf("OPERATOR site %s takes over with %s", p.Site, p.To)
	founder.acked, founder.snapshot, founder.ramd.applied = len(w.records), len(w.records), len(w.records)
	founder.mayJoin, founder.group = false, groupMember{founder.id, true}
	w.Record, w.records = rec, append(w.records, rec)
	return slices.DeleteFunc(slices.Clone(w.acks.all), func(a ack) bool {
		return !slices.ContainsFunc(w.hostsOfSite(p.Site), func(h *host) bool { return h.has(a) })
	})
}

func (w *World) powerOffSite(t *testing.T, site string) {
	t.Helper()
	for _, h := range w.hostsOfSite(site) {
		w.crashHost(h)
	}
	w.runFor(t, 200)
}

// The old site writes and changes its primary after the WAN has failed. It returns during or after the takeover.
func TestSiteTakesOverAndTheOldSiteReturns(t *testing.T) {
	forSiteSeeds(t, func(t *testing.T, w *World, seed uint64) {
		w.awaitCommits(t)
		w.runFor(t, 50)
		w.splitSites()
		w.requestFailover(w.quorumLeader(), state.KindSwitchover, "b", false)
		w.runUntil(t, "the old site has a new timeline", func() bool { return w.byName["b"].server.writable() })
		w.awaitCommits(t)
		w.powerOffSite(t, "east")
		abandoned := w.Record.Timeline
		kept := w.takeOver(t, w.hostsOfSite("west")[w.random.IntN(3)])
		if len(kept) == 0 || len(kept) == len(w.acks.all) {
			t.Fatalf("the site has %d of %d writes", len(kept), len(w.acks.all))
		}
		if seed%2 == 0 {
			w.awaitCommits(t)
			w.runUntil(t, "the operation ends", func() bool { return !w.latestOperation().InProgress() })
		}
		w.checkPrimaryHas(t, kept)
		w.checkActiveSite(t, "west")
		op, timeline := w.latestOperation(), w.byName[w.Record.Primary].disk.timeline()
		if op.Outcome != state.OutcomeDone || op.Warning == "" || timeline <= abandoned {
			t.Errorf("timeline %d after %d, %+v", timeline, abandoned, op)
		}
		w.beginSwap(t, "east")
		w.checkActiveSite(t, "east")
	})
}

// The old site is lost at some point of a swap, while it still has the majority of the votes.
func TestSiteTakesOverDuringASwap(t *testing.T) {
	forSiteSeeds(t, func(t *testing.T, w *World, seed uint64) {
		w.beginSwap(t, "west")
		ticks := w.random.IntN(60)
		w.runUntil(t, "the disaster", func() bool { ticks--; return ticks < 0 || w.voters() > 3 })
		w.powerOffSite(t, "east")
		var kept []ack
		if w.electedLeader() == nil {
			kept = w.takeOver(t, w.hostsOfSite("west")[seed%3])
		}
		w.awaitCommits(t)
		w.checkPrimaryHas(t, kept)
		w.checkActiveSite(t, "west")
	})
}

func TestSiteRequestsAreRejected(t *testing.T) {
	w := newConverged(t, 1, eastAndWest)
	check := func(p dryrun.Preview, want string) {
		t.Helper()
		if !strings.Contains(p.Rejections.String(), want) {
			t.Errorf("got the rejections %q, want %q", p.Rejections, want)
		}
	}
	swap := func(rec *state.Record, to, site string) dryrun.Preview {
		return dryrun.PreviewOf(rec, w.Observed(), state.KindSwitchover, to, failover.Consent{Site: site})
	}
	takeover := func() dryrun.Preview { p, _ := w.previewTakeover(w.byName["d"]); return p }
	check(swap(w.Record, "d", ""), "add --site west")
	check(swap(w.Record, "b", "west"), "is not in site west")
	check(swap(w.Record, "b", "east"), "is already active")
	check(swap(w.Record, "", "north"), "name one of east, west")
	small, alone := *w.Record, copySpec(w.Record.Spec)
	alone.Nodes, small.Spec = slices.DeleteFunc(alone.Nodes, func(n spec.Node) bool { return n.Name > "d" }), &alone
	check(swap(&small, "d", "west"), "fewer standbys than sync_standbys")
	check(takeover(), "a majority of the voters responds")

	w.crashHost(w.byName["f"])
	w.runFor(t, 100)
	check(swap(w.Record, "d", "west"), "node f is to vote")
	w.crashHost(w.byName["b"])
	w.crashHost(w.byName["c"])
	check(takeover(), "node a still accepts writes")
	w.crashHost(w.byName["e"])
	check(takeover(), "needs a majority of site west")
}

// The witnesses keep the majority in the old site, so no takeover is needed.
func TestFailoverToAPassiveSite(t *testing.T) {
	for seed := range Seeds(t, 3) {
		w := newConverged(t, seed, strings.NewReplacer("b(", "b(witness,", "c(", "c(witness,").Replace(eastAndWest)+"; async")
		w.awaitCommits(t)
		replicated := slices.Clone(w.acks.all)
		w.runFor(t, 100)
		w.crashHosts("a")
		w.runFor(t, 600)
		w.moveToSite(t, state.KindFailover, failover.Consent{Site: "west", Loss: true})
		w.awaitCommits(t)
		w.checkPrimaryHas(t, replicated)
		w.checkActiveSite(t, "west")
	}
}

// A swap whose last WAL does not arrive in time fails, and loses nothing.
func TestSiteSwapWithTimeoutsLosesNothing(t *testing.T) {
	forSiteSeeds(t, func(t *testing.T, w *World, _ uint64) {
		w.awaitCommits(t)
		w.beginSwap(t, "west")
		w.runUntil(t, "the primary stops", func() bool { return w.Record.Failover.Phase == state.PhaseChoose })
		w.checkPrimaryHas(t, slices.Clone(w.acks.all))
		sites := map[state.Outcome]string{state.OutcomeDone: "west", state.OutcomeFailed: "east"}
		w.checkActiveSite(t, sites[w.latestOperation().Outcome])
	})
}

// The passive site is removed while it is unreachable, and takes over from its old cluster state.
func TestTakeoverOfARemovedSiteEndsTheOldGroup(t *testing.T) {
	w := newConverged(t, 1, "a(site=east) d(site=west); async")
	marks := w.Record.SupersededBy("west", w.time(), state.TimelineGap)[0].Marks
	w.splitSites()
	next := copySpec(w.Record.Spec)
	next.Nodes = next.Nodes[:1]
	next.Nodes[0].Site = ""
	if err := w.Accept(&next); err != nil {
		t.Fatal(err)
	}
	w.runUntil(t, "node d has left", func() bool { return len(w.Record.Members) == 1 })
	rotated := *w.Record
	rotated.Secrets.PeerToken = "another"
	if !rotated.MayBeSuperseded() || rotated.FencingMarkIn(marks) == "" || rotated.FencingMarkIn([]string{"", "forged"}) != "" {
		t.Errorf("exactly the marks of the removed site must end the group: %+v", rotated.Absent)
	}
	if rotated.ForNewGroup("recovered", rotated.Members["a"]).FencingMarkIn(marks) != "" {
		t.Error("the marks also end a later group")
	}
}
