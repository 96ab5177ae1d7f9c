package failover

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// walWitnesses returns the sorted names of the WAL witnesses, including those that commits may have waited for under an
// earlier spec.
func walWitnesses(rec *state.Record) []string {
	names := rec.Spec.WALWitnesses()
	for name, a := range rec.Assignments {
		if a.HasWALStore() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// witnessCandidates returns the WAL witnesses as candidates that are never chosen. A witness has no PostgreSQL, but
// stores WAL and confirms commits. The choice therefore needs its promise to accept no more WAL from the old primary,
// and the end of its WAL.
func witnessCandidates(rec *state.Record, obs state.Observed) (list []state.Candidate) {
	for _, name := range walWitnesses(rec) {
		view := obs.Nodes[name]
		assigned := rec.Assignments[name]
		wal := rec.StoredWAL(view)
		c := state.Candidate{
			Node: name, Store: &wal, Timeline: wal.Timeline(), LSN: wal.End, ColdStart: view.Report.ColdStart(),
			NotPromisedReason: witnessBlocker(view, assigned),
		}
		// A witness in a passive site is awaited like an active one if commits may have waited for it.
		c.Passive = rec.Passive(name) && !mayHaveConfirmed(rec, name)
		// A store that is not Complete may lack WAL that it has confirmed.
		open := view.WALStoreState() != ""
		c.CatchingUp = open && !wal.Complete()
		// As for a standby, the failover also waits for a witness that has had no time to report to a new leader.
		responds := view.Reachable || AwaitingFirstReport(rec, obs, name)
		c.Reachable = assigned.HasWALStore() && responds

		// A witness promises by applying DutySeal in the current term.
		isSealed := assigned.Duty.Kind == state.DutySeal && assigned.Term == rec.Term
		applied := view.Freshness(assigned) == state.Current && view.Report.HasFinished(assigned)
		if !isSealed || !applied {
			c.NotPromisedReason = cmp.Or(c.NotPromisedReason, "it has not disconnected from the old primary yet")
		}
		c.Promised = c.NotPromisedReason == ""
		list = append(list, c)
	}
	return list
}

// witnessBlocker returns why a WAL witness could not promise now, or an empty string.
func witnessBlocker(view state.NodeView, assigned state.Assignment) string {
	switch {
	case !assigned.HasWALStore():
		return "it has no WAL yet"
	case !view.Reachable:
		return "its ramd does not respond"
	case view.Report.WALStore == nil:
		return "it has not read its WAL yet"
	}
	return ""
}

// witnessPosition is like standbyPosition, for a WAL witness.
func witnessPosition(rec *state.Record, obs state.Observed, node string) (state.Position, positionProgress) {
	view := obs.Nodes[node]
	wal := rec.StoredWAL(view)
	position := state.Position{Timeline: wal.Timeline(), LSN: wal.End}
	switch s := view.WALStoreState(); {
	case AwaitingFirstReport(rec, obs, node):
		return state.Position{}, positionExpected
	case !view.Reachable, view.Report.Problem != nil:
		return state.Position{}, positionUnavailable
	case s == "", s == state.StoreStreaming:
		// The witness's store is not open yet, or may still receive WAL.
		return position, positionExpected
	}
	return position, positionFinal
}

// witnessAssignments returns the assignments with which the WAL witnesses follow a new primary. No witness has to be
// rewound, because each discards diverged WAL before it confirms a commit. timeline is zero for a primary that
// continues its own.
func witnessAssignments(rec *state.Record, primary state.Assignment, timeline pg.Timeline) (list []state.Assignment) {
	if timeline == 0 {
		return nil // the planner reconnects the witnesses
	}
	for _, name := range rec.Spec.WALWitnesses() {
		if !rec.Assignments[name].HasWALStore() {
			// The witness has not been assigned to store WAL yet.
			continue
		}
		n, _ := rec.Spec.Node(name)
		a := rec.ReceiveFrom(name, primary, timeline, n.MaxStoredWAL())
		a.Serial++
		list = append(list, a)
	}
	return list
}
