package liveness

import (
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// Monitor holds one leader's evidence about the primary, other than reports and heartbeats. All times are readings of
// the leader's monotonic clock (S5). The zero Monitor has no evidence. It is not safe for concurrent use.
type Monitor struct {
	// probedNode is the node whose server was probed last. probesFailedAt is the time by which the probes of all other
	// nodes had failed, or zero if one of them succeeded.
	probedNode     string
	probesFailedAt time.Time

	// The following fields describe the failover of term, which is zero while there is none.
	term                   uint64
	kind                   state.FailoverKind
	since                  time.Time // when this leader first saw it
	promisesRequestedSince time.Time // when this leader first saw promises being requested; zero before
	revokedVoters          map[string]bool
	leasesRevokedAt        time.Time // when a majority of the voters had confirmed; zero before
}

// MonitoredNode returns the primary, or during a failover the old primary. It is empty if there is neither.
func MonitoredNode(rec *state.Record) string {
	if rec.Failover != nil {
		return rec.Failover.OldPrimary
	}
	return rec.Primary
}

// Health returns the health of MonitoredNode, given the age of its last heartbeat and the end of WAL in that heartbeat.
// The durations of a failover count from the first call that sees it.
//
// Health must be called regularly, because it also starts and resets the timers of the Monitor.
func (m *Monitor) Health(rec *state.Record, now time.Time, sinceContact time.Duration, lsn pg.LSN) state.PrimaryHealth {
	health := state.PrimaryHealth{SinceContact: sinceContact, LSN: lsn}
	probesHaveFailed := m.probedNode == MonitoredNode(rec) && !m.probesFailedAt.IsZero()
	if rec.Spec != nil && probesHaveFailed {
		// An older failure shows nothing about the present state of the server.
		health.ProbesFailed = now.Sub(m.probesFailedAt) < rec.Spec.Failover.Detect.Std()
	}
	if rec.Failover == nil {
		m.term = 0
		return health
	}
	if m.term != rec.Term {
		// This leader sees the failover for the first time.
		m.term = rec.Term
		m.since = now
		m.promisesRequestedSince = time.Time{}
		m.leasesRevokedAt = time.Time{}
		m.revokedVoters = map[string]bool{}
	}
	if m.kind != rec.Failover.Kind {
		// A switchover that becomes a failover gives the old primary a new assignment, and its report needs time again.
		m.kind = rec.Failover.Kind
		m.promisesRequestedSince = time.Time{}
	}
	health.FailoverFor = now.Sub(m.since)
	if m.promisesRequestedSince.IsZero() && rec.Failover.Phase != state.PhaseDrain {
		// The standbys are assigned to disconnect (to promise) only after the clean shutdown of a switchover, the
		// drain.
		m.promisesRequestedSince = now
	}
	if !m.promisesRequestedSince.IsZero() {
		health.PromisesRequestedFor = now.Sub(m.promisesRequestedSince)
	}
	if !m.leasesRevokedAt.IsZero() {
		health.LeasesRevokedFor = now.Sub(m.leasesRevokedAt)
	}
	return health
}

// RecordProbes records the end of a round of probes of a node's server. reached is set if any probe got a response.
func (m *Monitor) RecordProbes(node string, reached bool, at time.Time) {
	m.probedNode = node
	m.probesFailedAt = at
	if reached {
		m.probesFailedAt = time.Time{}
	}
}

// AwaitsRevocation reports whether Health has seen the failover of a term, and too few voters have confirmed that they
// reject leases of earlier terms.
func (m *Monitor) AwaitsRevocation(term uint64) bool {
	return m.term == term && m.leasesRevokedAt.IsZero()
}

// RecordRevocation counts a voter that rejects leases for terms before the given one. The wait for the last lease to
// expire begins when a majority of the voters has been counted.
func (m *Monitor) RecordRevocation(term uint64, voter string, voters int, at time.Time) {
	if !m.AwaitsRevocation(term) {
		return
	}
	m.revokedVoters[voter] = true
	if 2*len(m.revokedVoters) > voters {
		m.leasesRevokedAt = at
	}
}
