package sim

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/gitsync"
	"github.com/ramhq/ram/reconcile/state"
)

// leadership is the in-memory state of a node that considers itself the leader. All times are on its host's clock.
type leadership struct {
	raftTerm uint64
	since    time.Duration
	waits    bool // it waits for the reports of all nodes before it decides
	reports  map[string]receivedReport
	senders  state.WALSenders
	// failoverSince is when this leader first saw the failover of failoverTerm. promisesRequestedSince is when it first
	// saw that failover request promises from the standbys. revokedAt is when each voter began to reject terms below
	// revokingTerm.
	failoverSince          time.Duration
	promisesRequestedSince time.Duration
	failoverTerm           uint64
	revokingTerm           uint64
	revokedAt              map[string]time.Duration
	// lastProbe is when the last probe of the primary was requested, and lastSuccessfulProbe is when the last
	// successful probe was requested. probesFailedAt is when the last failed probe timed out.
	lastProbe, lastSuccessfulProbe, probesFailedAt time.Duration
	// fetched is the result of the last fetch of the Git source; nil if there is none.
	fetched *gitsync.Candidate
}

type receivedReport struct {
	report state.Report
	at     time.Duration
}

func (l *leadership) add(r state.Report, at time.Duration) {
	l.reports[r.Node] = receivedReport{r, at}
	l.senders.Add(r, at)
}

// observed returns the leader's observations.
func (h *host) observed() state.Observed {
	l, rec := h.ramd.leadership, h.appliedRecord()
	obs := state.Observed{Nodes: map[string]state.NodeView{}, Raft: h.w.raftMembers(), Primary: h.primaryHealth(), Now: h.w.time()}
	for name, m := range rec.Members {
		v := state.NodeView{SinceReport: h.clock() - l.since}
		if x, ok := l.reports[name]; ok && x.report.Incarnation == m.Incarnation {
			v = state.NodeView{Report: x.report, Reported: true, SinceReport: h.clock() - x.at}
			v.Reachable = v.SinceReport <= h.w.unreachableAfter
		}
		v.NotSentWALFor = l.senders.MissingFor(name, rec.Primary, h.clock())
		v.CatchUpLSN, v.NewlyWritable = l.senders.CatchUpLSN(name, rec.Primary), l.senders.NewlyWritable(name)
		obs.Nodes[name] = v
	}
	if h.w.mutation.Observed != nil {
		h.w.mutation.Observed(rec, &obs)
	}
	return obs
}

// primaryHealth returns the leader's evidence about the primary, other than its reports.
func (h *host) primaryHealth() state.PrimaryHealth {
	l, rec := h.ramd.leadership, h.appliedRecord()
	silent := h.clock() - h.ramd.lastHeartbeat
	p := state.PrimaryHealth{SinceContact: silent, LSN: h.ramd.heartbeatLSN[rec.Primary], ProbesFailed: h.probesFailed()}
	if rec.Failover == nil {
		return p
	}
	p.LSN = h.ramd.heartbeatLSN[rec.Failover.OldPrimary]
	if l.failoverTerm != rec.Term {
		l.failoverTerm, l.failoverSince, l.promisesRequestedSince = rec.Term, h.clock(), h.clock()
	}
	if rec.Failover.StoppingOldPrimary {
		l.promisesRequestedSince = h.clock()
	}
	p.FailoverFor, p.PromisesRequestedFor = h.clock()-l.failoverSince, h.clock()-l.promisesRequestedSince
	if l.revokingTerm != rec.Term {
		return p
	}
	var times []time.Duration
	voters := 0
	for _, v := range h.w.hosts {
		if v.group.voter {
			voters++
		}
		if at, ok := l.revokedAt[v.name]; ok && v.votes() {
			times = append(times, at)
		}
	}
	if need := voters/2 + 1; len(times) >= need {
		slices.Sort(times)
		p.LeasesRevokedFor = h.clock() - times[need-1]
	}
	return p
}
