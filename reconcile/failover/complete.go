package failover

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// complete returns the command that carries out a decision: the chosen node becomes the primary, and the standbys that
// can follow it unchanged do so immediately. The planner handles the others once the new primary is running.
func complete(
	rec *state.Record, obs state.Observed, in state.FailoverInput, decision state.Decision,
) *state.CompleteFailover {
	node := decision.Chosen
	report := obs.Nodes[node].Report
	cmd := &state.CompleteFailover{Term: rec.Term, Node: node, Decision: state.DecisionRecord{Input: in, Decision: decision}}

	// A node in DutyBranch is a previous primary that was started as a standby on its own WAL, without a rewind.
	_, isCandidate := in.Candidate(node)
	branched := rec.Assignments[node].Duty.Kind == state.DutyBranch && isCandidate
	primary := primaryAssignment(rec, node, report, branched)

	// Only an old primary that lacks no WAL keeps its timeline and its sync set. Such a node is either restarted, or
	// was never promoted and is chosen again.
	continuesTimeline := !branched && promotion.MayContinueTimeline(in.Case(), node)
	if !continuesTimeline {
		// The chosen node is promoted to a timeline whose ID the cluster assigns.
		cmd.Timeline = timelineToBegin(rec, obs, in, node, branched)
		primary.Grant.Timeline = cmd.Timeline
		// The new synchronous_standby_names applies from the first commit.
		set := firstSyncSet(rec, obs, in, node)
		cmd.Sync = &set
		pgconf.SetSyncSet(primary.Settings, set)
	}
	if cmd.Timeline != 0 {
		// On a new timeline, the consumers of logical slots may be ahead of the primary.
		cmd.Slots = handOverSlots(rec, obs, in, decision, &primary)
	}
	cmd.Assignments = append([]state.Assignment{primary}, witnessAssignments(rec, primary, cmd.Timeline)...)
	for _, n := range in.Nodes {
		isWitness := n.Store != nil
		if n.Node == node || isWitness {
			continue // the node has its assignment already
		}
		if !canFollow(n, in, node) {
			continue // the planner handles the node once the new primary is running
		}
		a := rec.Assignments[n.Node]
		a.Serial++
		// The node follows the new primary directly, so any state from an earlier choice or cascade is obsolete.
		a.Grant.PromoteLSN = 0
		a.Data.CascadeTimeline = 0
		a.Settings = withMinimumsOf(primary, report.Server, a.Settings)
		// PostgreSQL connects to the new primary only after it has replayed its own WAL. Until then, a pause or delay
		// of its replay stays suspended.
		lags := n.Unreplayed > 0 || n.Replay != "" || obs.Nodes[n.Node].Report.Server.ReplayPaused
		a.Duty = state.Follow{
			Upstream:     state.UpstreamOf(n.Node, node, primary.Server.Host, primary.Server.Port),
			FinishReplay: a.FinishesReplay() && lags,
		}.Duty()
		cmd.Assignments = append(cmd.Assignments, a)
	}
	// If commits would wait for a standby's replay, its ramd receives and confirms the WAL meanwhile.
	beginSpools(rec, obs, cmd)
	cmd.Assignments = WithdrawStaged(rec, cmd.Assignments) // a takeover may have interrupted a restore
	return cmd
}

// primaryAssignment returns the assignment that makes the chosen node the primary, without a new timeline or sync set.
// report is the node's latest report. branched is set if the node is a previous primary that continues with its own
// WAL. The caller may modify the settings of the result.
func primaryAssignment(rec *state.Record, node string, report state.Report, branched bool) state.Assignment {
	primary := rec.Assignments[node]
	primary.Serial++
	// The permit allows the agent one start or promotion of its server as the primary.
	primary.PermitStart(report)

	// A re-clone is assigned by raising the generation, the version number of the data directory. If that has not been
	// carried out, the node keeps the directory that it has.
	present := report.Data.Generation
	if present < primary.Data.Generation && primary.Data.MovedFrom != nil {
		primary.Server.DataDir = *primary.Data.MovedFrom
		primary.Data.MovedFrom = nil
	}
	primary.Data.Generation = present
	// If that directory is lost, a backup must not replace it: the archive may lack acknowledged writes (S2).
	primary.Data.Source = state.DataSource{}
	// A restart that was assigned to the standby must not interrupt the new primary.
	primary.Restart = report.WithdrawnRestart(primary)
	primary.Term = rec.Term

	// These settings concern only a standby.
	primary.StopReceiver = false
	primary.Delay = 0
	primary.Data.CascadeTimeline = 0

	// The agent does not promote a server that has replayed less than PromoteLSN. A stopped server reports no position,
	// and keeps the earlier value.
	primary.Grant.PromoteLSN = cmp.Or(report.Server.ReplayLSN, primary.Grant.PromoteLSN)
	primary.Settings = maps.Clone(primary.Settings)
	primary.Duty = state.Primary{Branched: branched}.Duty()
	return primary
}

// timelineToBegin returns the ID of the new timeline of the chosen node. branched is set if that node is a previous
// primary which continues with its own WAL.
func timelineToBegin(
	rec *state.Record, obs state.Observed, in state.FailoverInput, node string, branched bool,
) pg.Timeline {
	timeline := NextTimeline(rec, obs)
	if mayHideTimeline(rec, obs, in) {
		timeline++ // an unreachable standby may be using that ID
	}
	// If the new timeline may not branch from the one whose ID precedes it, another ID is skipped. The planner checks
	// for divergence on every standby that is more than one timeline behind, and so checks all standbys then.
	chosen := candidateNamed(in, node)
	switch {
	case branched && node != in.OldPrimary.Node:
		return timeline + 1 // the node continues an older history than the old primary's
	case chosen.Damaged():
		return timeline + 1 // the node's intact WAL may end on an earlier timeline than the one that it reports
	case chosen.Timeline+1 != timeline:
		return timeline + 1 // the preceding ID is not that of the node's own timeline
	}
	return timeline
}

// withMinimumsOf returns a copy of a standby's settings in which none of the pgconf.HotStandbyMinimums is lower than on
// the new primary. running is the state of the new primary's server.
//
// The settings of the two nodes can differ if the failover interrupts a rolling restart. With a lower value, the
// standby would stop replaying at the promotion, also after its next start.
func withMinimumsOf(primary state.Assignment, running pg.Server, standby map[string]string) map[string]string {
	major := primary.Server.Version
	defaults := cmp.Or(running.Defaults, pg.DefaultStandbyMinimum(major))
	assigned := func(settings map[string]string, name string) int64 {
		if value, isSet := pgconf.ParseMinimum(name, settings[name], major); isSet {
			return value
		}
		return defaults.Of(name)
	}
	raised := maps.Clone(standby)
	for _, name := range pgconf.HotStandbyMinimums {
		// The standby needs both the value with which the primary runs now, and the one that it has after its next
		// start.
		least := assigned(primary.Settings, name)
		if now, isKnown := pgconf.ParseMinimum(name, running.Settings[name], major); isKnown {
			least = max(least, now)
		}
		if assigned(standby, name) < least {
			raised[name] = strconv.FormatInt(least, 10)
		}
	}
	return raised
}

// WithdrawStaged returns the next assignments, extended so that no node is left to swap in a staged copy: the data
// directory that a restore has prepared beside the one in use. A node that has not swapped yet is cloned later. The
// function may modify next.
func WithdrawStaged(rec *state.Record, next []state.Assignment) []state.Assignment {
	for _, name := range slices.Sorted(maps.Keys(rec.Assignments)) {
		a := rec.Assignments[name]
		if a.Data.Source.Kind != state.FromStaged {
			continue
		}
		i := slices.IndexFunc(next, func(n state.Assignment) bool { return n.Node == name })
		if i < 0 {
			// The node has no new assignment yet, so its current one is issued again.
			a.Serial++
			i = len(next)
			next = append(next, a)
		}
		next[i].Data.Source = state.DataSource{}
	}
	return next
}

// candidateNamed returns the named candidate, or the zero Candidate.
func candidateNamed(in state.FailoverInput, node string) state.Candidate {
	n, _ := in.Candidate(node)
	return n
}

// NextTimeline returns a timeline that no server of the cluster has ever used. PostgreSQL avoids only the timelines
// that it has seen, and two servers that create the same timeline would each mistake the other's WAL for their own.
func NextTimeline(rec *state.Record, obs state.Observed) pg.Timeline {
	last := max(rec.Timeline, 1)
	for _, view := range obs.Nodes {
		if id := view.Report.Data.SystemID; id != 0 && id != rec.SystemID {
			continue // the timelines of another system do not count; a major upgrade begins again at timeline 1
		}
		last = max(last, view.Report.Server.Timeline, view.Report.Data.Timeline)
	}
	return last + 1
}

// mayHideTimeline reports whether a promotable cascading standby may be on a timeline that no report shows. The standby
// would have followed its upstream through a manual promotion, and both nodes would be unreachable.
func mayHideTimeline(rec *state.Record, obs state.Observed, in state.FailoverInput) bool {
	unreachable := 0
	cascaded := false
	for _, n := range in.Nodes {
		if obs.Nodes[n.Node].Reachable {
			continue
		}
		unreachable++
		if n.CanBeChosen() && rec.Assignments[n.Node].Data.CascadeTimeline != 0 {
			// The node has streamed from another standby, and its WAL is not yet known to be the primary's.
			cascaded = true
		}
	}
	return cascaded && unreachable >= 2
}

// canFollow reports whether n is certain to be able to stream from the chosen node without being rewound or repaired. A
// node that has Promised has disconnected from the old primary, and reported the end of its WAL.
func canFollow(n state.Candidate, in state.FailoverInput, chosenNode string) bool {
	if n.Store != nil {
		// n is a witness, which discards any diverged WAL itself. While it is CatchingUp, its store is new or damaged.
		return n.Reachable && !n.CatchingUp
	}
	if n.Damaged() {
		return false // the planner repairs the node
	}
	old := in.OldPrimary
	chosen, chosenIsStandby := in.Candidate(chosenNode)
	if chosen.Damaged() {
		return false // a standby that followed before the promotion would receive the damaged WAL
	}
	if chosenNode == old.Node {
		// No standby is ahead of an old primary that has all the WAL that it sent. After a restart of its ramd (a cold
		// start), its disks may come from an older snapshot, and lack some.
		standbyAfterColdStart := chosenIsStandby && chosen.ColdStart
		mayLackSentWAL := old.WAL.State == state.WALBranching || standbyAfterColdStart
		// The primary before the old one may be ahead too, if it runs as a standby on its own WAL.
		if !mayLackSentWAL && !old.Inherited.PredecessorBranches {
			return n.Promised
		}
	}
	notAhead := n.Timeline == chosen.Timeline && n.LSN <= chosen.LSN
	if !notAhead {
		return false
	}
	if n.Promised {
		return true // n is disconnected from the old primary, so its position is final
	}
	// n may still receive WAL. It cannot get ahead only if the chosen node has the last record of a clean shutdown.
	return n.Reachable && old.EndsWithin(chosen)
}
