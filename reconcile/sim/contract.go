package sim

import (
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// contract is the durability on which the operator relies. It follows from the spec and from the operator's requests,
// so that no decision or sync set of ram can exempt itself from S2.
type contract struct {
	// standbys is the number of other nodes that must confirm each write. A spec lowers it when it is accepted, and
	// raises it when its run is reported as done. It is zero if the spec permits a loss.
	standbys int
	// consent is set from an operator's request that accepts data loss until the next failover is complete.
	consent bool
	// lossPending is set from the completion of such a failover until a primary accepts writes. If another failover begins
	// meanwhile, ram may need the consent again.
	lossPending bool
	// keptPrimary is the node to which that consent is limited, because it loses no write; empty if there is no limit.
	keptPrimary string
}

// requiredStandbys returns the number of other nodes that must confirm each write according to a spec.
func requiredStandbys(c *spec.Cluster) int {
	if r := c.Replication; r.Mode == spec.ModeQuorum && r.OnStandbyLoss != spec.OnStandbyLossDegrade {
		return r.SyncStandbys
	}
	return 0
}

// updateContract applies the effect of a committed command on the contract.
func (w *World) updateContract(before, after *state.Record) {
	if after.Spec == nil {
		return
	}
	required := requiredStandbys(after.Spec)
	applied := before.Run != nil && after.Run == nil
	if required < w.contract.standbys || applied && required > w.contract.standbys {
		w.logf("the operator relies on %d standbys", required)
		w.contract.standbys = required
		w.updateGuarantees(after)
	}
}

// acceptLoss records that the operator is about to send a request that accepts data loss.
func (w *World) acceptLoss() { w.contract.consent = true }

// lossAccepted reports whether the failover in progress has the operator's consent to lose writes. Consent that the
// operator has not given is a violation.
func (w *World) lossAccepted(rec *state.Record) bool {
	if rec.Failover.AcceptLoss && !w.contract.consent {
		w.violation("S2: the failover of term %d accepts data loss without an operator's consent", rec.Term)
	}
	return rec.Failover.AcceptLoss && w.contract.consent
}

// durable reports whether acknowledged writes must survive a failover. Besides the contract, ram is held to its own sync
// sets, which status shows: they can add a guarantee, but never remove one.
func (w *World) durable(rec *state.Record) bool {
	sets := rec.Sync.All()
	synchronous := len(sets) > 0 && !slices.ContainsFunc(sets, func(s state.SyncSet) bool { return s.K == 0 })
	return w.contract.standbys > 0 || synchronous
}

// checkConfirmed checks that enough other nodes have confirmed a guaranteed write that the primary acknowledges.
func (w *World) checkConfirmed(p *host, a ack) {
	if !a.guaranteed || p.name != w.Record.Primary {
		return
	}
	var confirmed []string
	for _, x := range p.server.senders {
		if x.flush >= a.at && !slices.Contains(confirmed, x.standby) {
			confirmed = append(confirmed, x.standby)
		}
	}
	if required := max(1, w.contract.standbys); len(confirmed) < required {
		w.violation("S2: %s acknowledges write %d, which needs %d standbys and is confirmed by %v", p.name, a.id, required, confirmed)
	}
}

// loseCopy records that one host loses data. The fault model tolerates no second loss before regainCopies.
func (w *World) loseCopy() { w.dataLost, w.lostAfter, w.lostInTerm = true, w.writes, w.Record.Term }

// regainCopies permits another loss of data if every node has caught up since the previous one. The cluster must have
// converged.
func (w *World) regainCopies() {
	if !w.dataLost {
		return
	}
	for _, n := range w.Record.Spec.Nodes {
		h := w.byName[n.Name]
		wal := h.disk.wal[:h.disk.flushed]
		if !n.HasData() {
			wal = h.store.disk.wal
		}
		intact := h.disk.damaged == 0 && h.disk.beyondDamage == 0
		caughtUp := len(wal) > 0 && wal[len(wal)-1].id > w.lostAfter && intact
		lacksWAL := n.StoresWAL() && !caughtUp
		lacksRaftLog := h.acked < len(w.records)-1 && h.votes()
		if lacksWAL || lacksRaftLog {
			return
		}
	}
	w.logf("every node has a complete copy again")
	w.dataLost, w.rolledBack = false, false
	w.lossesSurvived++
}
