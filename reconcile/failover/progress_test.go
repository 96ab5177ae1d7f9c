package failover_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// edit changes the leader's view of the nodes with the given names.
func (s *cluster) edit(names string, change func(*state.NodeView)) {
	for name := range strings.FieldsSeq(names) {
		view := s.obs.Nodes[name]
		change(&view)
		s.obs.Nodes[name] = view
	}
}

// withPaths sets the quality of the paths from some nodes to the PostgreSQL of another.
func withPaths(from, to string, quality state.PathQuality) func(*cluster) {
	return func(s *cluster) {
		s.edit(from, func(v *state.NodeView) {
			link := state.Link{To: to, Service: state.ServiceReplication}
			v.Report.Paths = append(v.Report.Paths, state.PathResult{Link: link, Quality: quality})
		})
	}
}

// withFailedLogins makes the logins of some nodes to the PostgreSQL of another fail.
func withFailedLogins(from, to, reason string) func(*cluster) {
	return withView(from, func(v *state.NodeView) {
		link := state.Link{To: to, Service: state.ServiceReplication}
		v.Report.Paths = append(v.Report.Paths, state.PathResult{Link: link, Quality: state.PathBlocked, Error: reason})
	})
}

// withStall makes standbys that could have received WAL confirm none for a time.
func withStall(standbys string, duration time.Duration) func(*cluster) {
	return func(s *cluster) {
		s.edit(standbys, func(v *state.NodeView) { v.UnconfirmedFor, v.AwaitingWALFor = duration, time.Hour })
	}
}

func withView(names string, change func(*state.NodeView)) func(*cluster) {
	return func(s *cluster) { s.edit(names, change) }
}

// withReplaced adds a decision for each of some earlier primaries, which were replaced some time ago.
func withReplaced(nodes string, ago time.Duration, rejectedLogins bool) func(*cluster) {
	return func(s *cluster) {
		for name := range strings.FieldsSeq(nodes) {
			d := state.DecisionRecord{At: s.obs.Now.Add(-ago)}
			d.Input.OldPrimary = state.OldPrimary{Node: name, RejectedLogins: rejectedLogins}
			s.rec.Decisions = append(s.rec.Decisions, d)
		}
	}
}

func withoutAutomaticFailover(s *cluster) {
	c := *s.rec.Spec
	c.Failover.Automatic = false
	s.rec.Spec = &c
}

func TestAPrimaryIsReplacedIfCommitsWouldThenProgress(t *testing.T) {
	const stays = ""
	const zones = "a(zone=x) b(zone=x) c(zone=y) d(zone=y) w(witness,zone=z)"
	type changes = []func(*cluster)
	lossy := withPaths("b c", "a", state.PathLossy)
	blocked := withPaths("b c", "a", state.PathBlocked)
	const noMemory = "out of memory"
	noLogins := withFailedLogins("b c", "a", noMemory)
	busy := withView("a", func(v *state.NodeView) { v.Report.Saturated = true })
	briefStall := withStall("b c", 2*time.Second)
	stall := withStall("b c", 5*time.Second)
	rejected := withView("b c", func(v *state.NodeView) { v.Report.NotStreamingFor = 5 * time.Second })
	lostData := withView("b", func(v *state.NodeView) {
		v.Report.Data, v.Report.Server = pg.DataDirectory{State: pg.DirAbsent}, pg.Server{State: pg.ServerStopped}
	})
	notStreaming := withView("c", func(v *state.NodeView) { v.Report.Server.Receiver = nil })
	quiet := withView("a", func(v *state.NodeView) { v.QuietFor = 5 * time.Second })
	for _, c := range []struct {
		rule, spec string
		changes    changes
		want       state.FailoverKind
	}{
		{"lossy paths that carry WAL", "a b c", changes{lossy}, state.KindSwitchover},
		{"lossy paths that do not", "a b c", changes{lossy, briefStall}, state.KindFailover},
		{"blocked paths", "a b c", changes{blocked, briefStall}, state.KindFailover},
		{"only new connections are blocked", "a b c", changes{blocked}, state.KindSwitchover},
		{"paths that are only suspect", "a b c", changes{withPaths("b c", "a", state.PathSuspect)}, stays},
		{"one standby has a poor path", "a b c", changes{withPaths("b", "a", state.PathLossy)}, stays},
		{"enough standbys have a good path", "a b c d", changes{lossy}, stays},
		{"too few have", "a b c d; k=2", changes{lossy}, state.KindSwitchover},
		{"the successor would lack a standby", "a b c; k=2", changes{lossy}, stays},
		{"a standby could be cloned from the successor", "a b c d; k=2", changes{
			lostData, withPaths("b c d", "a", state.PathBlocked), withStall("b c d", 2*time.Second),
		}, state.KindFailover},
		{"it can be cloned from the primary", "a b c d; k=2", changes{
			lostData, withPaths("c d", "a", state.PathBlocked), withStall("b c d", 2*time.Second),
		}, stays},
		{"the standbys reach each other no better", "a b c", changes{lossy, withPaths("b", "c", state.PathSuspect)}, stays},
		{"the load saturates the network", "a b c", changes{
			lossy, withView("a", func(v *state.NodeView) { v.Report.Saturated = true }),
		}, stays},
		{"automatic is false", "a b c", changes{blocked, stall, withoutAutomaticFailover}, stays},
		{"the cluster is paused", "a b c", changes{blocked, stall, func(s *cluster) { reconciletest.PauseRecord(s.rec) }}, stays},

		{"new clients are rejected", "a b c", changes{noLogins}, state.KindSwitchover},
		{"while open sessions are busy", "a b c", changes{noLogins, busy}, state.KindSwitchover},
		{"a storm of connections delays logins", "a b c", changes{withFailedLogins("b c", "a", state.LoginHangs), busy}, stays},
		{"the only possible successor does not stream", "a b c", changes{
			noLogins, withReplaced("b", time.Minute, true), notStreaming,
		}, state.KindFailover},
		{"async: it does not stream", "a b c; async", changes{
			noLogins, withReplaced("b", time.Minute, true), notStreaming, quiet,
		}, stays},
		{"only one node is rejected", "a b c", changes{withFailedLogins("b", "a", noMemory)}, stays},
		{"the standbys reject clients too", "a b c", changes{
			noLogins, withPaths("b", "c", state.PathSuspect), withPaths("c", "b", state.PathSuspect),
		}, stays},
		{"the server has been restarted since", "a b c", changes{
			noLogins, withView("a", func(v *state.NodeView) { v.NewlyWritable = true }),
		}, stays},
		{"one standby has rejected them as the primary", "a b c", changes{
			noLogins, withReplaced("b", time.Minute, true),
		}, state.KindSwitchover},
		{"both have", "a b c", changes{noLogins, withReplaced("b c", time.Minute, true)}, stays},
		{"an hour ago", "a b c", changes{noLogins, withReplaced("b c", time.Hour, true)}, state.KindSwitchover},
		{"before a change with another cause", "a b c", changes{
			noLogins, withReplaced("b c", time.Minute, true), withReplaced("b", time.Second, false),
		}, state.KindSwitchover},
		{"the present fault is another", "a b c", changes{lossy, withReplaced("b c", time.Minute, true)}, state.KindSwitchover},
		{"a witness cannot log in", "a b w(wal)", changes{withFailedLogins("b", "a", noMemory)}, state.KindSwitchover},
		{"the only standby fails its own check", "a b w(wal)", changes{
			withFailedLogins("b", "a", noMemory), withPaths("b", "b", state.PathSuspect),
		}, stays},
		{"a witness contradicts a loss", "a b w(wal)", changes{withPaths("b", "a", state.PathLossy)}, stays},
		{"a witness has lost a probe too", "a b w(wal)", changes{
			withPaths("b", "a", state.PathLossy), withPaths("w", "a", state.PathSuspect),
		}, state.KindSwitchover},

		{"commits stall for an unknown cause", "a b c", changes{stall}, state.KindFailover},
		{"the primary's agent only repeats an observation", "a b c", changes{
			stall, withView("a", func(v *state.NodeView) { v.SinceWALAdvanced = 5 * time.Second }),
		}, stays},
		{"the standbys have a lesser problem", "a b c", changes{
			stall, withView("b c", func(v *state.NodeView) { v.Report.Endpoint = &state.EndpointReport{Problem: "no device"} }),
		}, state.KindFailover},
		{"for less than a lease", "a b c", changes{briefStall}, stays},
		{"one standby still confirms", "a b c", changes{withStall("b", time.Hour)}, stays},
		{"the standbys have just returned", "a b c", changes{
			stall, withView("b c", func(v *state.NodeView) { v.AwaitingWALFor = time.Second }),
		}, stays},
		{"ramd may still repair a rejection", "a b c", changes{stall, rejected}, stays},
		{"it has not", "a b c", changes{withStall("b c", 30*time.Second), rejected}, state.KindFailover},
		{"the stall has followed the primary", "a b c", changes{
			stall, func(s *cluster) { s.rec.Sync.Previous = []state.SyncSet{s.rec.Sync.Current} },
		}, stays},

		{"only the link between two zones stalls", zones, changes{
			withPaths("c d", "a", state.PathBlocked), withPaths("c d", "b", state.PathBlocked), withStall("c d", time.Hour),
			withPaths("a b", "c", state.PathBlocked), withPaths("a b", "d", state.PathBlocked),
		}, stays},
		{"the primary's zone has another node", zones, changes{
			withPaths("b c d w", "a", state.PathBlocked), withStall("b c d", time.Hour),
		}, state.KindFailover},
		{"no other zone reaches the primary's", zones, changes{
			withPaths("c d w", "a", state.PathBlocked), withPaths("c d w", "b", state.PathBlocked), withStall("c d", time.Hour),
			withPaths("b", "c", state.PathBlocked), withPaths("b", "d", state.PathBlocked),
		}, state.KindFailover},

		{"async: clients may still commit", "a b c; async", changes{blocked, stall}, stays},
		{"async: they do not", "a b c; async", changes{blocked, stall, quiet}, state.KindFailover},
		{"async: commits need no standby", "a b c; async", changes{stall, quiet}, stays},
	} {
		t.Run(c.rule, func(t *testing.T) {
			s := newCluster(t, c.spec, "")
			s.edit("a", func(v *state.NodeView) { v.NewlyWritable = false })
			for _, change := range c.changes {
				change(s)
			}
			var got state.FailoverKind
			switch next := failover.Decide(s.rec, s.obs); {
			case next.Begin != nil:
				got = next.Begin.Failover.Kind
			case next.Evict != nil:
				got = next.Evict.Failover.Kind
			}
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestASwitchoverOverPoorPathsBecomesAFailover(t *testing.T) {
	s := newCluster(t, "a b c", "")
	withPaths("b c", "a", state.PathLossy)(s)
	s.lines(1)
	s.obs.Primary.FailoverFor = time.Second
	if next := failover.Decide(s.rec, s.obs); next.Begin != nil && next.Begin.Failover.Kind != state.KindSwitchover {
		t.Fatalf("after a second: got %+v, want the switchover to continue", next.Begin.Failover)
	}
	s.obs.Primary.FailoverFor = 2 * time.Second
	if next := failover.Decide(s.rec, s.obs); next.Begin == nil || next.Begin.Failover.Kind != state.KindFailover {
		t.Errorf("after two seconds: got %+v, want a failover", next)
	}
}

func TestRejectedLoginsAreStoredOnlyInTheirFormat(t *testing.T) {
	for format, want := range map[int]bool{state.RejectedLoginsFormat - 1: false, state.RejectedLoginsFormat: true} {
		s := newCluster(t, "a b c", "")
		s.rec.Format = format
		s.edit("a", func(v *state.NodeView) { v.NewlyWritable = false })
		withFailedLogins("b c", "a", pg.CannotFork)(s)
		s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: failover.Decide(s.rec, s.obs).Evict})
		if got := failover.GatherInput(s.rec, s.obs).OldPrimary.RejectedLogins; got != want {
			t.Errorf("format %d: the input of the decision has the cause: %t, want %t", format, got, want)
		}
	}
}

func TestAPoorlyConnectedLeaderHandsOver(t *testing.T) {
	s := newCluster(t, "a b c", "")
	s.obs.Leader = "b"
	withPaths("b", "a", state.PathLossy)(s)
	if got := failover.BetterLeader(s.rec, s.obs); got != "" {
		t.Errorf("with one lossy path: got node %q, want none", got)
	}
	withPaths("b", "c", state.PathLossy)(s)
	if got := failover.BetterLeader(s.rec, s.obs); got != "c" {
		t.Errorf("with only lossy paths: got node %q, want c", got)
	}
}
