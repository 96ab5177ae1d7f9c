package sim

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// ackLog holds the writes that were acknowledged to clients.
type ackLog struct {
	all []ack
	// chosenByLease is set if the choice of the primary was permitted to lose writes. It then needed no quorum of
	// promises, and S3 applies instead of S2.
	chosenByLease bool
	// lastSet is the value of synchronous_standby_names with which the primary acknowledged its latest write. It is zero
	// if there was no write since the primary was chosen, or since another sync set took effect.
	lastSet pg.SyncNames
	// forgotten has the IDs of waiting commits whose confirmation a rollback has voided; see forgetRecentConfirmations.
	forgotten []uint64
}

type ack struct {
	id uint64
	at int
	// guaranteed is set if the write must survive any failover, because the cluster was durable when it was
	// acknowledged, or became durable later.
	guaranteed bool
}

// has reports whether the host has a write in its WAL.
func (h *host) has(a ack) bool {
	return a.at <= len(h.disk.wal) && h.disk.wal[a.at-1].id == a.id
}

// acknowledge confirms to a client that its write, the WAL record at position at, is committed.
func (w *World) acknowledge(h *host, at int) {
	rec := w.Record
	if h.disk.generation < rec.MinGeneration {
		return // a restore has abandoned the history of this server
	}
	a := ack{id: h.disk.wal[at-1].id, at: at, guaranteed: w.durable(rec)}
	unfenced := h.server.outlivesLease && !h.server.syncDefined
	if unfenced || slices.Contains(w.acks.forgotten, a.id) {
		a.guaranteed = false
	}
	if h.name == rec.Primary {
		w.acks.lastSet = h.server.syncNames()
	}
	w.checkConfirmed(h, a)
	w.checkUpgradedAck(h, a)
	w.checkZones(h, a)
	primary := w.byName[rec.Primary]
	if primary != nil && primary != h {
		// A node that has lost data since it was chosen must not be promoted, which checkPromotion checks.
		lostSinceChosen := w.dataLost && w.lostInTerm == rec.Term && primary.disk.timeline() <= h.disk.timeline()
		unusable := primary.disk.state != pg.DirCluster || lostSinceChosen
		// A host that resumes after a suspension still reads the confirmations that its standbys had sent before.
		replicated := h.server.syncDefined && primary.has(a)
		leaseFences := w.acks.chosenByLease && !w.guardFaults
		mustHaveWrite := !w.acks.chosenByLease && a.guaranteed && !unusable
		switch {
		case leaseFences && primary.server.writable() && !replicated:
			w.violation("S3: %s acknowledges a write while %s is the primary and accepts writes", h.name, primary.name)
		case mustHaveWrite && !primary.has(a):
			w.violation("S2: %s acknowledges write %d at %s, which the primary %s does not have", h.name, a.id, lsn(at), primary.name)
		case w.acks.chosenByLease:
			a.guaranteed = false
		}
	}
	w.acks.all = append(w.acks.all, a)
	w.core.noteAck(h, at)
}

// checkCommand checks the effect of a command on the cluster state.
func (w *World) checkCommand(before, after *state.Record, cmd state.Command) {
	w.updateContract(before, after)
	w.longestLease = max(w.longestLease, after.Timeouts().Lease)
	w.checkOperations(before, after, cmd)
	w.checkJobs(after, cmd)
	w.checkSwitch(before, after)
	w.checkFormat(before, after, cmd)
	if cmd.BeginStep != nil {
		w.checkStep(before, after, *cmd.BeginStep)
	}
	if cmd.BeginStep != nil && cmd.BeginStep.Change.ActivateSync != nil {
		w.logf("only sync set %+v is active", after.Sync.Current)
		w.acks.lastSet = pg.SyncNames{}
		w.updateGuarantees(after)
	}
	if cmd.AddMember != nil {
		h := w.byName[cmd.AddMember.Member.Name]
		h.mayJoin = h.mayJoin && !h.isMember(after)
	}
	if cmd.BeginFailover != nil {
		w.logf("a failover begins with term %d and the sync sets %+v", after.Term, after.Sync.All())
		w.checkReplacementIsNeeded(before, cmd.BeginFailover.Failover)
	}
	if e := cmd.CompleteFailover; e != nil {
		w.failovers++
		w.checkNewPrimary(before, *e)
	}
}

// updateGuarantees is called when a sync set or a spec takes effect. If the cluster is durable, every write on the
// primary is now on enough standbys too, and so is guaranteed regardless of how it was acknowledged.
func (w *World) updateGuarantees(after *state.Record) {
	p, durable := w.byName[after.Primary], w.durable(after)
	if p == nil {
		return
	}
	for i, a := range w.acks.all {
		if durable {
			w.acks.all[i].guaranteed = a.guaranteed || p.has(a)
		} else {
			w.acks.all[i].guaranteed = a.guaranteed && p.has(a)
		}
	}
}

// checkNewPrimary checks that the primary of a new term has every guaranteed write. Writes lost in async mode or with
// an operator's consent are removed from w.acks.
func (w *World) checkNewPrimary(before *state.Record, e state.CompleteFailover) {
	p := w.byName[e.Node]
	strict := !w.lossAccepted(before) && w.durable(before) // whether S2 applies to this failover
	if old := w.byName[before.Failover.OldPrimary]; strict && old != nil && old != p {
		w.checkFenced(old, p)
		w.checkReplayed(p)
		w.checkFirstSyncSet(p)
	}
	for _, h := range w.hosts {
		mayStayWritable := !strict && w.guardFaults
		if mayStayWritable && h != p && h.server.writable() {
			h.server.outlivesLease = true
		}
	}
	kept := w.contract.keptPrimary
	w.contract.lossPending = w.contract.lossPending || before.Failover.AcceptLoss && kept == ""
	w.acks.chosenByLease = !strict
	w.acks.lastSet = pg.SyncNames{}
	if kept != "" && kept != e.Node {
		w.violation("S2: %s becomes the primary, although the operator has kept %s", e.Node, kept)
	}
	w.contract.consent, w.contract.keptPrimary = false, ""
	reported, _ := e.Decision.Input.Candidate(e.Node)
	rolledBack := w.rolledBack && w.lostInTerm == before.Term && lsn(len(p.disk.wal)) < reported.LSN
	lostData := p.disk.state != pg.DirCluster || p.disk.beyondDamage != 0 || rolledBack
	// An operator who keeps the primary waives ram's proof, but no write.
	keepsWrites := strict || kept != "" && w.durable(before)
	if keepsWrites && lostData {
		return // p has lost data since its report; the next primary is checked instead
	}
	w.acks.all = slices.DeleteFunc(w.acks.all, func(a ack) bool {
		if p.has(a) {
			return !keepsWrites && !p.hasIntact(a)
		}
		if a.guaranteed && keepsWrites {
			w.violation("S2: %s is chosen, but lacks write %d at %s, which was acknowledged", p.name, a.id, lsn(a.at))
		}
		return true
	})
}

// checkPromotion checks that a primary begins its timeline with every guaranteed write that any node still has. Unlike
// checkNewPrimary, it runs after the WAL for which the node was chosen has been replayed.
func (w *World) checkPromotion(p *host) {
	if p.name != w.Record.Primary {
		return // replaced by a later failover, or promoted manually
	}
	for _, a := range w.acks.all {
		if !a.guaranteed || p.has(a) {
			continue
		}
		if i := slices.IndexFunc(w.hosts, func(h *host) bool { return h.hasIntact(a) || h.store.has(a) }); i >= 0 {
			w.violation("S2: %s is promoted without write %d at %s, which was acknowledged and which %s has",
				p.name, a.id, lsn(a.at), w.hosts[i].name)
			return
		}
	}
}

// check verifies the invariants that must hold after every event.
func (w *World) check() {
	rec := w.Record
	w.checkLeases(rec)
	writesUnderLease := func(h *host) bool {
		return h.server.writable() && h.guard != nil && h.guard.mayServeAt(h.clock())
	}
	for i, h := range w.hosts {
		if !writesUnderLease(h) {
			continue
		}
		term := h.guard.lease.term
		for _, other := range w.hosts[i+1:] {
			if writesUnderLease(other) && other.guard.lease.term == term {
				w.violation("S1: %s and %s both hold a lease of term %d", h.name, other.name, term)
			}
		}
		if term > rec.Term || (term == rec.Term && rec.Primary != h.name) {
			w.violation("S1: %s holds a lease of term %d, of which %q is the primary", h.name, term, rec.Primary)
		}
	}
}

// checkLeases checks that no lease of an earlier term remains if the primary was chosen by lease expiry. A server whose
// commits still wait for standbys, which can happen after a mode change, is exempt. Its standbys have promised to
// accept no more WAL from it, so it cannot acknowledge anything.
func (w *World) checkLeases(rec *state.Record) {
	if !w.acks.chosenByLease || w.guardFaults || rec.Primary == "" {
		return
	}
	for _, h := range w.hosts {
		g := h.guard
		if g == nil || h.name == rec.Primary {
			continue
		}
		commitsAlone := h.server.writable() && !h.server.syncDefined
		if commitsAlone && g.mayServeAt(h.clock()) && g.lease.term < rec.Term {
			w.violation("S1: %s holds a lease of term %d, and %s was granted term %d", h.name, g.lease.term, rec.Primary, rec.Term)
		}
	}
}

// checkLeaseEnd checks that a lease ends no later than the voters assume: its duration after their latest grant. The
// margin covers the rate of the host's clock, and the tick in which the request was sent.
func (w *World) checkLeaseEnd(h *host, until time.Duration) {
	if late := until - h.grantedAt - w.longestLease; late > w.longestLease/50+2*tick {
		w.violation("S5: the lease of %s ends %s later than its latest grant permits", h.name, late)
	}
}

// checkConnection checks that a streaming standby has no WAL that its upstream lacks.
func (w *World) checkConnection(h, up *host) {
	n := len(h.disk.wal)
	if n > 0 && (n > len(up.disk.wal) || h.disk.wal[n-1] != up.disk.wal[n-1]) {
		w.violation("%s streams from %s, but their WAL differs before %s, both on timeline %d", h.name, up.name, lsn(n), h.disk.timeline())
	}
}

// checkConfirmation checks that a diverged standby does not confirm commits that it lacks.
func (w *World) checkConfirmation(h *host, x *sender) {
	if s := h.server; slices.Contains(x.syncNames.Members, x.application) && len(s.waiting) > 0 && s.waiting[0] <= x.flush {
		w.violation("S2: %s confirms commits up to %s of %s, but its WAL has diverged", x.standby, lsn(x.flush), h.name)
	}
}

// checkAcks checks at the end that no guaranteed write is lost.
func (w *World) checkAcks() {
	p := w.byName[w.Record.Primary]
	for _, a := range w.acks.all {
		if a.guaranteed && !p.has(a) {
			w.violation("S2: %s lacks write %d at %s, which was acknowledged", p.name, a.id, lsn(a.at))
		}
	}
}
