package sim

import (
	"reflect"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// episodeTicks is the length of one episode of Search.
const episodeTicks = 200

// Search advances the simulation by n ticks of 10 ms, and stops with an error at the first rule violation. Unlike Run,
// it does not spread the faults evenly, because a cluster that is always broken rarely completes a failover.
//
// Each episode has a few kinds of faults, so that they occur together; see Groce et al., "Swarm Testing", ISSTA 2012.
// It begins with differences between the nodes, such as lag, and has at least one outage of the primary. Outages also
// follow closely on a change of the primary or of the sync set, whose intermediate states last only a few ticks.
func (w *World) Search(n int) error {
	enabled := w.enabledFaults
	defer func() { w.enabledFaults = enabled }()
	differences := selectFaults(enabled, ReceivesSlowly, ReplayLags, SnapshotTaken)
	outages := selectFaults(enabled, HostDies, ServerDies, PostmasterDies, Isolated, Operator, RolledBack)
	outages = append(outages, faultKind{"is replaced without notice", 1, (*World).replaceWithoutNotice})
	for range n / episodeTicks {
		w.enabledFaults = nil
		for range 1 + w.random.IntN(4) {
			w.enabledFaults = append(w.enabledFaults, w.randomFault(enabled))
		}
		w.beginEpisode(differences)
		if err := w.runEpisode(outages); err != nil {
			return err
		}
		if w.chance(70) {
			w.RepairFaults()
		}
	}
	return nil
}

// beginEpisode makes the nodes differ, and sometimes makes the network unreliable or changes the sync set.
func (w *World) beginEpisode(differences []faultKind) {
	for _, h := range w.hosts {
		for _, f := range differences {
			if w.chance(30) {
				f.inject(w, h)
			}
		}
	}
	if w.chance(30) {
		w.loseMessages(nil)
	}
	if h := w.anyLeader(); h != nil && h.appliedRecord().Spec.Replication.Mode == spec.ModeQuorum && w.chance(40) {
		next := copySpec(h.appliedRecord().Spec)
		next.Replication.SyncStandbys = 1 + next.Replication.SyncStandbys%2
		w.acceptFrom(h, &next, "changes sync_standbys")
	}
}

// runEpisode injects the enabled faults at random times, and aims outages at the primary, or during a failover at
// the old primary.
func (w *World) runEpisode(outages []faultKind) error {
	aimAt, seen := w.now+w.delay(1, 100), w.Record
	for range episodeTicks {
		w.step()
		if changesRoles(seen, w.Record) && w.chance(40) {
			aimAt = w.now + w.delay(0, 15)
		}
		seen = w.Record
		switch p := w.byName[w.Record.Primary]; {
		case w.now == aimAt && p != nil:
			w.injectOutage(outages, p)
		case w.now == aimAt && w.Record.Failover != nil:
			w.killRamd(w.byName[w.Record.Failover.OldPrimary])
		case w.chance(2):
			w.injectFault()
		}
		if w.check(); w.Err() != nil {
			break
		}
	}
	return w.Err()
}

// injectOutage injects one of the outages on the host of the primary. Often the same cause affects other hosts,
// so that the failover has to proceed without their promises.
func (w *World) injectOutage(outages []faultKind, primary *host) {
	w.randomFault(outages).inject(w, primary)
	restartRamd := func(h *host) { w.killRamd(h); w.startRamd(h) }
	effects := []func(*host){w.killRamd, restartRamd, w.hangServer, w.isolate, w.loseData}
	for _, h := range w.hosts {
		if h != primary && w.chance(25) {
			effects[w.random.IntN(len(effects))](h)
		}
	}
}

// replaceWithoutNotice requests a failover from a primary that works, but receives no message from the leader.
func (w *World) replaceWithoutNotice(primary *host) {
	if h := w.anyLeader(); h != nil && h != primary {
		w.logf("FAULT the network from %s to %s is blocked", h.name, primary.name)
		w.blocked[[2]string{h.name, primary.name}] = true
		w.requestFailover(h, state.KindFailover, "", false)
	}
}

// changesRoles reports whether the primary or a sync set differs between two cluster states.
func changesRoles(before, after *state.Record) bool {
	return before != after && (before.Primary != after.Primary || !reflect.DeepEqual(before.Sync, after.Sync))
}

// selectFaults returns the named faults among kinds.
func selectFaults(kinds []faultKind, names ...Fault) []faultKind {
	return slices.DeleteFunc(slices.Clone(kinds), func(k faultKind) bool { return !slices.Contains(names, k.fault) })
}
