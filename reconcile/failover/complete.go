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
func complete(rec *state.Record, obs state.Observed, in state.FailoverInput, decision state.Decision) *state.CompleteFailover {
	node := decision.Chosen
	cmd := &state.CompleteFailover{Term: rec.Term, Node: node, Decision: state.DecisionRecord{Input: in, Decision: decision}}
	primary := rec.Assignments[node]
	primary.Serial++
	// The permit allows the agent one start or promotion of its server as the primary.
	primary.PermitStart(obs.Nodes[node].Report)
	// If a re-clone was assigned but has not happened, keep the existing data directory.
	present := obs.Nodes[node].Report.Data.Generation
	if present < primary.Data.Generation && primary.Data.MovedFrom != nil {
		primary.Server.DataDir = *primary.Data.MovedFrom
		primary.Data.MovedFrom = nil
	}
	// If that directory is lost, a backup must not replace it: the archive may lack acknowledged writes (S2).
	primary.Data.Generation = present
	primary.Data.Source = state.DataSource{}
	// Likewise, a restart that was assigned to the standby must not interrupt the new primary.
	primary.Restart = obs.Nodes[node].Report.WithdrawnRestart(primary)
	primary.Term = rec.Term
	// These settings concern only a standby.
	primary.StopReceiver = false
	primary.Delay = 0
	primary.Data.CascadeTimeline = 0
	// A stopped server reports no position.
	primary.Grant.PromoteLSN = cmp.Or(obs.Nodes[node].Report.Server.ReplayLSN, primary.Grant.PromoteLSN)
	primary.Settings = maps.Clone(primary.Settings)
	replaces := node != in.OldPrimary.Node
	chosen, isCandidate := in.Candidate(node)
	// A node in DutyBranch is a previous primary that was started as a standby on its own WAL, without a rewind.
	branched := primary.Duty.Kind == state.DutyBranch && isCandidate
	primary.Duty = state.Primary{Branched: branched}.Duty()
	// Only an old primary that lacks no WAL keeps its timeline and its sync set. It is either restarted, or was never
	// promoted and is chosen again.
	if branched || !promotion.MayContinueTimeline(in.Case(), node) {
		cmd.Timeline = NextTimeline(rec, obs)
		if mayHideTimeline(rec, obs, in) {
			cmd.Timeline++
		}
		leavesOlderHistory := replaces && branched
		// The intact WAL of a damaged node may end on an earlier timeline than the one that it reports.
		mayHaveOtherParent := leavesOlderHistory || chosen.Damaged() || chosen.Timeline+1 != cmd.Timeline
		if mayHaveOtherParent {
			// The new timeline does not branch from the timeline whose ID precedes it. The planner checks for
			// divergence on every standby that is more than one timeline behind, so skipping an ID makes it check all
			// standbys.
			cmd.Timeline++
		}
		primary.Grant.Timeline = cmd.Timeline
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
		// A node with a Store is a witness, and has its assignment already.
		if n.Node == node || n.Store != nil || !canFollow(n, in, node) {
			continue
		}
		a := rec.Assignments[n.Node]
		a.Serial++
		a.Grant.PromoteLSN = 0
		a.Data.CascadeTimeline = 0
		a.Settings = withMinimumsOf(primary, obs.Nodes[node].Report.Server, a.Settings)
		// PostgreSQL connects to the new primary only after it has replayed its own WAL.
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

// withMinimumsOf returns a copy of a standby's settings in which none of the pgconf.HotStandbyMinimums is lower than on
// the new primary, whose server has reported running. The two can differ if the failover interrupts a rolling restart.
// With a lower value, the standby would stop replaying at the promotion, also after its next start.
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
		// The primary has its assigned value after its next start.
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

// WithdrawStaged completes a list of next assignments, which it may modify, so that no node is left to swap in the
// staged copy of a restore. A node that has not swapped yet is cloned later.
func WithdrawStaged(rec *state.Record, next []state.Assignment) []state.Assignment {
	for _, name := range slices.Sorted(maps.Keys(rec.Assignments)) {
		a := rec.Assignments[name]
		if a.Data.Source.Kind != state.FromStaged {
			continue
		}
		i := slices.IndexFunc(next, func(n state.Assignment) bool { return n.Node == name })
		if i < 0 {
			a.Serial++
			i = len(next)
			next = append(next, a)
		}
		next[i].Data.Source = state.DataSource{}
	}
	return next
}

func candidateNamed(in state.FailoverInput, node string) state.Candidate {
	n, _ := in.Candidate(node)
	return n
}

// NextTimeline returns a timeline that no server of the cluster has ever used. PostgreSQL avoids only the timelines
// that it has seen, and two servers that create the same timeline would each mistake the other's WAL for their own.
func NextTimeline(rec *state.Record, obs state.Observed) pg.Timeline {
	last := max(rec.Timeline, 1)
	for _, view := range obs.Nodes {
		if id := view.Report.Data.SystemID; id == 0 || id == rec.SystemID { // a major upgrade begins again at timeline 1
			last = max(last, view.Report.Server.Timeline, view.Report.Data.Timeline)
		}
	}
	return last + 1
}

// mayHideTimeline reports whether a promotable cascading standby may be on a timeline that no report shows. It would
// have followed its upstream through a manual promotion, and both nodes would be unreachable.
func mayHideTimeline(rec *state.Record, obs state.Observed, in state.FailoverInput) bool {
	unreachable := 0
	cascaded := false
	for _, n := range in.Nodes {
		if !obs.Nodes[n.Node].Reachable {
			unreachable++
			if n.CanBeChosen() && rec.Assignments[n.Node].Data.CascadeTimeline != 0 {
				cascaded = true
			}
		}
	}
	return cascaded && unreachable >= 2
}

// canFollow reports whether n can stream from the chosen node without being rewound.
//
// No standby is ahead of the old primary, which has all the WAL that it sent. If the chosen node has the last WAL
// record of a clean shutdown, no standby can get ahead of the chosen node either, so n can follow even if n has not
// promised.
//
// A node with damaged WAL is left to the planner, which repairs it. If the chosen node has damaged WAL, no standby
// follows that node before its promotion, because the standby would receive the damaged WAL.
func canFollow(n state.Candidate, in state.FailoverInput, node string) bool {
	if n.Store != nil {
		return n.Reachable && !n.CatchingUp // it discards any diverged WAL itself
	}
	old := in.OldPrimary
	chosen, isStandby := in.Candidate(node)
	if n.Damaged() || chosen.Damaged() {
		return false
	}
	// After a cold start, the old primary may lack WAL that it has sent.
	mayLackSentWAL := old.WAL.State == state.WALBranching || isStandby && chosen.ColdStart
	if node == old.Node && !mayLackSentWAL && !old.Inherited.PredecessorBranches {
		return n.Promised
	}
	// A node that has promised is disconnected from the old primary, so its position is final.
	cannotOvertake := n.Promised || n.Reachable && old.EndsWithin(chosen)
	notAhead := n.Timeline == chosen.Timeline && n.LSN <= chosen.LSN
	return cannotOvertake && notAhead
}
