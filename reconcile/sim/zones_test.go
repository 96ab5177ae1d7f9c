package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const twoZonesAndAWitness = "a(zone=x) b(zone=x) c(zone=y) d(zone=y) w(witness,zone=z)"

// commitsDuring runs for a number of ticks without faults, and reports whether a write was acknowledged.
func (w *World) commitsDuring(t *testing.T, ticks int) bool {
	t.Helper()
	before := w.writes
	if err := w.Run(ticks, 0); err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(w.acks.all, func(a ack) bool { return a.id > before })
}

func (w *World) crashHosts(names ...string) {
	for _, name := range names {
		w.crashHost(w.byName[name])
	}
}

func TestZoneLossAfterAStalledLinkLosesNothing(t *testing.T) {
	for seed, leader := range []string{"a", "b", "c", "w"} {
		w := newConverged(t, uint64(seed), twoZonesAndAWitness)
		w.runUntil(t, leader+" can lead", func() bool { return w.electable(w.byName[leader]) })
		w.moveLeader(w.byName[leader])
		w.commitsDuring(t, 100)
		w.stallLink(w.byName["a"], w.byName["c"])
		if w.commitsDuring(t, 1500) {
			t.Fatalf("leader %s: commits continue although the other zone is up\n%s", leader, w.Transcript(40))
		}
		w.crashHosts("a", "b")
		w.runUntil(t, "the other zone takes over", func() bool { return w.Record.Primary >= "c" })
		if zone := w.Record.SingleZone(); zone != "y" || !w.commitsDuring(t, 200) {
			t.Fatalf("leader %s: the first sync set %+v is not usable\n%s", leader, w.Record.Sync, w.Transcript(40))
		}
		if err := w.Recover(6000); err != nil || w.Record.SingleZone() != "" {
			t.Fatalf("the sync set is %+v after the repair: %v", w.Record.Sync, err)
		}
	}
}

func TestZonesKeepTwoCopies(t *testing.T) {
	for name, fail := range map[string]func(*World){
		"the primary's host dies":     func(w *World) { w.crashHosts("a") },
		"the primary's server dies":   func(w *World) { w.killServer(w.byName["a"]) },
		"one remote standby dies":     func(w *World) { w.crashHosts("c") },
		"ramd dies in the other zone": func(w *World) { w.killRamd(w.byName["c"]); w.killRamd(w.byName["d"]) },
		"a switchover":                func(w *World) { w.requestFailover(w.quorumLeader(), state.KindSwitchover, "c", false) },
	} {
		for seed := range Seeds(t, 4) {
			w := newConverged(t, seed, twoZonesAndAWitness)
			since := len(w.records)
			fail(w)
			w.commitsDuring(t, 600)
			reduced := slices.ContainsFunc(w.records[since:], func(r *state.Record) bool { return r.SingleZone() != "" })
			if reduced || !w.commitsDuring(t, 100) {
				t.Errorf("%s, seed %d: commits have stopped or were confined to one zone\n%s", name, seed, w.Transcript(40))
			}
		}
	}
}

func TestZoneLinkStallsAndAnOperatorPrefersAvailability(t *testing.T) {
	for name, change := range map[string]func(*spec.Replication){
		"survive":         func(r *spec.Replication) { r.Survive = spec.SurviveNode },
		"on_standby_loss": func(r *spec.Replication) { r.OnStandbyLoss = spec.OnStandbyLossDegrade },
	} {
		w := newConverged(t, 1, twoZonesAndAWitness)
		w.runUntil(t, "the witness can lead", func() bool { return w.electable(w.byName["w"]) })
		w.moveLeader(w.byName["w"])
		w.stallLink(w.byName["a"], w.byName["c"])
		w.commitsDuring(t, 1000)
		next := *w.Record.Spec
		change(&next.Replication)
		if err := w.Accept(&next); err != nil {
			t.Fatal(err)
		}
		if !w.commitsDuring(t, 500) || w.Record.Sync.Target().K != 1 {
			t.Errorf("%s: commits do not continue on the local standby\n%s", name, w.Transcript(40))
		}
	}
}

// randomLayout returns a spec that a new cluster accepts, in the notation of ParseSpec.
func randomLayout(seed uint64) string {
	random := rand.New(rand.NewPCG(seed, 5))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	for {
		var nodes []string
		zones := []string{"x", "y", "z", "v"}[:[]int{2, 3, 3, 3, 3, 4}[random.IntN(6)]]
		active, passive := 2+random.IntN(6), max(0, random.IntN(8)-4)
		for i := range active + passive {
			upstream := fmt.Sprintf("upstream=n%d", random.IntN(max(i, 1)))
			options := pick("", "", "", "", "", "", "witness", "wal", "priority=0", "delay=1s", upstream, upstream)
			switch {
			case i >= active:
				options += ",site=far"
			case passive > 0:
				options += ",site=near"
			}
			nodes = append(nodes, fmt.Sprintf("n%d(zone=%s,%s)", i, pick(zones...), options))
		}
		text := strings.Join(nodes, " ") + pick("", "", "", "; k=2", "; k=2", "; async") +
			pick("", "", "", "", "; on_standby_loss=degrade", "; survive=node")
		c, err := ParseSpec(text)
		if err != nil {
			panic(err)
		}
		invalid := slices.ContainsFunc(c.Validate(), func(p spec.Problem) bool { return p.Severity == spec.SeverityError })
		if !invalid && len(planner.Rejections(&state.Record{}, c)) == 0 {
			return text
		}
	}
}

// layouts returns the number of random layouts to test.
func layouts(t *testing.T) uint64 {
	if n, isSet := NumberFromEnv(t, "RAM_TEST_SEEDS"); isSet {
		return max(1, n/10)
	}
	return 16
}

func TestZoneFaultsAtRandom(t *testing.T) {
	for seed := range Seeds(t, layouts(t)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			layout := []string{twoZonesAndAWitness, randomLayout(seed)}[seed%2]
			w := newConverged(t, seed, layout)
			w.AllowCorrelatedFaults()
			err := w.Run(3000, 10)
			if err == nil {
				err = w.Recover(12000)
			}
			if err != nil {
				t.Fatalf("%s: %v", layout, err)
			}
		})
	}
}

func TestSurvivalTableEqualsTheOutcome(t *testing.T) {
	check := func(t *testing.T, seed uint64, layout string) {
		t.Parallel()
		c, err := ParseSpec(layout)
		if err != nil {
			t.Fatal(err)
		}
		for i, row := range survival.Of(c.Topology()) {
			w := newConverged(t, seed, withPrimaryAmong(layout, c, row.Nodes))
			if now := survival.Now(w.Record, w.Observed())[i].Outcome; now != row.Outcome {
				t.Errorf("%s: for %s %s, status shows %v and validate %v", layout, row.Kind, row.Name, now, row.Outcome)
			}
			if got := w.suffer(t, row.Nodes); got != row.Outcome {
				t.Fatalf("%s: the loss of %s %s gives %v, but the table has %v\n%s\n%s", layout, row.Kind, row.Name, got,
					row.Outcome, w.PendingWork(), w.Transcript(30))
			}
		}
	}
	t.Run("two nodes and a WAL witness", func(t *testing.T) { check(t, 0, "a() b() w(wal)") })
	t.Run("two zones and a WAL witness", func(t *testing.T) {
		check(t, 0, "a(zone=x) b(zone=x) c(zone=y) d(zone=y) w(wal,zone=z)")
	})
	t.Run("two zones and a witness", func(t *testing.T) { check(t, 0, twoZonesAndAWitness) })
	for seed := range Seeds(t, layouts(t)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { check(t, seed, randomLayout(seed)) })
	}
}

// withPrimaryAmong changes a layout so that the first promotable one of the named nodes becomes the primary.
func withPrimaryAmong(layout string, c *spec.Cluster, names []string) string {
	for _, name := range names {
		if n, _ := c.Node(name); c.Topology().MayPromote(n) {
			return strings.Replace(layout, name+"(", name+"(priority=200,", 1)
		}
	}
	return layout
}

// suffer loses the named hosts at the worst moment, and returns the outcome that the clients and the disks show.
func (w *World) suffer(t *testing.T, lost []string) (o survival.LossOutcome) {
	t.Helper()
	old, c := w.Record.Primary, w.Record.Spec
	left := slices.DeleteFunc(slices.Clone(c.Nodes), func(n spec.Node) bool { return slices.Contains(lost, n.Name) })
	w.commitsDuring(t, 50)
	if slices.Contains(lost, old) {
		w.commitWithout(left)
	}
	acknowledged := slices.Clone(w.acks.all)
	w.crashHosts(lost...)
	w.commitsDuring(t, 1500)

	switch {
	case !slices.Contains(lost, old):
		o.Failover = survival.TakeoverNotNeeded
	case w.Record.Primary != old && w.Record.Primary != "":
		o.Failover = survival.TakeoverAutomatic
	case slices.ContainsFunc(left, spec.Node.Promotable):
		o.Failover = survival.TakeoverManual
	default:
		o.Failover = survival.TakeoverImpossible
	}
	switch {
	case !w.commitsDuring(t, 100):
		o.Commits = survival.CommitsStop
	case w.Record.Sync.Current.K < c.Replication.SyncStandbys:
		o.Commits = survival.CommitsDegraded
	case w.Record.SingleZone() != "":
		o.Commits = survival.CommitsInOneZone
	default:
		o.Commits = survival.CommitsContinue
	}
	isMissing := func(a ack) bool {
		return !slices.ContainsFunc(left, func(n spec.Node) bool {
			h := w.byName[n.Name]
			return h.has(a) || h.store.has(a)
		})
	}
	switch {
	case !slices.ContainsFunc(left, func(n spec.Node) bool { return !n.Witness }):
		o.DataLoss = survival.LosesAll
	case slices.ContainsFunc(acknowledged, isMissing):
		o.DataLoss = survival.LosesRecent
	default:
		o.DataLoss = survival.LosesNothing
	}
	return o
}

// commitWithout lets the clients write for a moment in which the given nodes receive nothing, and no ramd runs.
func (w *World) commitWithout(nodes []spec.Node) {
	w.sequential = true
	defer func() { w.sequential = false }()
	for range 20 {
		w.now += tick / 4
		for _, h := range w.hosts {
			if !slices.ContainsFunc(nodes, func(n spec.Node) bool { return n.Name == h.name }) {
				w.runClient(h)
				w.runServer(h)
			}
		}
	}
}
