package survival

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Of returns what a healthy cluster with a valid spec survives. Each row assumes the worst case, that the
// primary is among the lost nodes if any of them may be promoted.
func Of(t spec.Topology) Table {
	promotable := slices.DeleteFunc(spec.NodesByID(t.Cluster.Nodes), func(n spec.Node) bool { return !t.MayPromote(n) })
	if len(promotable) == 0 {
		return nil
	}
	rows := domainsOf(t.Cluster)
	voters := t.Voters()
	// Most nodes of a large cluster are promotable non-voters, and those of one zone have the same outcome.
	byZone := map[string]LossOutcome{}
	for i, row := range rows {
		at := slices.IndexFunc(promotable, func(n spec.Node) bool { return slices.Contains(row.Nodes, n.Name) })
		primary := promotable[max(at, 0)]
		ordinary := row.Kind == DomainNode && at >= 0 && !slices.Contains(voters, row.Name)
		outcome, known := byZone[primary.Zone]
		if !ordinary || !known {
			outcome = healthyCluster(t, primary.Name).without(row.Nodes)
		}
		if ordinary {
			byZone[primary.Zone] = outcome
		}
		rows[i].Outcome = outcome
	}
	return rows
}

// Now returns what a cluster survives with its current primary, sync sets and failures. It returns nil unless
// obs is that of a leader and the primary accepts writes.
func Now(rec *state.Record, obs state.Observed) Table {
	primary := obs.Nodes[rec.Primary]
	writable := primary.Running() && !primary.Report.Server.Recovery
	if rec.Spec == nil || len(obs.Raft) == 0 || !writable {
		return nil
	}
	rows := domainsOf(rec.Spec)
	now := observedCluster(rec, obs)
	for i, row := range rows {
		outcome := now.without(row.Nodes)
		losesPrimary := slices.Contains(row.Nodes, rec.Primary)
		if losesPrimary && outcome.DataLoss == LosesNothing && hasAsyncSubscription(rec.Spec, primary.Report) {
			outcome.DataLoss = LosesSubscribed
		}
		rows[i].Outcome = outcome
	}
	return rows
}

// hasAsyncSubscription reports whether a primary has a subscription whose commits do not wait for the standbys.
func hasAsyncSubscription(c *spec.Cluster, r state.Report) bool {
	return r.Diagnostics != nil && slices.ContainsFunc(r.Diagnostics.RoleSettings, func(s pg.RoleSetting) bool {
		return s.Subscription && c.UnsafeReason(s.Name, s.Value) != ""
	})
}

// scenario is a cluster immediately before a loss.
type scenario struct {
	rec *state.Record
	// in is the input of a failover in which every working standby has promised.
	in state.FailoverInput
	// voters is the number of all voters, and voting lists those that work.
	voters int
	voting []string
	// disconnected are the standbys that receive no WAL.
	disconnected []string
	// lagging are the standbys for which state.Observed.Lags is true.
	lagging []string
	// ready has the needs that the nodes are not known to meet.
	ready readiness.Result
}

// healthyCluster returns a converged cluster with the given primary.
func healthyCluster(t spec.Topology, primary string) scenario {
	const lsn = pg.LSN(1) // any position other than zero, which means unknown
	rec := &state.Record{
		Spec: t.Cluster, ActiveSite: t.ActiveSite, Primary: primary,
		Sync: state.SyncState{Current: failover.AllSyncCandidates(t, primary)},
	}
	s := scenario{rec: rec, in: inputIfLost(rec, state.Observed{}), voting: t.Voters()}
	s.voters = len(s.voting)
	s.in.OldPrimary.LSN = lsn
	for i := range s.in.Nodes {
		n := &s.in.Nodes[i]
		n.Reachable = true
		n.Promised = true
		n.Timeline = 1
		n.LSN = lsn
	}
	return s
}

// observedCluster returns the cluster as the leader sees it. Each standby's position is derived from the primary's.
func observedCluster(rec *state.Record, obs state.Observed) scenario {
	s := scenario{rec: rec, in: inputIfLost(rec, obs), ready: readiness.Of(rec, obs)}
	for _, m := range obs.Raft {
		if m.Voter {
			s.voters++
		}
		if m.Voter && obs.Nodes[m.Name].Reachable {
			s.voting = append(s.voting, m.Name)
		}
	}
	// Nodes report at different times, so their own positions cannot be compared.
	primary := obs.Nodes[rec.Primary].Report.Server
	s.in.OldPrimary.LSN = primary.LSN
	for i, n := range s.in.Nodes {
		switch view := obs.Nodes[n.Node]; {
		case !obs.ReceivesWAL(rec, n.Node):
			s.disconnected = append(s.disconnected, n.Node)
		case obs.Lags(rec, n.Node):
			s.lagging = append(s.lagging, n.Node)
			s.in.Nodes[i].LSN = primary.LSN - pg.LSN(state.Lag(n.Node, view.Report.Server, primary))
		case state.Synchronous(rec.Sync.All()):
			// With synchronous replication, a standby that keeps up is assumed to have every commit.
			s.in.Nodes[i].LSN = primary.LSN
		default:
			s.in.Nodes[i].LSN = primary.LSN - pg.LSN(state.Lag(n.Node, view.Report.Server, primary))
		}
	}
	return s
}

// inputIfLost returns the input that ChoosePrimary will have if the primary's host is lost now.
func inputIfLost(rec *state.Record, obs state.Observed) state.FailoverInput {
	// The failover has no target and no accepted data loss. Expect assumes that a reachable agent stops the old
	// primary, which a lost host cannot confirm.
	in := failover.Expect(rec, obs, state.KindFailover, "", false)
	in.OldPrimary.Reachable = false
	in.OldPrimary.Dead = false
	in.OldPrimary.DataIntact = false
	return in
}

// without returns the outcome of the loss of the named nodes.
func (s scenario) without(lost []string) LossOutcome {
	isLost := func(name string) bool { return slices.Contains(lost, name) }
	s.ready = s.ready.Without(lost...)
	s.voting = slices.DeleteFunc(slices.Clone(s.voting), func(name string) bool {
		return isLost(name) || !s.ready.Can(name, readiness.Vote)
	})
	s.in.Nodes = slices.DeleteFunc(slices.Clone(s.in.Nodes), func(n state.Candidate) bool { return isLost(n.Node) })
	if !isLost(s.rec.Primary) {
		return LossOutcome{TakeoverNotNeeded, s.commitsOn(s.rec.Primary), LosesNothing}
	}
	decision := failover.Predict(s.in)
	loss := LosesRecent
	if decision.Quorum && decision.PossibleLoss == "" {
		loss = LosesNothing
	}
	switch {
	case !s.remains(spec.Node.HasData):
		return LossOutcome{TakeoverImpossible, CommitsStop, LosesAll}
	case !s.remains(spec.Node.Promotable):
		return LossOutcome{TakeoverImpossible, CommitsStop, loss}
	case decision.Chosen == "", !s.hasMajority(), !s.failsOver():
		return LossOutcome{TakeoverManual, CommitsStop, loss}
	}
	if s.mayChooseUnready(decision.Chosen) {
		return LossOutcome{TakeoverAutomatic, CommitsStop, loss}
	}
	s.disconnected = nil // they get a new upstream
	return LossOutcome{TakeoverAutomatic, s.commitsOn(decision.Chosen), loss}
}

// mayChooseUnready reports whether the next primary may be a node that cannot serve. Readiness only breaks ties, so any
// standby that receives WAL is chosen if it happens to have the most.
func (s scenario) mayChooseUnready(chosen string) bool {
	return slices.ContainsFunc(s.in.Nodes, func(c state.Candidate) bool {
		if s.ready.Can(c.Node, readiness.Serve) {
			return false
		}
		n, _ := s.rec.Spec.Node(c.Node)
		mayHaveMostWAL := c.Promised && s.rec.Topology().MayPromote(n) && !slices.Contains(s.disconnected, c.Node)
		return c.Node == chosen || mayHaveMostWAL
	})
}

func (s scenario) hasMajority() bool { return 2*len(s.voting) > s.voters }

func (s scenario) failsOver() bool {
	return s.rec.Spec.Failover.Automatic && s.rec.Pause == nil && s.rec.Admits(state.ToFailOver)
}

// remains reports whether a working standby matches.
func (s scenario) remains(matches func(spec.Node) bool) bool {
	return slices.ContainsFunc(s.in.Nodes, func(c state.Candidate) bool {
		n, _ := s.rec.Spec.Node(c.Node)
		return c.Promised && matches(n)
	})
}

// commitsOn returns whether a primary can commit with the remaining nodes.
func (s scenario) commitsOn(primary string) Commits {
	topology := s.rec.Topology()
	replication := s.rec.Spec.Replication
	switch {
	case !s.hasMajority():
		return s.commitsWithoutMajority()
	case replication.Mode != spec.ModeQuorum, replication.SyncStandbys == 0:
		return CommitsContinue
	}
	works := map[string]bool{}
	for _, n := range s.in.Nodes {
		works[n.Node] = n.Promised && !s.rec.ReplicationSuspended(n.Node) && s.ready.Can(n.Node, readiness.Confirm)
	}
	streams := func(name string) bool { return works[name] && !slices.Contains(s.disconnected, name) }
	// set is the sync set that the streaming nodes permit. If its usual members are too few, it has stand-ins, such as
	// standbys in the primary's zone.
	set, enough := failover.SyncSetAmong(topology, primary, streams)
	ifConnected, _ := failover.SyncSetAmong(topology, primary, func(name string) bool { return works[name] })
	switch {
	case !enough && replication.OnStandbyLoss != spec.OnStandbyLossDegrade:
		return CommitsStop
	case s.dependsOnLagging(set):
		// A standby that lags is not lost, so neither a stand-in nor on_standby_loss replaces it.
		return CommitsWait
	case !enough:
		return CommitsDegraded
	case !set.ConfinedToZone(topology, primary):
		return CommitsContinue
	case ifConnected.ConfinedToZone(topology, primary), failover.MayStayInZone(s.rec):
		return CommitsInOneZone
	}
	return CommitsStop // a standby in another zone is only disconnected, so no stand-in replaces it
}

// commitsWithoutMajority returns whether the current primary can commit without a majority of the voters. Its sync set
// cannot change then, and only the members of that set can renew its lease.
func (s scenario) commitsWithoutMajority() Commits {
	if s.rec.Spec.Replication.Mode != spec.ModeQuorum || !state.Synchronous(s.rec.Sync.All()) {
		return CommitsStop
	}
	remaining := state.SyncSet{K: s.rec.Sync.Current.K}
	for _, n := range s.in.Nodes {
		streams := n.Promised && !slices.Contains(s.disconnected, n.Node)
		if streams && slices.Contains(s.rec.Sync.Current.Members, n.Node) {
			remaining.Members = append(remaining.Members, n.Node)
		}
	}
	switch {
	case len(remaining.Members) < remaining.K, s.dependsOnLagging(remaining):
		return CommitsStop
	case remaining.ConfinedToZone(s.rec.Topology(), s.rec.Primary):
		return CommitsInOneZone
	}
	return CommitsContinue
}

// dependsOnLagging reports whether commits under a sync set need a lagging member. With too few members, they need all.
func (s scenario) dependsOnLagging(set state.SyncSet) bool {
	keepingUp := 0
	for _, name := range set.Members {
		if !slices.Contains(s.lagging, name) {
			keepingUp++
		}
	}
	return keepingUp < min(set.K, len(set.Members))
}
