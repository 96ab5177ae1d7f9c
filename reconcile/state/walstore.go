package state

import "github.com/ramhq/ram/pg"

// Receive holds the parameters of DutyReceive.
type Receive struct {
	// Upstream is the primary, and Timeline its timeline. Both are required. A server on another timeline is rejected.
	Upstream *Upstream   `json:"upstream"`
	Timeline pg.Timeline `json:"timeline"`
	// Generation is Record.MinGeneration. WAL of another generation predates a restore. A spool uses its term.
	Generation uint64 `json:"generation,omitempty"`
	// Limit is the maximum size of the stored WAL.
	Limit pg.Bytes `json:"limit"`
}

// Duty returns DutyReceive with these parameters.
func (r Receive) Duty() Duty { return Duty{Kind: DutyReceive, Receive: r} }

// HasWALStore reports whether the node is a witness that keeps WAL.
func (a Assignment) HasWALStore() bool { return a.Duty.Kind == DutyReceive || a.Duty.Kind == DutySeal }

// WALStoreReport is the state of a witness's WAL store. Report.AppliedSerial belongs to the same moment: the streams of
// all earlier assignments had ended by then.
type WALStoreReport struct {
	WAL   pg.StoredWAL  `json:"wal"`
	State WALStoreState `json:"state"`
	// Upstream is the primary in the states StoreCatchingUp and StoreStreaming, and otherwise zero.
	Upstream Upstream `json:"upstream,omitzero"`
	// Problem is the latest error and the next action; empty once the store streams.
	Problem string `json:"problem,omitempty"`
}

// WALStoreState is the activity of a WAL store. It confirms commits only in StoreStreaming.
type WALStoreState string

const (
	// StoreIdle means that it is not assigned to receive WAL.
	StoreIdle WALStoreState = "idle"
	// StoreConnecting means that it has had no stream for at most StreamLossLimit, and StoreDisconnected for longer.
	StoreConnecting   WALStoreState = "connecting"
	StoreDisconnected WALStoreState = "disconnected"
	// StoreCatchingUp means that it streams, but is not complete; see pg.StoredWAL.Complete.
	StoreCatchingUp WALStoreState = "catching_up"
	StoreStreaming  WALStoreState = "streaming"
	// StoreFailed means that it is full or damaged, or that its disk is slow.
	StoreFailed WALStoreState = "failed"
)

// StoredWAL returns the WAL of the cluster's current history that a node last reported in its WAL store, or the zero
// value.
func (r *Record) StoredWAL(v NodeView) pg.StoredWAL {
	if s := v.Report.WALStore; s != nil && s.WAL.SystemID == r.SystemID && s.WAL.Generation == r.MinGeneration {
		return s.WAL
	}
	return pg.StoredWAL{}
}

// WALStoreState returns the state of the node's WAL store. It is empty if the node is unreachable or has no open store.
func (v NodeView) WALStoreState() WALStoreState {
	if !v.Reachable || v.Report.WALStore == nil {
		return ""
	}
	return v.Report.WALStore.State
}

// ReceiveFrom returns the assignment with which a WAL witness receives from a primary. It has the node's current serial.
func (r *Record) ReceiveFrom(node string, primary Assignment, timeline pg.Timeline, limit pg.Bytes) Assignment {
	return Assignment{
		Serial: r.Assignments[node].Serial, Node: node, Term: primary.Term, SystemID: r.SystemID,
		Config: Config{TLS: primary.TLS, TLSCAFile: primary.TLSCAFile},
		Duty: Receive{
			Upstream: UpstreamOf(node, primary.Node, primary.Server.Host, primary.Server.Port),
			Timeline: timeline, Generation: r.MinGeneration, Limit: limit,
		}.Duty(),
	}
}

// Sealed returns the next assignment of a WAL witness, which requests its promise for a term.
func (a Assignment) Sealed(term uint64) Assignment {
	a.Serial++
	a.Term = term
	a.Duty = Duty{Kind: DutySeal}
	return a
}

// sealWitnesses keeps the WAL witnesses from confirming the commits of earlier terms.
func (r *Record) sealWitnesses() {
	for name, a := range r.Assignments {
		if a.HasWALStore() {
			r.Assignments = withEntry(r.Assignments, name, a.Sealed(r.Term))
		}
	}
}
