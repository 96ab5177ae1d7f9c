package sim

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// linkFaults returns the faults that affect only some ports, peers or packets of a host.
func linkFaults() []faultKind {
	const postgres, api = state.ServiceReplication, state.ServiceAPI
	return []faultKind{
		{PortBlocked, 3, func(w *World, h *host) { w.blockPort(postgres, h, w.hosts...) }},
		{"PostgreSQL's port is blocked for one peer", 1, func(w *World, h *host) { w.blockPort(postgres, h, w.randomHost()) }},
		{"the PostgreSQL ports of its peers are blocked", 1, func(w *World, h *host) {
			for _, o := range w.hosts {
				w.blockPort(postgres, o, h)
			}
		}},
		{PacketsLost, 3, func(w *World, h *host) { w.losePackets(h, w.hosts...) }},
		{"packets of one link are lost", 1, func(w *World, h *host) { w.losePackets(h, w.randomHost()) }},
		{APIBlocked, 2, func(w *World, h *host) { w.blockPort(api, h, w.hosts...) }},
		{"one link is cut", 2, func(w *World, h *host) { w.cutLink(h, w.randomHost()) }},
	}
}

// AllowLinkFaults makes Run also block single ports, and make the links of single hosts lossy. It calls MeasurePaths.
func (w *World) AllowLinkFaults() {
	w.MeasurePaths()
	w.enabledFaults = append(w.enabledFaults, linkFaults()...)
}

// lastingFaults returns the faults that affect only one host and its links, and that ram cannot repair.
func lastingFaults() []faultKind {
	all := slices.Concat(faults(), partialFaults(), replayFaults(), storageFaults())
	lasting := selectFaults(all, HostDies, "host stops", RamdDies, RamdShutsDown, "ramd stops", "server hangs", Isolated,
		BlockedOneWay, ReceivesSlowly, "disk is full", ProbesFail, ReplayHangs, IOErrors)
	for i := range lasting {
		lasting[i].weight = 1
	}
	lasting = append(lasting, faultKind{"PostgreSQL cannot fork", 2, (*World).limitProcesses})
	return append(lasting, linkFaults()...)
}

func (w *World) randomHost() *host { return w.hosts[w.random.IntN(len(w.hosts))] }

func (w *World) blockPort(service state.Service, server *host, clients ...*host) {
	for _, client := range clients {
		if client != server {
			w.logf("FAULT %s cannot connect to the %s port of %s", client.name, service, server.name)
			w.firewalled[connection{client.name, server.name, service}] = true
		}
	}
}

func (w *World) losePackets(h *host, peers ...*host) {
	percent := 20 + 10*w.random.IntN(3)
	for _, peer := range peers {
		if peer != h {
			w.logf("FAULT %d %% of the packets between %s and %s are lost", percent, h.name, peer.name)
			w.lossy[[2]string{h.name, peer.name}] = percent
			w.lossy[[2]string{peer.name, h.name}] = percent
		}
	}
}

func (w *World) cutLink(a, b *host) {
	w.logf("FAULT the network between %s and %s is blocked", a.name, b.name)
	w.blocked[[2]string{a.name, b.name}] = true
	w.blocked[[2]string{b.name, a.name}] = true
}

// Outlast is the liveness mode. It chooses a core of nodes with which commits must resume, and repairs only these and the
// links between them. All other faults become permanent, and the other hosts get more. It then calls RequireCommits.
// If no node may be promoted, an operator intervenes first. MeasurePaths must have been called.
//
// See https://tigerbeetle.com/blog/2023-07-06-simulation-testing-for-liveness.
func (w *World) Outlast() error {
	names := w.chooseCore()
	w.logf("the core is %v; all other faults last", names)
	isInside := func(link [2]string) bool { return slices.Contains(names, link[0]) && slices.Contains(names, link[1]) }
	w.lossPercent = 0
	maps.DeleteFunc(w.blocked, func(link [2]string, _ bool) bool { return isInside(link) })
	maps.DeleteFunc(w.firewalled, func(c connection, _ bool) bool { return isInside([2]string{c.client, c.server}) })
	maps.DeleteFunc(w.lossy, func(link [2]string, _ int) bool { return isInside(link) })
	for _, h := range w.hosts {
		if slices.Contains(names, h.name) {
			w.repairHost(h)
			continue
		}
		for range 1 + w.random.IntN(2) {
			w.randomFault(lastingFaults()).inject(w, h)
		}
	}
	w.resumeCluster()
	if w.needsOperator() {
		if err := w.Recover(int(2 * settleTime / tick)); err != nil {
			return err
		}
	}
	return w.RequireCommits(names...)
}

// needsOperator reports whether the primary has lost its data, and only an operator may choose its successor.
func (w *World) needsOperator() bool {
	primary := w.byName[liveness.MonitoredNode(w.Record)]
	if primary.disk.state == pg.DirCluster {
		return false
	}
	commitsAlone := func(set state.SyncSet) bool { return set.K == 0 }
	if requiredStandbys(w.Record.Spec) > 0 && slices.ContainsFunc(w.Record.Sync.All(), commitsAlone) {
		return true // S2: the quorum was not in effect, so only the primary had every acknowledged write
	}
	// Without the data of a standby, only a previous primary remains, which may lack acknowledged writes.
	return !slices.ContainsFunc(w.hosts, func(h *host) bool {
		return h.node.Promotable() && h.disk.state == pg.DirCluster && h.disk.files.Standby
	})
}

// chooseCore returns a random set of nodes that suffices, and from which no node can be left out. If there is none, it
// returns all nodes.
func (w *World) chooseCore() []string {
	var names []string
	for _, i := range w.random.Perm(len(w.hosts)) {
		names = append(names, w.hosts[i].name)
	}
	candidates := slices.Clone(names)
	if w.chance(70) { // the faults of the primary matter most
		candidates = slices.Insert(candidates, 0, liveness.MonitoredNode(w.Record))
	}
	for _, name := range candidates {
		rest := slices.DeleteFunc(slices.Clone(names), func(n string) bool { return n == name })
		if w.suffices(rest) {
			names = rest
		}
	}
	slices.Sort(names)
	return names
}

// suffices reports whether commits must resume if only the named nodes work: they have a majority of the voters, a node
// that can be promoted and enough standbys, and no safety rule makes them wait for another node.
func (w *World) suffices(names []string) bool {
	desired := w.Record.Spec
	var promotable, confirming int
	for _, n := range desired.Nodes {
		if !slices.Contains(names, n.Name) {
			continue
		}
		if n.Promotable() {
			promotable++
		}
		if n.Promotable() || n.IsWALWitness() {
			confirming++
		}
	}
	hasMajority := w.majority(func(v *host) bool {
		_, stays := desired.Node(v.name) // a node that is being removed will lose its vote
		return stays && slices.Contains(names, v.name)
	})
	if !hasMajority || promotable == 0 || confirming <= requiredStandbys(desired) {
		return false
	}
	return !w.safetyNeedsOthers(names)
}

// safetyNeedsOthers reports whether a safety rule forbids progress without some other node. These cases and those
// of RequireCommits are the only exceptions; see "The progress rule" in ARCHITECTURE.md.
func (w *World) safetyNeedsOthers(names []string) bool {
	rec := w.Record
	primary := w.byName[liveness.MonitoredNode(rec)]
	// hasItsWAL excludes a node that may have confirmed more WAL than it has now.
	hasItsWAL := func(name string) bool {
		h, assigned := w.byName[name], rec.Assignments[name]
		if !slices.Contains(names, name) || assigned.Data.CatchingUp() {
			return false
		}
		intact := h.disk.state == pg.DirCluster && !h.disk.rewinding && h.disk.damaged == 0 && h.disk.beyondDamage == 0
		return !h.node.HasData() || intact && h.disk.generation == assigned.Data.Generation
	}
	// S4: unless its ramd has seen it work, the primary may come from a snapshot, and proves nothing.
	if hasItsWAL(primary.name) && primary.ramd != nil && primary.ramd.hasObserved && primary.ramd.observed.ColdStartID == "" {
		return false
	}
	lacksPosition := func(name string) bool {
		h := w.byName[name]
		return h.votes() && (h.ramd == nil || h.ramd.heartbeatLSN[primary.name] == 0)
	}
	for i, set := range rec.Sync.All() {
		members := slices.Clone(set.Members)
		if i >= len(rec.Sync.Previous) { // the sets of earlier terms gain no members
			members = w.withJoiningMembers(set)
		}
		outside := slices.DeleteFunc(members, hasItsWAL)
		switch {
		case set.K == 0 && rec.Spec.Replication.Mode == spec.ModeQuorum:
			// S2: the quorum was not in effect, so only the primary has every acknowledged write.
			return true
		case set.K == 0 && slices.ContainsFunc(names, lacksPosition):
			// S3: a leader that has no position of the primary cannot show that max_lag bounds the loss.
			return true
		case set.K > 0 && len(outside) >= set.K:
			// S1, S2: other nodes may have confirmed a write by themselves, and may continue to do so.
			return true
		case rec.Spec.Replication.Mode == spec.ModeQuorum && len(outside) >= rec.Spec.Replication.SyncStandbys:
			// The same will be true once the set has the spec's lower number.
			return true
		}
	}
	// Without the data of some promotable node, there is nothing to promote.
	return !slices.ContainsFunc(rec.Spec.Nodes, func(n spec.Node) bool {
		isStandby := w.byName[n.Name].disk.files.Standby || n.Name == primary.name
		return n.Promotable() && hasItsWAL(n.Name) && isStandby
	})
}

// withJoiningMembers returns the members of a sync set, and the streaming standbys that the leader may add to it before
// it learns of a new fault.
func (w *World) withJoiningMembers(set state.SyncSet) []string {
	names := slices.Clone(set.Members)
	for _, h := range w.hosts {
		mayJoin := h.isSentWAL() && w.Record.Topology().MayConfirm(h.node, w.Record.Primary)
		if mayJoin && !slices.Contains(names, h.name) {
			names = append(names, h.name)
		}
	}
	return names
}

const (
	// settleTime is the time within which commits must resume, and holdTime is how long they must then continue.
	settleTime = 60 * time.Second
	holdTime   = 20 * time.Second
	// promptCommit is the longest duration of a commit that counts. A retransmission takes longer.
	promptCommit = retransmissionTimeout
	// normalRate is the number of commits per second without faults; see runClient.
	normalRate = 40
)

// core is the nodes beside which the clients run, and the number of commits that these clients have seen.
type core struct {
	names   []string
	commits int
}

// reaches reports whether clients can connect to the server of a host. If c is nil, every server has clients.
func (c *core) reaches(h *host) bool {
	return c == nil || slices.ContainsFunc(c.names, func(name string) bool { return h.w.byName[name].connectsTo(h) })
}

// noteAck counts a commit if it was prompt, and if a client beside the core has a good link to its server. c may be nil.
func (c *core) noteAck(h *host, at int) {
	if c == nil || h.cannotFork || h.w.now-h.disk.wal[at-1].at > promptCommit {
		return
	}
	hasGoodLink := func(name string) bool {
		return h.w.byName[name].connectsTo(h) && h.w.lossy[[2]string{name, h.name}] == 0
	}
	if slices.ContainsFunc(c.names, hasGoodLink) {
		c.commits++
	}
}

// RequireCommits runs without repairing any fault. Within settleTime, clients beside the named nodes must get 80% of
// their normal commits, from a primary that then stays for holdTime. It returns an error otherwise, unless
// mustKeepPrimary, faultIsAmbiguous or waitsForSlowStandby, and if a rule is violated.
func (w *World) RequireCommits(names ...string) error {
	w.core = &core{names: names}
	defer func() { w.core = nil }()
	const period = 10 * time.Second
	const enough = int(period/time.Second) * normalRate * 8 / 10
	deadline := w.now + settleTime
	for steadySince := w.now; w.now-steadySince < holdTime; {
		term := w.Record.Term
		w.core.commits = 0
		if err := w.Run(int(period/tick), 0); err != nil {
			return err
		}
		if w.core.commits >= enough && w.Record.Term == term {
			continue
		}
		steadySince = w.now
		if w.now <= deadline {
			continue
		}
		isDocumentedLimit := w.mustKeepPrimary() || w.faultIsAmbiguous() || w.waitsForSlowStandby()
		if w.Record.Term == term && isDocumentedLimit {
			return nil
		}
		return fmt.Errorf("no steady commits with the core %v: %d in the last %s, and the term went from %d to %d: %s\n%s",
			names, w.core.commits, period, term, w.Record.Term, w.PendingWork(), w.Transcript(120))
	}
	return nil
}

// mustKeepPrimary reports whether a safety rule forbids the replacement of a primary outside the core that still runs.
func (w *World) mustKeepPrimary() bool {
	rec := w.Record
	primary := w.byName[rec.Primary]
	if primary == nil || slices.Contains(w.core.names, primary.name) || !primary.server.writable() {
		return false
	}
	var mayHaveLostWAL, streams bool
	for _, name := range w.core.names {
		h := w.byName[name]
		isMember := slices.ContainsFunc(rec.Sync.All(), func(s state.SyncSet) bool { return slices.Contains(s.Members, name) })
		if isMember && h.report().ColdStart() && h.disk.flushed < primary.disk.flushed {
			mayHaveLostWAL = true
		}
		if h.node.Promotable() && h.connectsTo(primary) {
			streams = true
		}
	}
	if rec.Spec.Replication.Mode == spec.ModeQuorum {
		// S4: a standby may have returned from a snapshot, so the WAL that only the primary has may be acknowledged.
		return mayHaveLostWAL && primary.responsive()
	}
	// S3: a failover would lose the writes that it still acknowledges, and no switchover can transfer them.
	switchoverFailed := liveness.RestartedInTerm(rec, rec.Term)
	return w.core.reaches(primary) && (switchoverFailed || !streams)
}

// faultIsAmbiguous reports whether the primary has a fault that the leader cannot tell from one of a single standby,
// because its commits are still confirmed. The reference lists both cases under "Cases that are not handled".
func (w *World) faultIsAmbiguous() bool {
	primary := w.byName[w.Record.Primary]
	if primary == nil || !primary.server.writable() {
		return false
	}
	logsIn := func(h *host) bool { return h != primary && h.node.HasData() && h.connectsTo(primary) }
	storesWAL := func(h *host) bool { return h.node.IsWALWitness() && h.connectsTo(primary) }
	rejectsUnseen := primary.cannotFork && !slices.ContainsFunc(w.hosts, logsIn) && slices.ContainsFunc(w.hosts, storesWAL)

	isLossy := func(name string) bool { return w.lossy[[2]string{name, primary.name}] > 0 }
	cannotChangeSyncSet := primary.probeFault != probesWork && w.Record.Sync.Next != nil
	keepsPoorStandby := cannotChangeSyncSet && slices.ContainsFunc(w.Record.Sync.Current.Members, isLossy)
	return rejectsUnseen || keepsPoorStandby
}

// waitsForSlowStandby reports whether the core has fewer standbys than sync_standbys, and commits depend on another one
// with a lossy link. OnStandbyLossDegrade continues only without standbys that are lost.
func (w *World) waitsForSlowStandby() bool {
	rec := w.Record
	set := rec.Sync.Current
	isLossy := func(name string) bool { return w.lossy[[2]string{name, rec.Primary}] > 0 }
	mayDegrade := rec.Spec.Replication.OnStandbyLoss == spec.OnStandbyLossDegrade
	return mayDegrade && len(w.core.names) <= set.K && slices.ContainsFunc(set.Members, isLossy)
}
