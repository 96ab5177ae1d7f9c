package failover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// This file has the rules for a host whose disks have returned to an earlier state, as after the restore of a snapshot.
// Nothing on that host shows it, so all evidence comes from other nodes and from the cluster state.

// WatermarkInterval is the time between two watermarks of a primary that writes WAL.
const WatermarkInterval = 5 * time.Second

// NextWatermark returns the watermark that the leader should record now, or nil.
func NextWatermark(rec *state.Record, obs state.Observed) *state.Watermark {
	view, last := obs.Nodes[rec.Primary], rec.PrimaryWatermark()
	server := view.Report.Server
	if rec.Failover != nil || !runsAsAssignedPrimary(rec, obs) || obs.Now.Sub(last.At).Abs() < WatermarkInterval {
		return nil
	}
	next := state.Watermark{
		Term: rec.Term, At: obs.Now, Flushed: state.Position{Timeline: server.Timeline, LSN: server.LSN},
		Confirmed: max(last.Confirmed, confirmedLSN(rec, server)),
	}
	advanced := next.Flushed.After(last.Flushed) || next.Flushed == last.Flushed && next.Confirmed > last.Confirmed
	if !advanced {
		return nil
	}
	return &next
}

// runsAsAssignedPrimary reports whether the primary's latest report shows its WAL position in the current term.
func runsAsAssignedPrimary(rec *state.Record, obs state.Observed) bool {
	view, assigned := obs.Nodes[rec.Primary], rec.Assignments[rec.Primary]
	r := view.Report
	writable := view.Running() && !r.Server.Recovery && r.Server.Guarded && r.Server.LSN != 0
	hasAssignedData := r.Data.SystemID == rec.SystemID && r.Data.Generation >= assigned.Data.Generation
	return writable && hasAssignedData && view.Freshness(assigned) == state.Current &&
		r.UsedStartPermit >= assigned.Grant.StartPermit
}

// confirmedLSN returns the position that as many standbys as a commit needs have replayed, or zero. Unlike their flush
// positions, it is never within a record, so they reach it again after a restart.
// A WAL witness or a spool confirms only whole records.
func confirmedLSN(rec *state.Record, primary pg.Server) pg.LSN {
	sync := rec.Sync
	var replayed []pg.LSN
	for _, member := range sync.Current.Members {
		isMember := func(s pg.WALSender) bool { return s.Application == pg.ApplicationName(member) }
		switch i := slices.IndexFunc(primary.Senders, isMember); {
		case i < 0:
		case rec.Assignments[member].HasWALStore(), rec.Assignments[member].Spools():
			replayed = append(replayed, primary.Senders[i].FlushLSN)
		default:
			replayed = append(replayed, primary.Senders[i].ReplayLSN)
		}
	}
	k := sync.Current.K
	if !sync.Settled() || k == 0 || len(replayed) < k {
		return 0
	}
	slices.Sort(replayed)
	return min(replayed[len(replayed)-k], primary.LSN)
}

// runsBehindWatermark reports whether the running primary has less WAL than it once had, as when a snapshot that
// includes its memory is resumed. A delayed report must not count, so the heartbeats must agree, and have had time to
// pass the watermark.
func runsBehindWatermark(rec *state.Record, obs state.Observed) bool {
	mark := rec.PrimaryWatermark()
	reported := max(obs.Nodes[rec.Primary].Report.Server.LSN, obs.Primary.LSN)
	return runsAsAssignedPrimary(rec, obs) && reported < mark.Flushed.LSN && obs.Now.Sub(mark.At) > WatermarkInterval
}

// checkWAL determines whether the stopped primary, or the old primary of a failover, still has all WAL that it wrote.
//
// The watermark and every standby on its timeline are evidence against it. After a cold start, the absence of evidence
// is not enough. Each acknowledged write is on k of the n members of a sync set, so n - k + 1 of them must show that
// they are not ahead, as in chooseByPromises. Without synchronous replication, every standby must.
func checkWAL(rec *state.Record, obs state.Observed) state.WALCheck {
	node := MonitoredNode(rec)
	r, assigned, mark := obs.Nodes[node].Report, rec.Assignments[node], rec.PrimaryWatermark()
	check := state.WALCheck{}
	result := func(s state.WALState, format string, args ...any) state.WALCheck {
		check.State, check.Reason = s, fmt.Sprintf(format, args...)
		return check
	}
	const rolledBack = ", so its disks may have returned to an earlier state"
	unpromoted := r.Data.ControlState != "" && !r.Data.HasControlFileOfPrimary()
	switch {
	case r.Server.State == pg.ServerRunning && !r.Server.Recovery:
		return check
	case unpromoted && mark.Term != 0:
		return result(state.WALBehind, "node %s has the data directory of a standby, although it was promoted"+rolledBack, node)
	case unpromoted:
		check.End.Timeline = assigned.Grant.Timeline // no standby may have WAL of a timeline that it has yet to begin
	case r.WALEnd == nil && !r.ColdStart():
		return check
	case r.WALEnd == nil, *r.WALEnd == state.Position{}:
		return result(state.WALPending, "node %s is reading its WAL", node)
	default:
		check.End = *r.WALEnd
	}
	if mark.Flushed.After(check.End) {
		return result(state.WALBehind, "the WAL of node %s ends at %s, but had reached %s"+rolledBack, node, check.End, mark.Flushed)
	}
	var unseen, starting []string
	nodes := dataNodes(rec)
	for _, name := range walWitnesses(rec) {
		nodes = append(nodes, spec.Node{Name: name})
	}
	for _, n := range nodes {
		if n.Name == node {
			continue
		}
		position, progress := standbyPosition(rec, obs, n)
		if position.After(check.End) && position.Timeline <= max(check.End.Timeline, assigned.Grant.Timeline) {
			return result(state.WALBehind, "node %s has WAL up to %s, which node %s lacks"+rolledBack, n.Name, position, node)
		}
		if progress != positionFinal {
			unseen = append(unseen, n.Name)
		}
		if progress == positionExpected {
			starting = append(starting, n.Name)
		}
	}
	needed := neededStandbys(rec.Sync.CurrentTerm(), unseen)
	// A member that is not needed to show the acknowledged WAL may still have more than the primary.
	starting = slices.DeleteFunc(starting, func(name string) bool {
		return !slices.Contains(needed, name) && !slices.Contains(rec.Sync.Current.Members, name)
	})
	missing := strings.Join(needed, ", ")
	switch {
	case !r.ColdStart():
		return check
	case len(starting) > 0:
		return result(state.WALPending, "the host of node %s has restarted, so its WAL is compared with that of %s once "+
			"PostgreSQL has started there", node, cmp.Or(missing, strings.Join(starting, ", ")))
	case missing == "":
		return check
	}
	return result(state.WALUnproven, "the host of node %s has restarted, and its WAL cannot be compared with that of %s, "+
		"which would show whether it has returned from a snapshot", node, missing)
}

// positionProgress is how much is known about the end of a standby's WAL.
type positionProgress int

const (
	positionUnavailable positionProgress = iota // the node is down or has a problem
	positionExpected                            // the node is starting
	positionFinal
)

// standbyPosition returns how much WAL a standby is known to have while the primary is stopped. The position is zero
// and final for a node that has no usable WAL of the primary's timeline.
func standbyPosition(rec *state.Record, obs state.Observed, n spec.Node) (state.Position, positionProgress) {
	node := n.Name
	view, assigned := obs.Nodes[node], rec.Assignments[node]
	r, server := view.Report, view.Report.Server
	hasOurData := r.Data.State == pg.DirCluster && r.Data.SystemID == rec.SystemID && !rec.PredatesRestore(r.Data)
	switch {
	case assigned.HasWALStore():
		return witnessPosition(rec, obs, node)
	case assigned.Role() != state.RoleStandby, rec.OnOldVersion(node):
		return state.Position{}, positionFinal
	case awaitingFirstReport(rec, obs, node):
		return state.Position{}, positionExpected
	case !view.Reachable, r.Data.State == pg.DirUnknown:
		return state.Position{}, positionUnavailable
	case assigned.Data.Spooled():
		return spoolPosition(view, assigned)
	case !hasOurData, r.Data.Rewinding, r.Data.WasPrimary(), isPreseeded(r):
		return state.Position{}, positionFinal
	case server.State == pg.ServerStopped && (assigned.Duty.Follow.Rewind || r.Data.Generation < assigned.Data.Generation):
		return state.Position{}, positionFinal // it starts only after the primary
	case server.AwaitedWAL != 0:
		return state.Position{Timeline: r.Data.Timeline, LSN: server.AwaitedWAL}, positionFinal
	}
	position := state.Position{Timeline: server.Timeline, LSN: max(server.LSN, server.DamagedUpTo)}
	switch {
	case view.Running() && server.AllWALRead && !server.Receiver.Streaming():
		return position, positionFinal
	case assigned.Cascaded() && view.StreamingFrom(assigned.Upstream()):
		return position, positionFinal // it receives only WAL that its upstream has, which is checked too
	case assigned.AwaitsDelay(server):
		return position, positionFinal
	case view.Running() && n.ID != 0 && !rec.Topology().MayPromote(n) && r.NotStreamingFor > promiseTimeout:
		return position, positionFinal // it confirms no commits, and its replay may be delayed for hours
	case r.Problem != nil, r.NotStreamingFor > promiseTimeout:
		return position, positionUnavailable
	}
	return position, positionExpected
}

// neededStandbys returns those of the unseen standbys that prevent a conclusion: the members of a set in which k are
// unseen, or all of them if commits did not always wait for a standby.
func neededStandbys(sets []state.SyncSet, unseen []string) []string {
	if !syncQuorumActive(sets) {
		return unseen
	}
	for _, set := range sets {
		members := slices.DeleteFunc(slices.Clone(set.Members), func(name string) bool { return !slices.Contains(unseen, name) })
		if len(members) >= set.K {
			return members
		}
	}
	return nil
}

// branchingNeedsConsent reports whether only an operator may let a primary with WALUnproven continue, because the spec
// promises that no acknowledged write is lost.
func branchingNeedsConsent(sets []state.SyncSet, onLoss spec.OnStandbyLoss) bool {
	return syncQuorumActive(sets) && onLoss != spec.OnStandbyLossDegrade
}

// startMissingNodes is the next action for an operator if the primary's WAL is unproven or behind.
const startMissingNodes = "start the missing standbys, or continue without them (ramctrl failover --accept-data-loss)"

// checkOldPrimaryWAL amends the decision by the state of the old primary's WAL. An old primary that may lack WAL never
// continues its timeline: it first becomes a standby without an upstream, and then takes part like the others.
func (c *chooser) checkOldPrimaryWAL() {
	old, d := c.in.OldPrimary, &c.decision
	_, promised := c.promiseOf(old.Node)
	withdraw := func() { *d = state.Decision{Format: d.Format, Term: d.Term} }
	branch := func() {
		withdraw()
		d.PromoteDiverged, d.Reason = old.Node, fmt.Sprintf("%s; node %s continues on a new timeline", old.WAL.Reason, old.Node)
	}
	switch old.WAL.State {
	case state.WALPending:
		awaitsStandbys := old.WAL.End != state.Position{}
		switch {
		case d.Chosen != old.Node:
		case awaitsStandbys && c.in.AcceptLoss && !c.expectsPromises():
			branch()
		default:
			withdraw()
			c.wait("%s", old.WAL.Reason)
		}
	case state.WALUnproven:
		switch {
		case d.Chosen != old.Node:
		case c.in.AcceptLoss, !branchingNeedsConsent(c.in.SyncSets, c.in.OnStandbyLoss):
			branch()
		default:
			withdraw()
			c.wait("%s; %s", old.WAL.Reason, startMissingNodes)
		}
	case state.WALBehind:
		noStandby := len(c.promised) == 0 || !c.promised[0].CanBeChosen()
		switch {
		case d.Chosen != "", d.PromoteDiverged != "", c.expectsPromises():
		case c.in.AcceptLoss && noStandby && old.Dead && old.DataIntact:
			branch()
		case c.syncQuorumActive() && !c.in.AcceptLoss:
			c.wait("%s; no standby is known to have every acknowledged write: %s", old.WAL.Reason, startMissingNodes)
		default:
			c.wait("%s; %s", old.WAL.Reason, d.Reason)
		}
	case state.WALBranching:
		switch {
		case !promised:
			withdraw()
			c.wait("%s", old.WAL.Reason)
		case d.Chosen != "" && d.PossibleLoss == "":
			d.PossibleLoss = fmt.Sprintf("any writes that node %s has lost and only a missing standby has", old.Node)
		}
	}
}

// oldPrimaryMayHaveMore reports whether the old primary should be restarted instead of promoting best, because a standby
// may have lost acknowledged writes that the old primary still has.
func (c *chooser) oldPrimaryMayHaveMore(best state.Candidate) bool {
	old := c.in.OldPrimary
	if !c.canRestartOldPrimary() || old.RestartedBefore || c.in.Target != "" || !anyColdStart(c.in) {
		return false
	}
	return old.WAL.End == state.Position{} || old.WAL.End.After(state.Position{Timeline: best.Timeline, LSN: best.LSN})
}

func anyColdStart(in state.FailoverInput) bool {
	return slices.ContainsFunc(in.Nodes, func(n state.Candidate) bool { return n.Promised && n.ColdStart && !n.NeedsRewind })
}
